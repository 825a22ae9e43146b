//! Sends requests to the node that printed the join command, and diagnoses failures.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use node::exit::{Exit, ExitError};
use node::peers::invitation::{
    InvitationCode, JoinRequest, JoinResponse, Refusal, firewall_advice,
};
use node::peers::join_protocol;
use node::peers::probe::fetch_fingerprint;
use node::resolver;
use rules::names::{Address, PEERS_PORT};
use tokio::time::timeout;

use crate::Result;
use crate::local::dns::look_up;
use crate::local::network::lasting_address_towards;
use crate::ui::Progress;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct InviterClient {
    /// The inviter's peer address.
    pub(super) address: Address,
    code: InvitationCode,
}

impl InviterClient {
    /// Parses `ADDRESS CODE`, even if it was pasted along with a shell prompt and `quorate join`.
    pub(super) fn parse(pasted: &str) -> Result<Self> {
        let arguments = pasted.rsplit("quorate join ").next().unwrap_or(pasted);
        if arguments.trim().parse::<InvitationCode>().is_ok() {
            return Err(invalid_command("the inviting node's address is missing"));
        }
        let mut words = arguments.split_whitespace();

        let address = Address::parse_user_input(words.next().unwrap_or_default(), PEERS_PORT)
            .map_err(invalid_command)?;
        let typed: String = words.collect();
        if typed.is_empty() {
            return Err(invalid_command("the invitation code is missing"));
        }
        let code = typed
            .parse()
            .map_err(|error| invalid_command(&format!("the code {error}")))?;
        Ok(Self { address, code })
    }

    /// Returns the local address from which this machine reaches the inviter.
    pub(super) async fn source_ip(&self) -> Result<IpAddr> {
        let _progress = Progress::start("Contacting the cluster");
        if let Some(source) = lasting_address_towards(look_up(&self.address).await) {
            return Ok(source);
        }

        Err(ExitError::failed(format!(
            "cannot find a route to {}. Check the address and this machine's network connection.",
            self.address.without_default_port()
        )))
    }

    /// Sends one request. `own_address` is only used to suggest a firewall rule.
    pub(super) async fn send(
        &self,
        own_address: &Address,
        request: JoinRequest,
    ) -> Result<JoinResponse> {
        let _progress = Progress::start("Contacting the cluster");
        let stream = resolver::connect(&self.address, CONNECT_TIMEOUT)
            .await
            .map_err(|error| self.unreachable(own_address, &error))?;
        let response = timeout(
            RESPONSE_TIMEOUT,
            join_protocol::send_join_request(stream, &self.code, &request),
        )
        .await
        .map_err(|elapsed| self.unreachable(own_address, &elapsed.into()))?;

        let message = match response {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(Refusal::Text(message))) => message,
            Ok(Err(Refusal::Unreachable { unreachable })) => {
                let destination = (own_address, own_address.port());
                firewall_advice("the other nodes", &self.address, destination, &unreachable)
            }
            Err(error) => self.diagnose(&error).await,
        };
        Err(ExitError::failed(message))
    }

    fn unreachable(&self, own_address: &Address, error: &io::Error) -> ExitError {
        let destination = (&self.address, self.address.port());
        ExitError::failed(firewall_advice(
            "this machine",
            own_address,
            destination,
            &error.to_string(),
        ))
    }

    /// Explains why the exchange failed although the connection succeeded.
    async fn diagnose(&self, error: &io::Error) -> String {
        let inviter = self.address.without_default_port();
        if error.kind() == io::ErrorKind::InvalidInput {
            return format!(
                "{inviter} sent an invalid response ({error}).\n\
                 That node may be compromised. Do not join it."
            );
        }

        if error.kind() == io::ErrorKind::ResourceBusy {
            return format!(
                "{inviter} kept closing the connection, and may be busy. Check the address, and \
                 try again."
            );
        }

        if fetch_fingerprint(&self.address).await.is_none() {
            return format!(
                "{} is not a Quorate peer port (usually {PEERS_PORT}).\n\
                 Copy the command again, exactly as it was printed.",
                self.address
            );
        }

        // A Quorate node is listening there, so it must have rejected the code.
        format!(
            "this invitation is no longer valid. On {inviter}, run `quorate invite` for a new one."
        )
    }
}

fn invalid_command(reason: &str) -> ExitError {
    ExitError::new(
        Exit::Config,
        format!("{reason}. Copy the whole command again."),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_omitted_code_is_reported_as_missing() {
        let error = InviterClient::parse("10.0.0.1 ").map(drop).unwrap_err();
        assert!(error.message.contains("code is missing"), "{error}");
    }

    #[tokio::test]
    async fn an_inviter_that_drops_every_connection_is_reported_as_busy() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let inviter = InviterClient {
            address: listener.local_addr().unwrap().into(),
            code: InvitationCode::random().unwrap(),
        };
        tokio::spawn(async move {
            loop {
                drop(listener.accept().await.unwrap());
            }
        });

        let request = JoinRequest::Ask {
            address: Address::default(),
            name: None,
        };
        let result = inviter.send(&Address::default(), request).await;
        let error = result.map(drop).unwrap_err();
        assert!(error.message.contains("may be busy"), "{error}");
    }
}
