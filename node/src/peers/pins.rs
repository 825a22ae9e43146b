//! Pins the node keys of current and former members, so that nobody else can connect as a peer. A
//! removed node stays pinned only so that it can learn of its removal.
//!
//! A *node key* identifies a node in TLS handshakes, and is unrelated to any baking key.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use rules::NodeId;
use rules::member::Fingerprint;
use rustls::{CertificateError, Error, OtherError};
use tokio::sync::watch;

/// Maps the fingerprint of each member's node key to its node ID.
pub type Pins = BTreeMap<Fingerprint, NodeId>;

/// The current pins, shared by all clones. Connections subscribe to them, and close when their key
/// is removed.
#[derive(Clone, Debug)]
pub struct PinSet(watch::Sender<Pins>);

impl PinSet {
    pub fn new(pins: Pins) -> Self {
        Self(watch::Sender::new(pins))
    }

    /// Replaces the pins, and closes the connections of removed keys.
    pub fn replace(&self, pins: Pins) {
        self.0.send_if_modified(|current| {
            let changed = *current != pins;
            *current = pins;
            changed
        });
    }

    /// Returns the ID of the node that `key` is pinned for.
    #[must_use]
    pub fn node(&self, key: &Fingerprint) -> Option<NodeId> {
        self.0.borrow().get(key).copied()
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Pins> {
        self.0.subscribe()
    }

    /// Checks that a client with this key may connect.
    pub(super) fn check(&self, key: Fingerprint) -> Result<(), PinError> {
        let pins = self.0.borrow();
        if pins.contains_key(&key) {
            Ok(())
        } else if pins.is_empty() {
            Err(PinError::NoCluster(key))
        } else {
            Err(PinError::UnknownClient(key))
        }
    }
}

/// A handshake failed because the other side's key isn't the pinned one.
#[derive(Clone, Copy, Eq, PartialEq, thiserror::Error)]
pub enum PinError {
    /// A different node responded at a member's address.
    #[error(
        "node {node} is pinned to {expected}, but the server's key is {actual}; check that the \
         node's address is correct and that it is using its own data directory"
    )]
    WrongServer {
        node: NodeId,
        expected: Fingerprint,
        actual: Fingerprint,
    },
    /// The client isn't a member.
    #[error(
        "the client's key {0} is not pinned for any node; a node with a new data directory must \
         join as a new node"
    )]
    UnknownClient(Fingerprint),
    /// This node hasn't joined a cluster yet, so it has no pins.
    #[error("the client's key is {0}, but this node has not joined a cluster yet")]
    NoCluster(Fingerprint),
}

// rustls prints an `OtherError` with `Debug`, so that has to be readable too.
impl fmt::Debug for PinError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

impl From<PinError> for Error {
    fn from(error: PinError) -> Self {
        CertificateError::Other(OtherError(Arc::new(error))).into()
    }
}
