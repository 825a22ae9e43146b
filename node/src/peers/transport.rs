//! Carries messages between nodes.
//!
//! A node uses [`TlsTransport`](super::tls_transport::TlsTransport). The simulator carries the same
//! messages over a network that delays, loses and repeats them.

use std::error::Error;
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use raft_store::hello::Boot;
use rules::member::{Fingerprint, Member};

use super::pins::PinSet;

/// The most bytes in one packet between nodes. Tunnels lose large packets, often without a word, but none loses
/// these. Some hellos are padded to this length, to detect a link that does.
pub const PACKET_MAX: u16 = 1024;

/// The peer port of one node, and its connections to other nodes.
///
/// **Invariant:** an implementation authenticates the other end by its key. Nothing in a message
/// says who sent it.
pub trait Transport: Debug + Send + Sync + 'static {
    /// Serves requests from the keys in `pins`, until the future is dropped. Called once.
    fn serve(
        &self,
        pins: PinSet,
        service: Arc<dyn PeerService>,
    ) -> Result<BoxFuture<'static, ()>, TransportError>;

    /// Sends a request to node `to`, if that has the key in `member`, and waits for the response.
    fn call<'a>(
        &'a self,
        to: u64,
        member: &'a Member,
        request: PeerRequest,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<PeerMessage, CallError>>;

    /// Sends one request to any node at an address, once that has answered as a node of Quorate. Returns its key and
    /// the response, or `None` if no node is there.
    fn call_stranger<'a>(
        &'a self,
        address: &'a str,
        request: PeerRequest,
        timeout: Duration,
    ) -> BoxFuture<'a, Option<(Fingerprint, Result<PeerMessage, CallError>)>>;

    /// Returns whether the machine of a member rejects connections, because nothing listens there.
    /// This is false if it is unknown.
    fn is_refused<'a>(&'a self, member: &'a Member) -> BoxFuture<'a, bool>;
}

/// Why a node cannot serve its peers.
pub type TransportError = Box<dyn Error + Send + Sync>;

/// Handles the requests of peers.
pub trait PeerService: Debug + Send + Sync + 'static {
    /// Checks whether `peer` may send a request of this kind. A transport calls this before it reads
    /// a large request, or one from another cluster.
    fn check(&self, peer: Peer, kind: RequestKind, boot: Boot) -> Result<(), CallError>;

    /// Handles a request.
    fn handle(
        &self,
        peer: Peer,
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>>;

    /// Handles the request of a node that need not be a member. It has this key, and connects from this address.
    fn meet(
        &self,
        stranger: (Fingerprint, Option<IpAddr>),
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>>;
}

/// The node that sent a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Peer {
    /// The node that the key is pinned for; 0 for a node of another cluster.
    pub id: u64,
    /// The key that signed the handshake.
    pub key: Fingerprint,
}

/// What a request contains.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RequestKind {
    /// The hello of the sender.
    Hello,
    /// A hello that is compressed against the previous exchange, as is its reply.
    HelloDelta,
    /// A message of Raft.
    Raft,
    /// A snapshot of the replicated state.
    Snapshot,
    /// A request of a baker or an operator.
    Forward,
    /// Nothing. A new node asks to which cluster it belongs.
    Join,
    /// Nothing. There is no response, so the sender notices when the other process ends.
    Watch,
    /// What nodes of 0.6.0 send instead of a card.
    Stop,
    /// What a node says of its cluster. Nodes of any cluster may send it.
    Card,
}

/// A request to a peer.
#[derive(Clone, Debug)]
pub struct PeerRequest {
    /// What it contains.
    pub kind: RequestKind,
    /// The sender and the body.
    pub message: PeerMessage,
}

/// The body of a request or a response, and the boot of the node that sent it. The TLS key names the
/// node, but two copies of one data directory have the same key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PeerMessage {
    /// The boot of the sender.
    pub boot: Boot,
    /// The body.
    pub body: Vec<u8>,
}

/// Why a call to a peer has no result. A refusal to sign is a result.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CallError {
    /// The peer did not get the request, or rejected it.
    #[error("{0}")]
    NotHandled(String),
    /// The peer may have handled the request.
    #[error("no response: {0}")]
    Unknown(String),
}
