//! The transport of a real node: TLS 1.3 between pinned keys.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use raft_store::hello::Boot;
use raft_store::identity::{NodeKey, fingerprint_of};
use raft_store::runtime;
use rules::member::{Fingerprint, Member};
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConfig};
use socket2::SockRef;
use status::Silence;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::accept::{HANDSHAKE_TIMEOUT, ServerConfigs, serve};
use super::addresses::Addresses;
use super::connection::{Connection, set_socket_options};
use super::guests::SharedHost;
use super::pins::PinSet;
use super::resolver::{Resolver, connect_timed_out};
use super::tls::{OwnKey, client_config, discovery_client_config, unpinned_client_config};
use super::transport::{
    CallError, PACKET_MAX, PeerMessage, PeerRequest, PeerService, RequestKind, Transport,
    TransportError,
};

/// The peer port of this node, and one client for each peer.
#[derive(Debug)]
pub struct TlsTransport {
    key: OwnKey,
    listener: Mutex<Option<TcpListener>>,
    clients: Mutex<BTreeMap<(u64, Member), Arc<PeerClient>>>,
    members: Addresses,
    pub(crate) host: SharedHost,
}

impl TlsTransport {
    /// Creates the transport of the node with this key, which listens here.
    pub fn new(key: &NodeKey, listener: TcpListener) -> Result<Arc<Self>, rustls::Error> {
        Ok(Arc::new(Self {
            key: OwnKey::new(key)?,
            listener: Mutex::new(Some(listener)),
            clients: Mutex::default(),
            members: Addresses::default(),
            host: SharedHost::default(),
        }))
    }

    /// Returns the client for a member at this address.
    fn client(&self, node: u64, member: &Member) -> Result<Arc<PeerClient>, CallError> {
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(&(node, member.clone())) {
            return Ok(Arc::clone(client));
        }
        let client = PeerClient::new(&self.key, node, member, &self.members);
        let client = Arc::new(client.map_err(|error| CallError::NotHandled(error.to_string()))?);
        clients.insert((node, member.clone()), Arc::clone(&client));
        Ok(client)
    }
}

impl Transport for TlsTransport {
    fn serve(
        &self,
        pins: PinSet,
        service: Arc<dyn PeerService>,
    ) -> Result<BoxFuture<'static, ()>, TransportError> {
        let mut listener = self.listener.lock();
        let listener = listener.take().ok_or("the peer port is served already")?;
        let mut tls = ServerConfigs::new(&self.key, &pins)?;
        tls.host = Arc::clone(&self.host);
        let members = self.members.clone();
        Ok(Box::pin(serve(listener, tls, pins, members, service)))
    }

    fn call<'a>(
        &'a self,
        to: u64,
        member: &'a Member,
        request: PeerRequest,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<PeerMessage, CallError>> {
        Box::pin(async move { self.client(to, member)?.call(request, timeout).await })
    }

    fn call_stranger<'a>(
        &'a self,
        address: &'a str,
        request: PeerRequest,
        timeout: Duration,
    ) -> BoxFuture<'a, Option<(Fingerprint, Result<PeerMessage, CallError>)>> {
        Box::pin(call_stranger(
            &self.key,
            address,
            request,
            [CONNECT_TIMEOUT, timeout],
        ))
    }

    fn is_refused<'a>(&'a self, member: &'a Member) -> BoxFuture<'a, bool> {
        // The question is whether the process that we were connected to has exited, so no new lookup is needed.
        let clients = self.clients.lock();
        let addresses = clients
            .iter()
            .find_map(|((_, peer), client)| (peer == member).then(|| client.resolver.known()));
        Box::pin(async move {
            let connected = TcpStream::connect(addresses.unwrap_or_default().as_slice()).await;
            connected.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
        })
    }
}

/// The connections to one member. It accepts no other key.
#[derive(Debug)]
pub(crate) struct PeerClient {
    tls: Arc<ClientConfig>,
    resolver: Arc<Resolver>,
    members: Addresses,
    // Separate connections, because many requests of bakers must not delay the heartbeats.
    messages: Lane,
    forwarded: Lane,
}

/// A connection, or the attempt to open one. All requests that need it wait for the same attempt.
type Connecting = Shared<BoxFuture<'static, Result<Connection, String>>>;

/// The current connection for one kind of requests.
type Lane = Mutex<Option<Connecting>>;

impl PeerClient {
    /// Creates a client for `member`, which is node `node`. It connects when it is first used, and
    /// then adds the addresses of the member to `members`.
    pub(crate) fn new(
        own_key: &OwnKey,
        node: u64,
        member: &Member,
        members: &Addresses,
    ) -> Result<Self, rustls::Error> {
        Ok(Self {
            tls: Arc::new(client_config(own_key, node, member.fingerprint)?),
            resolver: Resolver::new(&member.address),
            members: members.clone(),
            messages: Lane::default(),
            forwarded: Lane::default(),
        })
    }

    pub(crate) async fn call(
        &self,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<PeerMessage, CallError> {
        let now = Instant::now();
        let deadline = now.checked_add(timeout).unwrap_or(now);
        // Its connection closes when the caller gives up, so that the peer can forget the request.
        let own = Lane::default();
        let lane = match request.kind {
            RequestKind::Watch | RequestKind::Snapshot | RequestKind::Stop | RequestKind::Card => {
                &own
            }
            RequestKind::Hello
            | RequestKind::HelloDelta
            | RequestKind::Raft
            | RequestKind::Join => &self.messages,
            RequestKind::Forward => &self.forwarded,
        };
        let connection = timeout_at(deadline, self.connection(lane)).await;
        let connection = connection
            .map_err(|_elapsed| match self.resolver.known().is_empty() {
                true => "the DNS lookup of its name has not finished".to_owned(),
                false => connect_timed_out().to_string(),
            })
            .flatten()
            .map_err(CallError::NotHandled)?;
        let is_hello = matches!(request.kind, RequestKind::Hello | RequestKind::HelloDelta);
        let response = connection.call(request, deadline).await;
        if is_hello && response.is_ok() {
            // Now, so that the first request to a new leader does not wait two round trips for it.
            drop(self.connection(&self.forwarded));
        }
        response
    }

    /// Returns the open connection, or opens one.
    fn connection(&self, lane: &Lane) -> Connecting {
        let mut current = lane.lock();
        let is_usable = |connecting: &&Connecting| match connecting.peek() {
            Some(connected) => connected.as_ref().is_ok_and(Connection::is_usable),
            None => true,
        };
        if let Some(connecting) = current.as_ref().filter(is_usable) {
            return connecting.clone();
        }
        if std::ptr::eq(lane, &raw const self.messages) {
            // It is mostly idle, so it would not notice that it was lost too.
            *self.forwarded.lock() = None;
        }
        let (tls, members) = (Arc::clone(&self.tls), self.members.clone());
        let resolver = Arc::clone(&self.resolver);
        let connecting = async move {
            let connected = connect(tls, &resolver, &members, HANDSHAKE_TIMEOUT).await;
            connected
                .map(Connection::open)
                .map_err(|error| describe(&error))
        };
        let connecting = connecting.boxed().shared();
        // In its own task, so that it continues when the first caller gives up.
        runtime::spawn(connecting.clone());
        *current = Some(connecting.clone());
        connecting
    }
}

/// The errors of calls are texts. These stand for what the status tells apart, and only [`silence`] reads them.
const SILENCES: [(Silence, &str); 3] = [
    (Silence::OtherVersion, OTHER_VERSION),
    (Silence::Stranger, "it does not know this node"),
    (Silence::OtherNode, super::pins::WRONG_SERVER),
];

/// Why a node does not connect if it speaks another protocol.
pub const OTHER_VERSION: &str = "it runs a version of Quorate that cannot talk to this one";

/// Returns what the error of a call says about the other end.
pub(crate) fn silence(error: &str) -> Option<Silence> {
    SILENCES
        .into_iter()
        .find_map(|(silence, text)| error.contains(text).then_some(silence))
}

/// Returns the reason in words.
pub(super) fn describe(error: &io::Error) -> String {
    let [_, (_, stranger), _] = SILENCES;
    match error.get_ref().and_then(|error| error.downcast_ref()) {
        _ if is_other_version(error) => OTHER_VERSION.to_owned(),
        Some(rustls::Error::AlertReceived(AlertDescription::CertificateUnknown)) => {
            format!("{stranger} ({error})")
        }
        Some(_) | None => error.to_string(),
    }
}

fn is_other_version(error: &io::Error) -> bool {
    let tls = error.get_ref().and_then(|error| error.downcast_ref());
    tls == Some(&rustls::Error::AlertReceived(
        AlertDescription::NoApplicationProtocol,
    ))
}

/// Connects to a node, and adds all addresses of its name to `members`. Once an address is known, TCP gets the time
/// `limit`, and TLS then gets [`HANDSHAKE_TIMEOUT`].
pub(super) async fn connect(
    tls: Arc<ClientConfig>,
    resolver: &Arc<Resolver>,
    members: &Addresses,
    limit: Duration,
) -> io::Result<TlsStream<TcpStream>> {
    let dial = |address: SocketAddr| {
        members.add(address.ip());
        connect_tcp(address)
    };
    let tcp = resolver.connect(limit, dial).await?;
    set_socket_options(&tcp)?;
    // Pinned keys have no names.
    let name = ServerName::try_from("quorate").map_err(io::Error::other)?;
    let handshake = TlsConnector::from(tls).connect(name, tcp);
    timeout(HANDSHAKE_TIMEOUT, handshake)
        .await
        .map_err(|_elapsed| connect_timed_out())?
}

async fn connect_tcp(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    }?;
    // Before it connects, so that the limit holds in both directions.
    SockRef::from(&socket).set_tcp_mss(PACKET_MAX.into())?;
    socket.connect(address).await
}

/// How long a node tries to connect to one of another cluster. Short, because that node can start at any
/// moment, and must then get a card soon.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends one request to a node that may be in another cluster. The times are those for TCP and for the response.
async fn call_stranger(
    own_key: &OwnKey,
    address: &str,
    request: PeerRequest,
    [to_connect, to_respond]: [Duration; 2],
) -> Option<(Fingerprint, Result<PeerMessage, CallError>)> {
    let config = Arc::new(discovery_client_config(own_key).ok()?);
    let resolver = Resolver::shared(address).ok()?;
    let stream = match connect(config, &resolver, &Addresses::default(), to_connect).await {
        Ok(stream) => stream,
        Err(error) if is_other_version(&error) => {
            let refused = CallError::NotHandled(OTHER_VERSION.to_owned());
            return Some((key_at(address).await?, Err(refused)));
        }
        Err(_nobody) => return None,
    };
    let (_, tls) = stream.get_ref();
    // Only a node knows this protocol. The address may have another owner by now.
    tls.alpn_protocol()?;
    let key = fingerprint_of(tls.peer_certificates()?.first()?);
    let deadline = Instant::now().checked_add(to_respond)?;
    Some((key, Connection::open(stream).call(request, deadline).await))
}

/// The same for a program that is no node.
pub async fn call_as_nobody(
    address: &str,
    kind: RequestKind,
    body: Vec<u8>,
) -> Option<(Fingerprint, Result<PeerMessage, CallError>)> {
    let own_key = OwnKey::new(&NodeKey::generate().ok()?).ok()?;
    let message = PeerMessage {
        boot: Boot::default(),
        body,
    };
    call_stranger(
        &own_key,
        address,
        PeerRequest { kind, message },
        [RESPONSE_TIMEOUT; 2],
    )
    .await
}

/// How long a single probe waits for a TCP connection or a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the key of any node that listens at an address.
pub async fn key_at(address: &str) -> Option<Fingerprint> {
    let own_key = OwnKey::new(&NodeKey::generate().ok()?).ok()?;
    let config = Arc::new(unpinned_client_config(&own_key).ok()?);
    let resolver = Resolver::shared(address).ok()?;

    // The handshake completes before the server has checked our key, which it does not know.
    let stream = connect(config, &resolver, &Addresses::default(), RESPONSE_TIMEOUT)
        .await
        .ok()?;
    let (_, tls) = stream.get_ref();
    Some(fingerprint_of(tls.peer_certificates()?.first()?))
}
