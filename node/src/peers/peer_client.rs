//! Maintains the outgoing connections to one member, and picks the right one for each request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use raft_store::runtime;
use rules::NodeId;
use rules::member::Member;
use rustls::ClientConfig;
use tokio::time::{Instant, timeout_at};

use super::addresses::Addresses;
use super::connection::Connection;
use super::diagnosis::{Failure, describe};
use super::dial::connect;
use super::tls::{HANDSHAKE_TIMEOUT, OwnKey, client_config};
use super::transport::{CallError, PeerMessage, PeerRequest, RequestKind};
use crate::resolver::{Resolver, connect_timed_out};

/// A connection that may still be opening. Concurrent requests all wait for the same attempt.
type Connecting = Shared<BoxFuture<'static, Result<Connection, Failure>>>;

/// Holds the current connection for one class of traffic.
type Lane = Mutex<Option<Connecting>>;

/// A client for one member, which connects on demand and accepts only that member's key.
#[derive(Debug)]
pub(crate) struct PeerClient {
    tls: Arc<ClientConfig>,
    resolver: Arc<Resolver>,
    member_addresses: Addresses,
    /// Carries Raft and status messages.
    control: Lane,
    /// Carries forwarded requests, separately so that a burst of them can't delay heartbeats.
    forwarding: Lane,
}

impl PeerClient {
    /// Creates a client for `node`. Every address that it dials is added to `member_addresses`.
    pub(crate) fn new(
        own_key: &OwnKey,
        node: NodeId,
        member: &Member,
        member_addresses: &Addresses,
    ) -> Result<Self, rustls::Error> {
        Ok(Self {
            tls: Arc::new(client_config(own_key, node, member.fingerprint)?),
            resolver: Resolver::new(&member.address),
            member_addresses: member_addresses.clone(),
            control: Lane::default(),
            forwarding: Lane::default(),
        })
    }

    /// Sends a request and waits for the response. `timeout` includes any time spent connecting.
    pub(crate) async fn call(
        &self,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<PeerMessage, CallError> {
        let now = Instant::now();
        let deadline = now.checked_add(timeout).unwrap_or(now);

        // A dedicated connection closes when the caller gives up, which cancels the request on the
        // peer too. That suits snapshots, discovery requests, and `Watch`, which is never answered
        // and only detects that the peer has exited.
        let dedicated = Lane::default();
        let lane = match request.kind {
            RequestKind::Watch | RequestKind::Snapshot | RequestKind::Announcement => &dedicated,
            RequestKind::Hello
            | RequestKind::HelloDelta
            | RequestKind::Raft
            | RequestKind::Join => &self.control,
            RequestKind::Forward => &self.forwarding,
        };
        let connection = match timeout_at(deadline, self.get_or_connect(lane)).await {
            Ok(result) => result.map_err(CallError::NotHandled)?,
            Err(_elapsed) => return Err(self.connect_timeout_error()),
        };

        let is_hello = matches!(request.kind, RequestKind::Hello | RequestKind::HelloDelta);
        let response = connection.call(request, deadline).await;

        // Open the forwarding connection in the background as soon as the peer is reachable. If it
        // becomes the leader, that saves our first request two round trips.
        if is_hello && response.is_ok() {
            drop(self.get_or_connect(&self.forwarding));
        }
        response
    }

    /// Returns the member's last known addresses, without starting a DNS lookup.
    pub(super) fn known_addresses(&self) -> Vec<SocketAddr> {
        self.resolver.known()
    }

    fn get_or_connect(&self, lane: &Lane) -> Connecting {
        let mut current = lane.lock();
        if let Some(connecting) = current.as_ref()
            && is_pending_or_usable(connecting)
        {
            return connecting.clone();
        }

        // Whatever broke the control connection has probably broken the forwarding one too, but
        // that one is mostly idle and wouldn't notice.
        if std::ptr::eq(lane, &raw const self.control) {
            *self.forwarding.lock() = None;
        }

        let connecting = self.start_connecting();
        *current = Some(connecting.clone());
        connecting
    }

    fn start_connecting(&self) -> Connecting {
        let tls = Arc::clone(&self.tls);
        let member_addresses = self.member_addresses.clone();
        let resolver = Arc::clone(&self.resolver);
        let attempt = async move {
            match connect(tls, &resolver, &member_addresses, HANDSHAKE_TIMEOUT).await {
                Ok(stream) => Ok(Connection::open(stream)),
                Err(error) => Err(describe(&error)),
            }
        };

        // Drive the attempt from its own task, so that it continues if every caller gives up.
        let connecting = attempt.boxed().shared();
        runtime::spawn(connecting.clone());
        connecting
    }

    fn connect_timeout_error(&self) -> CallError {
        if self.resolver.known().is_empty() {
            CallError::not_handled("the DNS lookup is still in progress")
        } else {
            CallError::not_handled(connect_timed_out())
        }
    }
}

fn is_pending_or_usable(connecting: &Connecting) -> bool {
    match connecting.peek() {
        None => true,
        Some(Ok(connection)) => connection.is_usable(),
        Some(Err(_)) => false,
    }
}
