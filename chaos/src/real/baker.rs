//! A mock baker that fails over between the nodes and records every request in the history.

use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use cli::dev::deadline::Deadline;
use client::{Client, ClientError, Options};
use tezos::{PublicKey, SecretKey};

use super::error::ScenarioError;
use super::journal::Journal;
use super::test_keys::BAKER_SECRET;
use super::world::World;

/// How long to keep retrying. No fault lasts this long, so a message that is still undecided counts
/// as lost.
const TIMEOUT: Duration = Duration::from_secs(25);

/// The delay before retrying once every node has failed, as in Octez.
const RETRY_DELAY: Duration = Duration::from_millis(20);

#[derive(Clone, Debug)]
pub(crate) struct Baker {
    number: u64,
    /// A client for each node, so that the history names the node of each request.
    clients: Arc<Vec<(u64, Client)>>,
    journal: Arc<Journal>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Decision {
    Signed,
    Refused,
    /// No node answered in time.
    Undecided,
}

impl Baker {
    pub(crate) fn new(
        number: u64,
        world: &World,
        journal: Arc<Journal>,
    ) -> Result<Self, ScenarioError> {
        let mut clients = Vec::new();
        for machine in world.machines() {
            let url = machine.process().signer_url();
            let endpoint = url.parse().map_err(client_error)?;
            let options = Options {
                authentication: SecretKey::parse(BAKER_SECRET).ok(),
                ..Options::default()
            };
            let client = Client::new(vec![endpoint], options).map_err(client_error)?;
            clients.push((machine.id(), client));
        }

        Ok(Self {
            number,
            clients: Arc::new(clients),
            journal,
        })
    }

    /// Requests a signature until a node decides. Starts with the client at index `first`, and
    /// tries the next node after each failure.
    pub(crate) async fn request_until_decided(
        &self,
        first: usize,
        key: &PublicKey,
        message: &[u8],
    ) -> Decision {
        let deadline = Deadline::after(TIMEOUT);
        let clients = self.clients.iter().cycle().skip(first);

        for (attempts, (node, client)) in (1_usize..).zip(clients) {
            match self.request(*node, client, key, message).await {
                Decision::Undecided if deadline.has_expired() => break,
                Decision::Undecided => {}
                decision @ (Decision::Signed | Decision::Refused) => return decision,
            }

            if attempts.is_multiple_of(self.clients.len()) {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        Decision::Undecided
    }

    /// Sends a single request to `node`, and returns whether it was signed.
    pub(crate) async fn request_once(&self, node: u64, key: &PublicKey, message: &[u8]) -> bool {
        let Some((_, client)) = self.clients.iter().find(|(id, _)| *id == node) else {
            return false;
        };
        self.request(node, client, key, message).await == Decision::Signed
    }

    async fn request(
        &self,
        node: u64,
        client: &Client,
        key: &PublicKey,
        message: &[u8],
    ) -> Decision {
        let request = self.journal.next_number();
        self.journal.record(Event::Asked {
            request,
            client: self.number,
            node,
            key: key.hash().to_string(),
            bytes: hex::encode(message),
        });

        let response = client.sign(key, message).await;
        let (status, signature, text) = response_parts(response);
        let decision = match (status, &signature) {
            (200, Some(_)) => Decision::Signed,
            (400..=499, _) => Decision::Refused,
            _ => Decision::Undecided,
        };

        self.journal.record(Event::Answered {
            request,
            status,
            signature,
            text,
        });
        decision
    }
}

/// Returns a response's status, signature and error message. A 200 with an invalid signature keeps
/// its status, so that the checker reports it.
fn response_parts(
    response: Result<tezos::Signature, ClientError>,
) -> (u16, Option<String>, String) {
    let error = match response {
        Ok(signature) => return (200, Some(signature.to_string()), String::new()),
        Err(error) => error,
    };

    match error {
        ClientError::ErrorResponse {
            status, message, ..
        } => (status, None, message),
        ClientError::NoResponse { why, .. } => (0, None, why),
        ClientError::AllNodesFailed { mut attempts } => match attempts.pop() {
            Some(last) => response_parts(Err(last)),
            None => (0, None, "no node was asked".to_owned()),
        },
        ClientError::InvalidSignature { .. } => (200, None, error.to_string()),
    }
}

fn client_error(error: impl ToString) -> ScenarioError {
    ScenarioError::step(error.to_string())
}
