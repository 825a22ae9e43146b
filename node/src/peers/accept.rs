//! Accepts connections on the peer port, authenticates them and dispatches them by protocol.
//!
//! Anyone may be able to reach this port, so every connection occupies a slot in a bounded pool. It
//! starts with a handshake slot, from a reserved pool if it comes from a member's address. Only by
//! proving a member's key can it exchange that for one of the member's long-lived connection slots.
//!
//! Cluster traffic and `quorate drill` require a [pinned](crate::peers::pins) key, whereas `quorate
//! join` and *discovery* (the exchange of announcements between competing clusters) accept any key.

use std::error::Error;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use rules::NodeId;
use rules::member::Fingerprint;
use rustls::ServerConfig;
use rustls::server::ClientHello;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::addresses::Addresses;
use super::connection::{self, set_socket_options};
use super::drill;
use super::join_protocol::{self, OperatorService, SharedOperatorService};
use super::pins::PinSet;
use super::tls::{self, ALPN_DISCOVERY, ALPN_DRILL, ALPN_JOIN, HANDSHAKE_TIMEOUT, OwnKey};
use super::transport::{Peer, PeerService};
use super::unpinned::UnpinnedService;
use crate::admission::{Admission, AdmissionPermit};
use crate::http_client::describe;
use crate::log_limiter::LogLimiter;

/// The limit on connections per member, and separately on handshakes per member address. A member
/// normally needs three connections, but opens more after timeouts.
const PER_MEMBER_MAX: usize = 36;

/// The corresponding limit for all members together, sized for two peers.
const MEMBERS_MAX: usize = 2 * PER_MEMBER_MAX;

/// The limit on handshakes from all other addresses together.
const OUTSIDERS_MAX: usize = 32;
const PER_OUTSIDER_MAX: usize = OUTSIDERS_MAX / 4;

/// The number of file descriptors that incoming peer connections can occupy.
///
/// Members count twice, because their handshakes and their connections have separate pools.
pub const OPEN_FILES_MAX: usize = 2 * MEMBERS_MAX + OUTSIDERS_MAX;

const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

type BoxError = Box<dyn Error + Send + Sync>;

/// The TLS configuration for each protocol on the peer port.
#[derive(Clone, Debug)]
pub struct ServerConfigs {
    pub(super) cluster: Arc<ServerConfig>,
    discovery: Arc<ServerConfig>,
    join: Arc<ServerConfig>,
    drill: Arc<ServerConfig>,
    /// The handler for the join and drill protocols, which are unavailable until it is set.
    pub(super) operator: SharedOperatorService,
}

impl ServerConfigs {
    pub fn new(own_key: &OwnKey, pins: &PinSet) -> Result<Self, rustls::Error> {
        Ok(Self {
            cluster: Arc::new(tls::server_config(own_key, pins)?),
            discovery: Arc::new(tls::discovery_server_config(own_key)?),
            join: Arc::new(tls::join_server_config(own_key)?),
            drill: Arc::new(tls::drill_server_config(own_key, pins)?),
            operator: SharedOperatorService::default(),
        })
    }

    /// Chooses a protocol from those that the client offers through ALPN.
    fn negotiate(&self, hello: &ClientHello<'_>) -> (&Arc<ServerConfig>, Protocol) {
        let offers = |protocol: &[u8]| {
            hello
                .alpn()
                .is_some_and(|mut names| names.any(|name| name == protocol))
        };

        if offers(ALPN_DISCOVERY) {
            return (&self.discovery, Protocol::Discovery);
        }

        if let Some(operator) = self.operator.get().and_then(Weak::upgrade) {
            // The join protocol is available only while an invitation is valid.
            if offers(ALPN_JOIN) && operator.invitation_code().is_some() {
                return (&self.join, Protocol::Join(operator));
            }
            if offers(ALPN_DRILL) {
                return (
                    &self.drill,
                    Protocol::Member(MemberProtocol::Drill(operator)),
                );
            }
        }

        (&self.cluster, Protocol::Member(MemberProtocol::Cluster))
    }
}

enum Protocol {
    Discovery,
    Join(Arc<dyn OperatorService>),
    Member(MemberProtocol),
}

/// The protocols that require a pinned key.
enum MemberProtocol {
    Cluster,
    Drill(Arc<dyn OperatorService>),
}

/// Serves the peer port. Dropping the future closes all of its connections.
pub async fn serve(
    listener: TcpListener,
    tls: ServerConfigs,
    pins: PinSet,
    member_addresses: Addresses,
    service: Arc<dyn PeerService>,
) {
    let acceptor = Acceptor {
        tls,
        pins,
        service,
        member_addresses,
        member_connections: Admission::new(MEMBERS_MAX, PER_MEMBER_MAX),
    };
    let member_handshakes = Admission::new(MEMBERS_MAX, PER_MEMBER_MAX);
    let outsider_handshakes = Admission::new(OUTSIDERS_MAX, PER_OUTSIDER_MAX);
    let overload_log = LogLimiter::per_minute(1);
    let failure_log = Arc::new(LogLimiter::per_minute(10));
    let mut tasks = JoinSet::new();

    loop {
        let (tcp, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                // We may be out of file descriptors, in which case retrying at once would spin.
                tracing::warn!(%error, "peer port: accept failed");
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };

        // Reap the tasks of connections that have closed.
        while tasks.try_join_next().is_some() {}

        let is_member_address = acceptor.member_addresses.contains(address.ip());
        let handshakes = if is_member_address {
            &member_handshakes
        } else {
            &outsider_handshakes
        };
        let Ok(handshake_slot) = handshakes.admit(address.ip()) else {
            if overload_log.try_acquire() {
                tracing::warn!(%address, "peer port: connection closed, too many handshakes");
            }
            continue;
        };

        let acceptor = acceptor.clone();
        let failure_log = Arc::clone(&failure_log);
        tasks.spawn(async move {
            let Err(error) = acceptor.serve(tcp, address.ip(), handshake_slot).await else {
                return;
            };
            if is_member_address || failure_log.try_acquire() {
                tracing::info!(%address, "peer connection: {}", describe(error.as_ref()));
            }
        });
    }
}

/// The state that all connection tasks share.
#[derive(Clone)]
struct Acceptor {
    tls: ServerConfigs,
    pins: PinSet,
    service: Arc<dyn PeerService>,
    member_addresses: Addresses,
    member_connections: Admission<NodeId>,
}

impl Acceptor {
    /// Serves one connection. Any client other than a member holds `handshake_slot` throughout.
    async fn serve(
        &self,
        tcp: TcpStream,
        remote_ip: IpAddr,
        handshake_slot: AdmissionPermit<IpAddr>,
    ) -> Result<(), BoxError> {
        set_socket_options(&tcp)?;
        let (stream, protocol) = timeout(HANDSHAKE_TIMEOUT, self.handshake(tcp))
            .await
            .map_err(|_elapsed| "the TLS handshake timed out")??;
        let key = tls::peer_fingerprint(stream.get_ref().1).ok_or("the client presented no key")?;

        match protocol {
            Protocol::Join(operator) => join_protocol::serve(stream, operator).await?,
            Protocol::Discovery => {
                let service = UnpinnedService::new(Arc::clone(&self.service), remote_ip);
                let serving = connection::serve(stream, Peer::unpinned(key), &service);

                // Probes are frequent, and how they disconnect isn't worth logging.
                drop(timeout(HANDSHAKE_TIMEOUT, serving).await);
            }
            Protocol::Member(protocol) => {
                drop(handshake_slot);
                self.serve_member(stream, protocol, key, remote_ip).await?;
            }
        }
        Ok(())
    }

    async fn handshake(&self, tcp: TcpStream) -> io::Result<(TlsStream<TcpStream>, Protocol)> {
        // The protocol determines which keys are acceptable, so read the ClientHello before
        // committing to a TLS configuration.
        let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), tcp).await?;
        let (config, protocol) = self.tls.negotiate(&start.client_hello());

        let stream = start.into_stream(Arc::clone(config)).await?;
        Ok((stream, protocol))
    }

    /// Serves a member until it disconnects or its key is unpinned.
    async fn serve_member(
        &self,
        stream: TlsStream<TcpStream>,
        protocol: MemberProtocol,
        key: Fingerprint,
        remote_ip: IpAddr,
    ) -> Result<(), BoxError> {
        // Check the pin again, after subscribing so that no change is missed. The key may have been
        // removed since the handshake, and a resumed session would skip the verifier altogether.
        let mut pins = self.pins.subscribe();
        let Some(id) = pins.borrow_and_update().get(&key).copied() else {
            return Err(format!("closed: {key} is no longer pinned").into());
        };

        self.member_addresses.add(remote_ip);
        let _slot = self
            .member_connections
            .admit(id)
            .map_err(|_full| format!("closed: node {id} has too many connections"))?;

        let serving = async {
            match protocol {
                MemberProtocol::Cluster => {
                    connection::serve(stream, Peer { id, key }, self.service.as_ref()).await?;
                }
                MemberProtocol::Drill(operator) => {
                    let replies = operator
                        .subscribe_to_outcomes()
                        .ok_or("another drill is already running")?;
                    drill::serve(stream, replies).await?;
                }
            }
            Ok(())
        };

        tokio::select! {
            result = serving => result,
            // An error means that the pins can no longer change, so it just disables this branch.
            Ok(_) = pins.wait_for(|pins| pins.get(&key) != Some(&id)) => {
                Err(format!("closed: {key} is no longer pinned for node {id}").into())
            }
        }
    }
}
