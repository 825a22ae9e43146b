//! The connection between `quorate join` and the peer port of the node that has invited it.
//!
//! Neither knows the other's key. Each proves that it knows the code, with an HMAC over its role and a secret of this
//! TLS connection (RFC 8446, section 7.5). So a proof is worthless on any other connection, and a machine in
//! between can neither forward nor replay it.

use std::io;
use std::sync::{Arc, OnceLock, Weak};

use futures_util::future::BoxFuture;
use raft_store::identity::NodeKey;
use ring::hmac;
use rustls::ConnectionCommon;
use rustls::pki_types::ServerName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::broadcast::Receiver;
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, client, server};

use super::accept::HANDSHAKE_TIMEOUT;
use super::tls::{OwnKey, join_client_config};
use crate::metrics::Answer;
use crate::peers::invitation::{Code, Refusal, Visit, Welcome};

/// The part of a node that answers the commands of other machines.
pub(crate) trait Host: Send + Sync {
    /// Returns what its clients get from now on, for a drill. It serves only one at a time.
    fn answers(&self) -> Option<Receiver<Answer>>;

    /// Returns the code, while one is valid.
    fn code(&self) -> Option<Code>;

    /// Answers a machine that has proven this code.
    fn answer(
        self: Arc<Self>,
        code: Code,
        visit: Visit,
    ) -> BoxFuture<'static, Result<Welcome, Refusal>>;
}

/// The host of a peer port, once the node has started.
pub(crate) type SharedHost = Arc<OnceLock<Weak<dyn Host>>>;

/// Returns what the guest and the host each sign with the code.
fn challenges<D>(tls: &ConnectionCommon<D>) -> io::Result<[[u8; 32]; 2]> {
    let of = |role: &[u8]| {
        let secret = tls.export_keying_material([0; 32], b"EXPERIMENTAL quorate-join", Some(role));
        secret.map_err(io::Error::other)
    };
    Ok([of(b"guest")?, of(b"host")?])
}

async fn prove(
    stream: &mut (impl AsyncWrite + Unpin),
    code: &Code,
    challenge: [u8; 32],
) -> io::Result<()> {
    stream
        .write_all(hmac::sign(&code.key(), &challenge).as_ref())
        .await?;
    stream.flush().await
}

async fn verify(
    stream: &mut (impl AsyncRead + Unpin),
    code: &Code,
    challenge: [u8; 32],
) -> io::Result<()> {
    let mut proof = [0; 32];
    stream.read_exact(&mut proof).await?;
    hmac::verify(&code.key(), &challenge, &proof)
        .map_err(|_wrong| io::Error::other("wrong code of an invitation"))
}

pub(super) async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    stream
        .write_u16(json.len().try_into().map_err(io::Error::other)?)
        .await?;
    stream.write_all(&json).await?;
    stream.flush().await
}

pub(super) async fn read<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<T> {
    let mut json = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut json).await?;
    crate::input::foreign(&json).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

/// Answers one visit. A machine without the code gets no byte.
pub(super) async fn serve(
    mut stream: server::TlsStream<TcpStream>,
    host: Arc<dyn Host>,
) -> io::Result<()> {
    let code = host
        .code()
        .ok_or_else(|| io::Error::other("the invitation has ended"))?;
    let [guest, own] = challenges(stream.get_ref().1)?;
    let visit = timeout(HANDSHAKE_TIMEOUT, async {
        verify(&mut stream, &code, guest).await?;
        prove(&mut stream, &code, own).await?;
        read(&mut stream).await
    });
    let visit = visit.await??;
    let answer = host.answer(code, visit).await;
    timeout(HANDSHAKE_TIMEOUT, write(&mut stream, &answer)).await?
}

async fn connect(tcp: TcpStream) -> io::Result<client::TlsStream<TcpStream>> {
    let config = OwnKey::new(&NodeKey::generate()?).and_then(|key| join_client_config(&key));
    let connector = TlsConnector::from(Arc::new(config.map_err(io::Error::other)?));
    connector
        .connect(
            ServerName::try_from("quorate").map_err(io::Error::other)?,
            tcp,
        )
        .await
}

/// Sends a visit.
///
/// # Errors
/// Returns an error if the other end does not have this code, and `InvalidInput` if its answer is wrong. The inner error is its refusal.
pub async fn visit(
    tcp: TcpStream,
    code: &Code,
    visit: &Visit,
) -> io::Result<Result<Welcome, Refusal>> {
    let mut stream = connect(tcp).await?;
    let [own, host] = challenges(stream.get_ref().1)?;
    prove(&mut stream, code, own).await?;
    verify(&mut stream, code, host).await?;
    write(&mut stream, visit).await?;
    read(&mut stream).await
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::super::tls::join_server_config;
    use super::*;

    impl Host for Code {
        fn answers(&self) -> Option<Receiver<Answer>> {
            None
        }

        fn code(&self) -> Option<Code> {
            Some(self.clone())
        }

        fn answer(
            self: Arc<Self>,
            _: Code,
            _: Visit,
        ) -> BoxFuture<'static, Result<Welcome, Refusal>> {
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
    async fn a_guessed_relayed_or_replayed_proof_is_rejected() {
        let code = Code::random().unwrap();
        let ask = Visit::Ask {
            address: Default::default(),
            name: None,
        };
        let host = || {
            let host = Arc::new(code.clone());
            server(|stream| serve(stream, host))
        };
        assert!(matches!(
            visit(host().await, &code, &ask).await,
            Ok(Err(Refusal::Text(_)))
        ));
        visit(host().await, &Code::random().unwrap(), &ask)
            .await
            .unwrap_err();

        // A machine in between has a TLS connection with each, and passes on every byte.
        let mut behind = connect(host().await).await.unwrap();
        let between = server(async move |mut stream| {
            tokio::io::copy_bidirectional(&mut stream, &mut behind)
                .await
                .map(drop)
        });
        visit(between.await, &code, &ask).await.unwrap_err();

        // One that returns the guest's own proof is no host.
        let mirror = server(async |mut stream| {
            let mut proof = [0; 32];
            stream.read_exact(&mut proof).await?;
            stream.write_all(&proof).await?;
            read::<Visit>(&mut stream).await?;
            write(&mut stream, &Err::<Welcome, _>("heard")).await
        });
        visit(mirror.await, &code, &ask).await.unwrap_err();

        let mut first = connect(host().await).await.unwrap();
        let [challenge, _] = challenges(first.get_ref().1).unwrap();
        prove(&mut first, &code, challenge).await.unwrap();
        first.read_u8().await.unwrap();
        let mut replay = connect(host().await).await.unwrap();
        prove(&mut replay, &code, challenge).await.unwrap();
        replay.read_u8().await.unwrap_err();
    }
}
