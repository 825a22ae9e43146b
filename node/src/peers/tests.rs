//! Tests the peer port over real TLS connections: multiplexing, version mismatches and connection
//! limits.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use raft_store::hello::Boot;
use raft_store::identity::NodeKey;
use rules::NodeId;
use rules::member::{Fingerprint, Member};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::ServerName;
use rustls::server::ServerSessionMemoryCache;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, HandshakeKind, SignatureScheme};
use test_kit::wait_for;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tracing::subscriber::DefaultGuard;

use super::accept::{ServerConfigs, serve};
use super::addresses::Addresses;
use super::diagnosis::OTHER_VERSION;
use super::peer_client::PeerClient;
use super::pins::{PinSet, Pins};
use super::tls::{OwnKey, client_config};
use super::transport::{CallError, Peer, PeerMessage, PeerRequest, PeerService, RequestKind};

mod dns;
mod keys;
mod probe;

const TIMEOUT: Duration = Duration::from_secs(5);
const BOOT: Boot = Boot {
    counter: 1,
    nonce: [1; 16],
};
/// The mock service responds to this request with the caller's node ID.
const WHO_AM_I: RequestKind = RequestKind::Hello;
/// The mock service never responds to this request.
const HANG: RequestKind = RequestKind::Raft;

/// The peer port of node 1. Nodes 2 and 3 are its peers.
struct PeerPort {
    nodes: BTreeMap<u64, NodeKey>,
    pins: PinSet,
    members: Addresses,
    address: SocketAddr,
    /// Notified when a [`HANG`] request reaches the service.
    request_hanging: Arc<Notify>,
    log: Log,
    _tracing: DefaultGuard,
}

/// Captures the log output of the test's thread.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Write::write(&mut *self.0.lock().unwrap(), bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Log {
    async fn wait_for(&self, expected: &str) {
        let is_logged = || async {
            let text = String::from_utf8(self.0.lock().unwrap().clone()).unwrap();
            if text.contains(expected) {
                Ok(())
            } else {
                Err(text)
            }
        };
        wait_for(&format!("{expected:?} in the log"), TIMEOUT, is_logged)
            .await
            .unwrap();
    }
}

#[derive(Debug)]
struct Service {
    request_hanging: Arc<Notify>,
}

impl PeerService for Service {
    fn handle_discovery(
        &self,
        (key, _): (Fingerprint, Option<std::net::IpAddr>),
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>> {
        self.handle(Peer::unpinned(key), request)
    }

    fn check(&self, _: Peer, _: RequestKind, _: Boot) -> Result<(), CallError> {
        Ok(())
    }

    fn handle(
        &self,
        peer: Peer,
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>> {
        let request_hanging = Arc::clone(&self.request_hanging);
        Box::pin(async move {
            if request.kind == HANG {
                request_hanging.notify_one();
                std::future::pending::<()>().await;
            }
            let body = peer.id.to_string().into_bytes();
            Ok(PeerMessage { boot: BOOT, body })
        })
    }
}

async fn start_port() -> PeerPort {
    start_port_with(|_| ()).await
}

async fn start_port_with(change: impl FnOnce(&mut rustls::ServerConfig)) -> PeerPort {
    let log = Log::default();
    let sink = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(move || sink.clone());
    let tracing = tracing::subscriber::set_default(subscriber.finish());

    let nodes: BTreeMap<_, _> = (1..=3)
        .map(|id| (id, NodeKey::generate().unwrap()))
        .collect();
    let pins = PinSet::new(pinned(&nodes, &[1, 2, 3]));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let request_hanging = Arc::new(Notify::new());
    let service = Arc::new(Service {
        request_hanging: Arc::clone(&request_hanging),
    });

    let mut tls = ServerConfigs::new(&OwnKey::new(&nodes[&1]).unwrap(), &pins).unwrap();
    change(Arc::make_mut(&mut tls.cluster));
    let members = Addresses::default();
    tokio::spawn(serve(listener, tls, pins.clone(), members.clone(), service));
    PeerPort {
        nodes,
        pins,
        members,
        address,
        request_hanging,
        log,
        _tracing: tracing,
    }
}

fn pinned(nodes: &BTreeMap<u64, NodeKey>, ids: &[u64]) -> Pins {
    ids.iter()
        .map(|id| (nodes[id].fingerprint(), NodeId(*id)))
        .collect()
}

impl PeerPort {
    fn client(&self, key: &NodeKey, node: u64, pin: Fingerprint) -> PeerClient {
        let member = Member {
            address: self.address.to_string().parse().unwrap(),
            fingerprint: pin,
        };
        PeerClient::new(
            &OwnKey::new(key).unwrap(),
            NodeId(node),
            &member,
            &Addresses::default(),
        )
        .unwrap()
    }

    fn client_for(&self, node: u64) -> PeerClient {
        self.client(&self.nodes[&node], 1, self.nodes[&1].fingerprint())
    }

    fn config_for(&self, node: u64) -> ClientConfig {
        let key = OwnKey::new(&self.nodes[&node]).unwrap();
        client_config(&key, NodeId(1), self.nodes[&1].fingerprint()).unwrap()
    }

    /// Opens a raw TLS connection, bypassing [`PeerClient`].
    async fn connect(&self, config: Arc<ClientConfig>) -> TlsStream<TcpStream> {
        let tcp = TcpStream::connect(self.address).await.unwrap();
        let name = ServerName::from(self.address.ip());
        TlsConnector::from(config).connect(name, tcp).await.unwrap()
    }

    /// Opens a connection and waits for a response, by which time any session tickets have arrived.
    async fn connect_and_request(&self, config: Arc<ClientConfig>) -> TlsStream<TcpStream> {
        let mut tls = self.connect(config).await;
        assert_eq!(raw_request(&mut tls, super::FORMAT).await, "2");
        tls
    }

    /// Opens 200 connections without a handshake, from 127.0.0.x for each x in `hosts`.
    async fn open_idle_connections(&self, hosts: Range<u8>) -> Vec<TcpStream> {
        let mut connections = Vec::new();
        for host in hosts.cycle().take(200) {
            let socket = TcpSocket::new_v4().unwrap();
            let from = Ipv4Addr::new(127, 0, 0, host);
            socket.bind(SocketAddr::from((from, 0))).unwrap();
            connections.push(socket.connect(self.address).await.unwrap());
        }
        connections
    }

    async fn assert_refused(&self, client: &PeerClient, client_error: &str, server_log: &str) {
        let error = send(client, WHO_AM_I).await.expect_err("must be refused");
        assert!(error.contains(client_error), "{error}");
        self.log.wait_for(server_log).await;
    }
}

async fn read_byte(tls: &mut TlsStream<TcpStream>) -> io::Result<u8> {
    timeout(TIMEOUT, tls.read_u8()).await.expect("no data")
}

/// Sends an empty hello with the given protocol version, and returns the body of the response.
async fn raw_request(tls: &mut TlsStream<TcpStream>, format: u16) -> String {
    let mut frame = [0; 35];
    frame[4..6].copy_from_slice(&format.to_le_bytes());
    tls.write_all(&frame).await.unwrap();
    let read = timeout(TIMEOUT, tls.read_exact(&mut frame)).await;
    read.expect("no response").unwrap();
    let mut body = vec![0; frame[0].into()];
    tls.read_exact(&mut body).await.unwrap();
    String::from_utf8(body).unwrap()
}

async fn send(client: &PeerClient, kind: RequestKind) -> Result<String, String> {
    let message = PeerMessage {
        boot: BOOT,
        body: vec![],
    };
    let response = client
        .call(PeerRequest { kind, message }, TIMEOUT)
        .await
        .map_err(|error| error.to_string())?;
    Ok(String::from_utf8(response.body).unwrap())
}

#[tokio::test]
async fn a_handler_knows_the_peer_of_its_connection() {
    let port = start_port().await;
    assert_eq!(send(&port.client_for(2), WHO_AM_I).await.unwrap(), "2");
    assert_eq!(send(&port.client_for(3), WHO_AM_I).await.unwrap(), "3");
}

#[tokio::test]
async fn a_hung_request_does_not_block_its_connection() {
    let port = start_port().await;
    let client = Arc::new(port.client_for(2));
    let other = Arc::clone(&client);
    let hanging = tokio::spawn(async move { send(&other, HANG).await });
    port.request_hanging.notified().await;

    // Both use the same connection.
    assert_eq!(send(&client, WHO_AM_I).await.unwrap(), "2");
    assert!(!hanging.is_finished());
}

#[tokio::test]
async fn an_unsupported_message_format_gets_a_clear_error_r26() {
    let port = start_port().await;
    let mut tls = port.connect(Arc::new(port.config_for(2))).await;
    let text = raw_request(&mut tls, 2).await;
    assert!(
        text.contains("peer format 2") && text.contains("uses format 1"),
        "{text}"
    );
    assert_eq!(
        raw_request(&mut tls, 1).await,
        "2",
        "the connection must remain usable"
    );
}

/// The pre-release build 5d0fd31 uses HTTP between nodes.
#[tokio::test]
async fn a_peer_with_another_protocol_gets_a_clear_error_r34() {
    let port = start_port_with(|tls| tls.alpn_protocols = vec![b"http/1.1".to_vec()]).await;
    let error = send(&port.client_for(2), WHO_AM_I).await.unwrap_err();
    assert!(error.contains(OTHER_VERSION), "{error}");
}

#[tokio::test]
async fn a_connection_flood_from_one_address_does_not_block_peers() {
    let port = start_port().await;
    let _connections = port.open_idle_connections(2..3).await;
    assert_eq!(send(&port.client_for(2), WHO_AM_I).await.unwrap(), "2");
}

#[tokio::test]
async fn a_connection_flood_from_many_addresses_does_not_block_members() {
    let port = start_port().await;
    // Dialing a member marks its addresses as known, even though this call fails because it reaches
    // node 1 itself.
    let member = Member {
        address: format!("localhost:{}", port.address.port())
            .parse()
            .unwrap(),
        fingerprint: port.nodes[&2].fingerprint(),
    };
    let key = OwnKey::new(&port.nodes[&1]).unwrap();
    let call = PeerClient::new(&key, NodeId(2), &member, &port.members).unwrap();
    send(&call, WHO_AM_I).await.unwrap_err();

    let _connections = port.open_idle_connections(2..20).await;
    assert_eq!(send(&port.client_for(2), WHO_AM_I).await.unwrap(), "2");
}

#[tokio::test]
async fn one_member_cannot_block_another_r43() {
    let port = start_port().await;
    let config = Arc::new(port.config_for(3));
    let mut connections = Vec::new();

    for _ in 0..250 {
        connections.push(port.connect(Arc::clone(&config)).await);
    }
    assert_eq!(send(&port.client_for(2), WHO_AM_I).await.unwrap(), "2");
}
