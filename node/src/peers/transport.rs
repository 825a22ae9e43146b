//! The interface through which nodes exchange requests and responses.
//!
//! A real node uses [`TlsTransport`](super::tls_transport::TlsTransport). The simulator substitutes
//! a network that delays, drops and duplicates messages.
//!
//! A node accepts only the pinned node keys of current and former members. An unpinned call skips
//! that check, so that competing clusters can discover each other.

use std::error::Error;
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use raft_store::hello::Boot;
use rules::NodeId;
use rules::member::{Fingerprint, Member};

pub use super::diagnosis::{Failure, FailureKind};
use super::pins::PinSet;

/// The maximum TCP segment size between nodes. Tunnels often drop large packets silently, so this
/// is well below their usual MTU. Some status messages are padded to this size to test the link.
pub const PACKET_MAX: u16 = 1024;

/// The maximum size of a snapshot message: 256 MiB.
pub const SNAPSHOT_MAX: usize = 256 << 20;

/// One node's peer port, together with its outgoing connections.
///
/// **Invariant:** an implementation authenticates the other end by its node key. The sender's
/// identity is never taken from the contents of a message.
pub trait Transport: Debug + Send + Sync + 'static {
    /// Serves requests from the keys in `pins` until the future is dropped. Call this only once.
    fn serve(
        &self,
        pins: PinSet,
        service: Arc<dyn PeerService>,
    ) -> Result<BoxFuture<'static, ()>, TransportError>;

    /// Sends a request to node `to` and waits for the response. Fails if the node at the member's
    /// address doesn't hold the member's key.
    fn call<'a>(
        &'a self,
        to: NodeId,
        member: &'a Member,
        request: PeerRequest,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<PeerMessage, CallError>>;

    /// Sends one request to whichever Quorate node listens at `address`, regardless of its cluster.
    /// Returns that node's key and response, or `None` if no Quorate node is there.
    fn call_unpinned<'a>(
        &'a self,
        address: &'a str,
        request: PeerRequest,
        timeout: Duration,
    ) -> BoxFuture<'a, Option<(Fingerprint, Result<PeerMessage, CallError>)>>;

    /// Returns whether a member's host actively refuses connections, which suggests that its
    /// process has exited. Any other failure to connect yields `false`.
    fn is_refused<'a>(&'a self, member: &'a Member) -> BoxFuture<'a, bool>;
}

/// Why a node cannot serve its peers.
pub type TransportError = Box<dyn Error + Send + Sync>;

/// The handler to which a [`Transport`] delivers incoming requests.
pub trait PeerService: Debug + Send + Sync + 'static {
    /// Checks whether `peer` may send a request of this kind. A transport calls this before it
    /// reads a large request, or one from another cluster.
    fn check(&self, peer: Peer, kind: RequestKind, boot: Boot) -> Result<(), CallError>;

    /// Handles a request from a member.
    fn handle(
        &self,
        peer: Peer,
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>>;

    /// Handles a discovery request from an unpinned client, which may belong to another cluster
    /// and is known only by its key and source address.
    fn handle_discovery(
        &self,
        sender: (Fingerprint, Option<IpAddr>),
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>>;
}

/// The node that sent a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Peer {
    /// The node that the key is pinned for, or 0 for an unpinned client.
    pub id: NodeId,
    /// The key that signed the handshake.
    pub key: Fingerprint,
}

impl Peer {
    pub(super) const fn unpinned(key: Fingerprint) -> Self {
        Self { id: NodeId(0), key }
    }

    pub(super) fn is_unpinned(self) -> bool {
        self.id == NodeId(0)
    }
}

/// Determines how a request's body is decoded and handled.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RequestKind {
    /// A peer status message. The response carries the receiver's own.
    Hello,
    /// A status message that is compressed against the previous exchange, as is its reply.
    HelloDelta,
    /// Any Raft RPC other than a snapshot.
    Raft,
    /// A snapshot of the replicated state.
    Snapshot,
    /// A request made on behalf of a baker or an operator.
    Forward,
    /// Asks which cluster the sender has been added to. Has no body.
    Join,
    /// Has no body and is never answered, so the call fails as soon as the receiver exits.
    Watch,
    /// A cluster announcement, which nodes of any cluster can send.
    Announcement,
}

#[derive(Clone, Debug)]
pub struct PeerRequest {
    pub kind: RequestKind,
    pub message: PeerMessage,
}

/// The contents of a request or response.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PeerMessage {
    /// Identifies the sending process. The node key isn't enough for that, because every copy of a
    /// data directory has the same key.
    pub boot: Boot,
    pub body: Vec<u8>,
}

/// Why a call to a peer failed. A refusal to sign isn't an error at this layer, but a response.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CallError {
    /// The peer never received the request, or rejected it.
    #[error("{0}")]
    NotHandled(Failure),
    /// The peer may or may not have handled the request.
    #[error("no response: {0}")]
    Unknown(Failure),
}

impl CallError {
    /// Rejects a peer's request with the given reason.
    pub fn not_handled(reason: impl ToString) -> Self {
        Self::NotHandled(Failure::other(reason))
    }

    pub fn unknown(reason: impl ToString) -> Self {
        Self::Unknown(Failure::other(reason))
    }

    pub(crate) const fn kind(&self) -> FailureKind {
        match self {
            Self::NotHandled(failure) | Self::Unknown(failure) => failure.kind,
        }
    }
}
