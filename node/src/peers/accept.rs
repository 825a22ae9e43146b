//! Accepts connections on the peer port, and finds out which peer each one belongs to.

use std::error::Error;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use raft_store::hello::Boot;
use raft_store::identity::fingerprint_of;
use rules::member::Fingerprint;
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::addresses::Addresses;
use super::connection::{self, set_socket_options};
use super::drill;
use super::guests::{self, Host, SharedHost};
use super::pins::PinSet;
use super::tls::{
    ALPN_DISCOVERY, ALPN_DRILL, ALPN_JOIN, OwnKey, discovery_server_config, drill_server_config,
    join_server_config, server_config,
};
use super::transport::{CallError, Peer, PeerMessage, PeerRequest, PeerService, RequestKind};
use crate::admission::{Admission, Admitted};
use crate::http_client::describe;

/// How long a TLS handshake may take.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// In this time, strangers cause only a few lines in the log.
const LOG_WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of connections of one member. It needs three, and more after timeouts. Also
/// the maximum number of handshakes with one address of a member.
const PER_MEMBER_MAX: usize = 36;
/// The same for both other members together.
const MEMBERS_MAX: usize = 2 * PER_MEMBER_MAX;
/// The maximum number of handshakes with other addresses. One address gets a quarter of them.
const STRANGERS_MAX: usize = 32;
/// The maximum number of files that the peer port has open.
pub const OPEN_FILES_MAX: usize = 2 * MEMBERS_MAX + STRANGERS_MAX;

type BoxError = Box<dyn Error + Send + Sync>;

/// How this node accepts its peers, nodes of other clusters, and invited machines.
#[derive(Clone, Debug)]
pub struct ServerConfigs {
    pub(super) peers: Arc<ServerConfig>,
    strangers: Arc<ServerConfig>,
    guests: Arc<ServerConfig>,
    drill: Arc<ServerConfig>,
    pub(super) host: SharedHost,
}

impl ServerConfigs {
    /// Creates them for the node with this key. `pins` has the keys of its peers.
    pub fn new(own_key: &OwnKey, pins: &PinSet) -> Result<Self, rustls::Error> {
        Ok(Self {
            peers: Arc::new(server_config(own_key, pins)?),
            strangers: Arc::new(discovery_server_config(own_key)?),
            guests: Arc::new(join_server_config(own_key)?),
            drill: Arc::new(drill_server_config(own_key, pins)?),
            host: SharedHost::default(),
        })
    }
}

/// What all connections share.
#[derive(Clone)]
struct Acceptor {
    tls: ServerConfigs,
    pins: PinSet,
    service: Arc<dyn PeerService>,
    members: Addresses,
    connections: Admission<u64>,
}

/// Serves requests on `listener`. Dropping the future closes all connections. Handshakes with the
/// addresses of `members` have their own places, which strangers cannot take.
pub async fn serve(
    listener: TcpListener,
    tls: ServerConfigs,
    pins: PinSet,
    members: Addresses,
    service: Arc<dyn PeerService>,
) {
    let acceptor = Acceptor {
        tls,
        pins,
        service,
        members,
        connections: Admission::new(MEMBERS_MAX, PER_MEMBER_MAX),
    };
    let of_members = Admission::new(MEMBERS_MAX, PER_MEMBER_MAX);
    let of_strangers = Admission::new(STRANGERS_MAX, STRANGERS_MAX / 4);
    let (crowded, failed) = (LogLimiter::default(), Arc::<LogLimiter>::default());
    let mut connections = JoinSet::new();
    loop {
        let (tcp, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "peer port: accept failed");
                sleep(Duration::from_millis(100)).await; // out of descriptors: do not spin
                continue;
            }
        };
        while connections.try_join_next().is_some() {}
        let is_member = acceptor.members.contains(address.ip());
        let places = match is_member {
            true => &of_members,
            false => &of_strangers,
        };
        let Ok(handshake) = places.admit(address.ip()) else {
            if crowded.allow(1) {
                tracing::warn!(%address, "peer port: connection closed, too many handshakes");
            }
            continue;
        };
        let (acceptor, failed) = (acceptor.clone(), Arc::clone(&failed));
        connections.spawn(async move {
            if let Err(error) = acceptor.serve(tcp, address.ip(), handshake).await
                && (is_member || failed.allow(10))
            {
                tracing::info!(%address, "peer connection: {}", describe(error.as_ref()));
            }
        });
    }
}

/// When the last lines of one kind were logged.
#[derive(Debug, Default)]
struct LogLimiter(Mutex<Vec<Instant>>);

impl LogLimiter {
    /// Returns whether fewer than `most` lines were logged lately, and counts one more then.
    fn allow(&self, most: usize) -> bool {
        let mut times = self.0.lock();
        times.retain(|at| at.elapsed() < LOG_WINDOW);
        let is_allowed = times.len() < most;
        times.extend(is_allowed.then(Instant::now));
        is_allowed
    }
}

/// Lets a node of another cluster send one request, and only what it may.
#[derive(Debug)]
struct StrangerService {
    service: Arc<dyn PeerService>,
    from: IpAddr,
    has_asked: AtomicBool,
}

impl PeerService for StrangerService {
    fn check(&self, _: Peer, kind: RequestKind, _: Boot) -> Result<(), CallError> {
        match kind {
            RequestKind::Stop | RequestKind::Card => Ok(()),
            RequestKind::Hello
            | RequestKind::HelloDelta
            | RequestKind::Raft
            | RequestKind::Snapshot
            | RequestKind::Forward
            | RequestKind::Join
            | RequestKind::Watch => {
                let text = "this node belongs to another cluster";
                Err(CallError::NotHandled(text.to_owned()))
            }
        }
    }

    fn handle(
        &self,
        peer: Peer,
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>> {
        let mut allowed = self.check(peer, request.kind, request.message.boot);
        if self.has_asked.swap(true, Ordering::Relaxed) {
            let text = "a node of another cluster may send one request";
            allowed = Err(CallError::NotHandled(text.to_owned()));
        }
        match allowed {
            Ok(()) => self.meet((peer.key, Some(self.from)), request),
            Err(error) => Box::pin(async { Err(error) }),
        }
    }

    fn meet(
        &self,
        stranger: (Fingerprint, Option<IpAddr>),
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>> {
        self.service.meet(stranger, request)
    }
}

/// Who a client says that it is, by its protocol.
enum Client {
    Peer,
    Stranger,
    Guest(Arc<dyn Host>),
    Drill(Arc<dyn Host>),
}

impl Acceptor {
    /// Completes the handshake. A guest is accepted only while an invitation is open.
    async fn accept(&self, tcp: TcpStream) -> io::Result<(TlsStream<TcpStream>, Client)> {
        let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), tcp).await?;
        let wants = |protocol: &[u8]| {
            let protocols = start.client_hello().alpn();
            protocols.is_some_and(|mut names| names.any(|name| name == protocol))
        };
        let (config, client) = match self.tls.host.get().and_then(|host| host.upgrade()) {
            _ if wants(ALPN_DISCOVERY) => (&self.tls.strangers, Client::Stranger),
            Some(host) if wants(ALPN_JOIN) && host.code().is_some() => {
                (&self.tls.guests, Client::Guest(host))
            }
            Some(host) if wants(ALPN_DRILL) => (&self.tls.drill, Client::Drill(host)),
            _ => (&self.tls.peers, Client::Peer),
        };
        Ok((start.into_stream(Arc::clone(config)).await?, client))
    }

    /// Serves one connection. Drops `handshake` once the peer is known.
    async fn serve(
        &self,
        tcp: TcpStream,
        from: IpAddr,
        handshake: Admitted<IpAddr>,
    ) -> Result<(), BoxError> {
        set_socket_options(&tcp)?;
        let accepted = timeout(HANDSHAKE_TIMEOUT, self.accept(tcp)).await;
        let (stream, client) = accepted.map_err(|_elapsed| "the TLS handshake took too long")??;
        let spki = stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(|chain| chain.first());
        let key = fingerprint_of(spki.ok_or("no client key")?);
        if let Client::Guest(host) = client {
            return Ok(guests::serve(stream, host).await?);
        }
        if let Client::Stranger = client {
            let service = StrangerService {
                service: Arc::clone(&self.service),
                from,
                has_asked: AtomicBool::new(false),
            };
            let served = connection::serve(stream, Peer { id: 0, key }, &service);
            // It keeps its place among the handshakes. How it hangs up is not worth a line in the log.
            drop(timeout(HANDSHAKE_TIMEOUT, served).await);
            return Ok(());
        }
        drop(handshake);
        // Subscribe first, then look up the pin again: the key may have been removed since the
        // handshake, and a resumed session is not verified at all.
        let mut pins = self.pins.subscribe();
        let id = pins.borrow_and_update().get(&key).copied();
        let id = id.ok_or_else(|| format!("closed: {key} is no longer pinned"))?;
        self.members.add(from);
        let place = self.connections.admit(id);
        let _place =
            place.map_err(|_full| format!("closed: node {id} has too many connections"))?;

        let served = async {
            match client {
                Client::Drill(host) => {
                    drill::serve(stream, host.answers().ok_or("another drill runs")?)
                        .await
                        .map_err(BoxError::from)
                }
                Client::Peer | Client::Stranger | Client::Guest(_) => {
                    Ok(connection::serve(stream, Peer { id, key }, self.service.as_ref()).await?)
                }
            }
        };
        tokio::select! {
            ended = served => ended,
            // After an error, the PinSet is gone, and the pins stay as they are.
            Ok(_) = pins.wait_for(|pins| pins.get(&key) != Some(&id)) => {
                Err(format!("closed: {key} is no longer pinned for node {id}").into())
            }
        }
    }
}
