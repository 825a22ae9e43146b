//! The join protocol, which connects `quorate join` to the peer port of the inviting node.
//!
//! Neither side knows the other's node key yet, so each proves that it knows the invitation code.
//! The proof is an HMAC over a secret that is exported from the TLS connection for that side's role
//! (RFC 8446, section 7.5). It is useless on any other connection and in the other role, so it
//! can't be relayed, replayed or reflected. One request and one response follow.

use std::io;
use std::sync::{Arc, OnceLock, Weak};

use futures_util::future::BoxFuture;
use raft_store::identity::NodeKey;
use ring::hmac;
use rustls::ConnectionCommon;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::broadcast::Receiver;
use tokio::time::timeout;
use tokio_rustls::{client, server};

use super::invitation::{InvitationCode, JoinRequest, JoinResponse, Refusal};
use super::tls::{HANDSHAKE_TIMEOUT, OwnKey, join_client_config};
use super::{dial, json_frame};
use crate::metrics::RequestOutcome;

/// The part of a node that serves `quorate join` and `quorate drill` running on other machines.
pub(crate) trait OperatorService: Send + Sync {
    /// Subscribes to the replies that this node gives its clients, unless a drill is already
    /// running.
    fn subscribe_to_outcomes(&self) -> Option<Receiver<RequestOutcome>>;

    /// Returns the invitation code, if an invitation is currently valid.
    fn invitation_code(&self) -> Option<InvitationCode>;

    /// Handles a request from a machine that has proven that it knows `code`.
    fn handle_join(
        self: Arc<Self>,
        code: InvitationCode,
        request: JoinRequest,
    ) -> BoxFuture<'static, Result<JoinResponse, Refusal>>;
}

/// A slot for the [`OperatorService`], which is created after the peer port.
pub(crate) type SharedOperatorService = Arc<OnceLock<Weak<dyn OperatorService>>>;

/// Sends a join request to the inviting node, and returns its response or refusal.
///
/// # Errors
/// Fails if the connection breaks or the other end doesn't know `code`. The error kind is
/// `InvalidInput` if the response is malformed, and `ResourceBusy` if the other end kept dropping
/// the connection before it could check the code.
pub async fn send_join_request(
    tcp: TcpStream,
    code: &InvitationCode,
    request: &JoinRequest,
) -> io::Result<Result<JoinResponse, Refusal>> {
    // Retry only the handshake. Later on, a closed connection is how the inviter rejects a code.
    let inviter = tcp.peer_addr()?;
    let mut unused = Some(tcp);
    let attempt = || {
        let tcp = unused.take();
        async move {
            match tcp {
                Some(tcp) => connect(tcp).await,
                None => connect(TcpStream::connect(inviter).await?).await,
            }
        }
    };
    let mut stream = dial::retry_if_dropped(dial::RETRY_PERIOD, attempt).await?;

    let challenges = Challenges::export(stream.get_ref().1)?;
    send_proof(&mut stream, code, challenges.joiner).await?;
    verify_proof(&mut stream, code, challenges.inviter).await?;

    json_frame::write(&mut stream, request).await?;
    json_frame::read(&mut stream).await
}

/// Serves one join request on the inviting node.
pub(super) async fn serve(
    mut stream: server::TlsStream<TcpStream>,
    operator: Arc<dyn OperatorService>,
) -> io::Result<()> {
    let code = operator
        .invitation_code()
        .ok_or_else(|| io::Error::other("the invitation is no longer valid"))?;
    let challenges = Challenges::export(stream.get_ref().1)?;

    // The client goes first, so that anyone who doesn't know the code receives nothing.
    let request = timeout(HANDSHAKE_TIMEOUT, async {
        verify_proof(&mut stream, &code, challenges.joiner).await?;
        send_proof(&mut stream, &code, challenges.inviter).await?;
        json_frame::read(&mut stream).await
    })
    .await??;

    let response = operator.handle_join(code, request).await;
    timeout(HANDSHAKE_TIMEOUT, json_frame::write(&mut stream, &response)).await?
}

/// Starts TLS with a throwaway key, because the joining node may not have its own yet.
async fn connect(tcp: TcpStream) -> io::Result<client::TlsStream<TcpStream>> {
    let config = OwnKey::new(&NodeKey::generate()?)
        .and_then(|key| join_client_config(&key))
        .map_err(io::Error::other)?;
    dial::handshake(Arc::new(config), tcp).await
}

/// The value that each side must authenticate with the invitation code.
struct Challenges {
    joiner: [u8; 32],
    inviter: [u8; 32],
}

impl Challenges {
    fn export<D>(tls: &ConnectionCommon<D>) -> io::Result<Self> {
        let export = |role: &[u8]| {
            tls.export_keying_material([0; 32], b"EXPERIMENTAL quorate-join", Some(role))
                .map_err(io::Error::other)
        };

        Ok(Self {
            joiner: export(b"guest")?,
            inviter: export(b"host")?,
        })
    }
}

async fn send_proof(
    stream: &mut (impl AsyncWrite + Unpin),
    code: &InvitationCode,
    challenge: [u8; 32],
) -> io::Result<()> {
    let proof = hmac::sign(&code.key(), &challenge);
    stream.write_all(proof.as_ref()).await?;
    stream.flush().await
}

async fn verify_proof(
    stream: &mut (impl AsyncRead + Unpin),
    code: &InvitationCode,
    challenge: [u8; 32],
) -> io::Result<()> {
    let mut proof = [0; 32];
    stream.read_exact(&mut proof).await?;

    hmac::verify(&code.key(), &challenge, &proof)
        .map_err(|_mismatch| io::Error::other("incorrect invitation code"))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::peers::tls::join_server_config;

    impl OperatorService for InvitationCode {
        fn subscribe_to_outcomes(&self) -> Option<Receiver<RequestOutcome>> {
            None
        }

        fn invitation_code(&self) -> Option<InvitationCode> {
            Some(self.clone())
        }

        fn handle_join(
            self: Arc<Self>,
            _: InvitationCode,
            _: JoinRequest,
        ) -> BoxFuture<'static, Result<JoinResponse, Refusal>> {
            Box::pin(async { Err(Refusal::Text("heard".to_owned())) })
        }
    }

    /// Returns a connection to a server that runs `work`.
    async fn server<F>(
        work: impl FnOnce(server::TlsStream<TcpStream>) -> F + Send + 'static,
    ) -> TcpStream
    where
        F: Future<Output = io::Result<()>> + Send,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let key = OwnKey::new(&NodeKey::generate().unwrap()).unwrap();
        let tls = TlsAcceptor::from(Arc::new(join_server_config(&key).unwrap()));
        tokio::spawn(async move { work(tls.accept(listener.accept().await?.0).await?).await });
        tcp
    }

    #[tokio::test]
    async fn a_request_reaches_an_inviter_that_drops_the_first_connection() {
        let code = InvitationCode::random().unwrap();
        let operator = Arc::new(code.clone());
        let key = OwnKey::new(&NodeKey::generate().unwrap()).unwrap();
        let tls = TlsAcceptor::from(Arc::new(join_server_config(&key).unwrap()));

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            drop(listener.accept().await?);
            let (tcp, _) = listener.accept().await?;
            serve(tls.accept(tcp).await?, operator).await
        });

        let tcp = TcpStream::connect(address).await.unwrap();
        let request = JoinRequest::Ask {
            address: Default::default(),
            name: None,
        };
        let response = send_join_request(tcp, &code, &request).await.unwrap();
        std::assert_matches!(response, Err(Refusal::Text(text)) if text == "heard");
    }

    #[tokio::test]
    async fn a_guessed_relayed_or_replayed_proof_is_rejected() {
        let code = InvitationCode::random().unwrap();
        let request = JoinRequest::Ask {
            address: Default::default(),
            name: None,
        };
        let inviter = || {
            let operator = Arc::new(code.clone());
            server(|stream| serve(stream, operator))
        };

        // Only the correct code reaches the handler.
        std::assert_matches!(
            send_join_request(inviter().await, &code, &request).await,
            Ok(Err(Refusal::Text(_)))
        );
        send_join_request(
            inviter().await,
            &InvitationCode::random().unwrap(),
            &request,
        )
        .await
        .unwrap_err();

        // A man in the middle terminates TLS on both sides and relays every byte.
        let mut upstream = connect(inviter().await).await.unwrap();
        let relay = server(async move |mut stream| {
            tokio::io::copy_bidirectional(&mut stream, &mut upstream)
                .await
                .map(drop)
        });
        send_join_request(relay.await, &code, &request)
            .await
            .unwrap_err();

        // A fake inviter reflects the client's own proof.
        let mirror = server(async |mut stream| {
            let mut proof = [0; 32];
            stream.read_exact(&mut proof).await?;
            stream.write_all(&proof).await?;
            json_frame::read::<JoinRequest>(&mut stream).await?;
            json_frame::write(&mut stream, &Err::<JoinResponse, _>("heard")).await
        });
        send_join_request(mirror.await, &code, &request)
            .await
            .unwrap_err();

        // A valid proof is replayed on a second connection.
        let mut first = connect(inviter().await).await.unwrap();
        let challenge = Challenges::export(first.get_ref().1).unwrap().joiner;
        send_proof(&mut first, &code, challenge).await.unwrap();
        first.read_u8().await.unwrap();
        let mut replay = connect(inviter().await).await.unwrap();
        send_proof(&mut replay, &code, challenge).await.unwrap();
        replay.read_u8().await.unwrap_err();
    }
}
