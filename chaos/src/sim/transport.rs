//! Carries peer messages over the simulated network.
//!
//! The messages and their handlers are the production ones. TCP is reduced to retransmission, and
//! TLS to each side checking the other's key.
//!
//! In `--theme combined`, a closed connection cancels its handlers, as it does on a real node. A
//! shared connection that closes while both processes keep running isn't simulated.

use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use node::peers::pins::PinSet;
use node::peers::transport::{
    CallError, Peer, PeerMessage, PeerRequest, PeerService, RequestKind, Transport, TransportError,
};
use raft_store::codec::MAX_FRAME;
use rules::NodeId;
use rules::member::{Fingerprint, Member};
use rules::names::Address;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::environment::Environment;
use super::fault_point::{FaultPoint, SimProcess};
use super::network::{Delivery, ListeningProcess, Machine, Network, Packet};
use super::theme::Theme;
use super::time::deadline_after;

/// The connection of one process to the network.
pub struct SimTransport {
    pub environment: Weak<Environment>,
    pub machine: Machine,
    /// The address that the process listens on.
    pub address: Address,
    pub key: Fingerprint,
    pub process: Arc<SimProcess>,
}

impl std::fmt::Debug for SimTransport {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "SimTransport({})", self.address)
    }
}

impl Transport for SimTransport {
    fn serve(
        &self,
        pins: PinSet,
        service: Arc<dyn PeerService>,
    ) -> Result<BoxFuture<'static, ()>, TransportError> {
        let environment = self.environment.upgrade().ok_or("the run is over")?;
        let listener = ListeningProcess {
            key: self.key,
            process: Arc::clone(&self.process),
            pins,
            service,
        };

        let guard = ListenGuard {
            ticket: environment.network.listen(&self.address, listener),
            environment: Arc::downgrade(&environment),
            address: self.address.clone(),
        };
        Ok(async move {
            let _guard = guard;
            pending().await
        }
        .boxed())
    }

    fn call<'a>(
        &'a self,
        _to: NodeId,
        member: &'a Member,
        request: PeerRequest,
        time: Duration,
    ) -> BoxFuture<'a, Result<PeerMessage, CallError>> {
        let member = member.clone();
        async move {
            self.process.enter(FaultPoint::SendingMessage).await;
            let (answer, answered) = oneshot::channel();
            let Some(environment) = self.environment.upgrade() else {
                return Err(CallError::not_handled("the run is over"));
            };

            let route = Route {
                from: self.machine,
                process: Arc::clone(&self.process),
                key: self.key,
                member,
                time,
            };
            // Spawn outside the process, so that a message in flight survives its sender's crash.
            tokio::spawn(route.carry(environment, request, answer));
            match timeout(time, answered).await {
                Ok(Ok(answer)) => answer,
                Ok(Err(_dropped)) => Err(CallError::unknown("connection reset")),
                Err(_elapsed) => Err(CallError::unknown("timed out")),
            }
        }
        .boxed()
    }

    fn call_unpinned<'a>(
        &'a self,
        address: &'a str,
        request: PeerRequest,
        time: Duration,
    ) -> BoxFuture<'a, Option<(Fingerprint, CallResult)>> {
        async move {
            let PortState::Listening(fingerprint) = self.probe_port(address).await? else {
                return None;
            };
            let member = Member {
                address: address.parse().ok()?,
                fingerprint,
            };
            Some((
                fingerprint,
                self.call(UNPINNED, &member, request, time).await,
            ))
        }
        .boxed()
    }

    fn is_refused<'a>(&'a self, member: &'a Member) -> BoxFuture<'a, bool> {
        async { self.probe_port(&member.address).await == Some(PortState::Closed) }.boxed()
    }
}

#[derive(PartialEq)]
enum PortState {
    Closed,
    Listening(Fingerprint),
}

impl SimTransport {
    /// Tries to connect to `address`. Returns `None` if the machine is unreachable.
    async fn probe_port(&self, address: &str) -> Option<PortState> {
        let environment = self.environment.upgrade()?;
        let to = environment.network.machine_at(address);
        let deadline = deadline_after(CONNECT_TIMEOUT);
        let connecting = Packet {
            request: Some(RequestKind::Watch),
            bytes: 0,
        };

        transmit(&environment, self.machine, to, connecting, deadline).await?;
        let listener = environment.network.listener(address);
        transmit(&environment, to, self.machine, Packet::default(), deadline).await?;

        match listener {
            Some(listener) => Some(PortState::Listening(listener.key)),
            None => Some(PortState::Closed),
        }
    }
}

/// Stops listening when it is dropped.
struct ListenGuard {
    environment: Weak<Environment>,
    address: Address,
    ticket: u64,
}

impl Drop for ListenGuard {
    fn drop(&mut self) {
        if let Some(environment) = self.environment.upgrade() {
            environment
                .network
                .stop_listening(&self.address, self.ticket);
        }
    }
}

/// The sender and the receiver of a message.
struct Route {
    from: Machine,
    process: Arc<SimProcess>,
    key: Fingerprint,
    member: Member,
    /// How long the request and its answer may take.
    time: Duration,
}

pub(super) type CallResult = Result<PeerMessage, CallError>;

impl Route {
    /// Delivers a message and returns the answer to the sender.
    async fn carry(
        self,
        environment: Arc<Environment>,
        request: PeerRequest,
        mut answered: oneshot::Sender<CallResult>,
    ) {
        let to = environment.network.machine_at(&self.member.address);
        let deadline = deadline_after(self.time);
        let kind = request.kind;
        let packet = Packet {
            request: Some(kind),
            bytes: request.message.body.len(),
        };
        let Some(delivery) = transmit(&environment, self.from, to, packet, deadline).await else {
            drop(answered);
            return;
        };
        if let Some(delay) = delivery.repeat_after {
            self.spawn_duplicate(Arc::clone(&environment), request.clone(), delay);
        }

        let connection = match connect(&environment.network, &self.member, self.key, kind) {
            Ok(connection) => connection,
            Err(refused) => {
                answered.send(Err(refused)).ok();
                return;
            }
        };
        let closed = async {
            self.connection_closed(&environment, to, kind, &mut answered)
                .await;
            environment
                .coverage
                .count(&format!("network: {kind:?} handler canceled"));
        };
        let answer = deliver(&connection, request, closed).await;

        let mut packet = Packet::default();
        if let Some(Ok(response)) = &answer {
            packet.bytes = response.body.len();
            if kind == RequestKind::Snapshot {
                environment.coverage.count("event: snapshot installed");
            }
        }

        // If the receiver crashed, the connection reset has to cross the network like a response.
        let arrived = transmit(&environment, to, self.from, packet, deadline).await;
        match arrived.and(answer) {
            None => drop(answered),
            Some(Ok(response)) if response.body.len() > MAX_FRAME => {
                let error = CallError::unknown("the answer is too long");
                answered.send(Err(error)).ok();
            }
            Some(answer) => {
                answered.send(answer).ok();
            }
        }
    }

    /// Delivers a request a second time after `delay`, and discards the response.
    fn spawn_duplicate(
        &self,
        environment: Arc<Environment>,
        request: PeerRequest,
        delay: Duration,
    ) {
        environment.coverage.count("network: delivered twice");
        let member = self.member.clone();
        let key = self.key;

        tokio::spawn(async move {
            sleep(delay).await;
            if let Ok(connection) = connect(&environment.network, &member, key, request.kind) {
                deliver(&connection, request, pending()).await;
            }
        });
    }

    /// Waits until the receiver notices that the connection of a request is closed.
    ///
    /// As in `TlsTransport`, some requests have their own connection, which closes when the caller
    /// gives up. The others share one that survives a timeout, and closes when the caller's process
    /// exits.
    async fn connection_closed(
        &self,
        environment: &Environment,
        to: Machine,
        kind: RequestKind,
        answered: &mut oneshot::Sender<CallResult>,
    ) {
        // The saved seeds of the other themes depend on handlers that run to completion.
        if environment.plan.theme != Theme::Combined {
            return pending().await;
        }

        let caller_hangs_up = async {
            match kind {
                RequestKind::Watch | RequestKind::Snapshot | RequestKind::Announcement => {
                    answered.closed().await
                }
                RequestKind::Hello
                | RequestKind::HelloDelta
                | RequestKind::Raft
                | RequestKind::Join
                | RequestKind::Forward => pending().await,
            }
        };
        self.process.unless_ended(caller_hangs_up).await.ok();

        // Either the FIN arrives, or the receiver's keepalive expires.
        transmit(
            environment,
            self.from,
            to,
            Packet::default(),
            deadline_after(DEAD_AFTER),
        )
        .await;
    }
}

/// Waits until a packet arrives, retransmitting it as TCP does. Returns `None` at the deadline.
async fn transmit(
    environment: &Environment,
    from: Machine,
    to: Machine,
    packet: Packet,
    deadline: Instant,
) -> Option<Delivery> {
    let mut pause = RETRANSMIT_MIN;
    loop {
        if let Some(delivery) = environment.network.delivery(from, to, packet) {
            sleep(delivery.delay).await;
            return Some(delivery);
        }

        environment.coverage.count("network: lost");
        let next = Instant::now().checked_add(pause)?;
        if next >= deadline {
            sleep_until(deadline).await;
            return None;
        }
        sleep_until(next).await;
        pause = pause.saturating_mul(2).min(RETRANSMIT_MAX);
    }
}

/// How long a node tries to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a node keeps a connection to an unreachable machine.
const DEAD_AFTER: Duration = Duration::from_secs(4);

/// The first and the longest pause before TCP sends a lost segment again. The kernel's own maximum
/// is longer than any message waits here.
const RETRANSMIT_MIN: Duration = Duration::from_millis(200);
const RETRANSMIT_MAX: Duration = Duration::from_secs(2);

/// The peer ID of a caller that doesn't have to be a member of the receiver's cluster.
const UNPINNED: NodeId = NodeId(0);

struct Connection {
    listener: ListeningProcess,
    /// The caller, as the listener sees it.
    peer: Peer,
}

/// Opens a connection if each side has the key that the other expects. Anyone may send
/// announcements and fencing orders.
fn connect(
    network: &Network,
    member: &Member,
    key: Fingerprint,
    kind: RequestKind,
) -> Result<Connection, CallError> {
    let refused = |text: &str| CallError::not_handled(text);
    let listener = network
        .listener(&member.address)
        .ok_or_else(|| refused("connection refused"))?;
    if listener.key != member.fingerprint {
        return Err(refused("the peer has another key"));
    }

    let id = if kind == RequestKind::Announcement {
        UNPINNED
    } else {
        listener
            .pins
            .node(&key)
            .ok_or_else(|| refused("the peer does not know this key"))?
    };
    Ok(Connection {
        listener,
        peer: Peer { id, key },
    })
}

/// Runs the receiver's handler. Returns `None` if its process exits first, or if `closed` completes
/// and cancels the handler.
async fn deliver(
    Connection { listener, peer }: &Connection,
    request: PeerRequest,
    closed: impl Future<Output = ()>,
) -> Option<CallResult> {
    listener.process.reach(FaultPoint::ReceivingMessage).ok()?;
    let handling = match peer.id {
        UNPINNED => listener.service.handle_discovery((peer.key, None), request),
        _ => listener.service.handle(*peer, request),
    };

    let answering = listener.process.tasks().spawn(handling);
    let handler = answering.abort_handle();
    let answer = tokio::select! {
        biased;
        answer = listener.process.unless_ended(answering) => answer.ok()?.ok()?,
        () = closed => {
            handler.abort();
            return None;
        }
    };

    listener.process.reach(FaultPoint::SendingResponse).ok()?;
    Some(answer)
}
