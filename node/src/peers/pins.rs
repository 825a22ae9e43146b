//! Which key belongs to which node, as the membership says.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use rules::member::Fingerprint;
use rustls::{CertificateError, Error, OtherError};
use tokio::sync::watch;

/// The keys that may connect, each with the id of its node.
pub type Pins = BTreeMap<Fingerprint, u64>;

/// The current pins, shared by all clones. Connections subscribe to them, and close when their key
/// is removed.
#[derive(Clone, Debug)]
pub struct PinSet(watch::Sender<Pins>);

impl PinSet {
    /// Creates a set with these pins.
    pub fn new(pins: Pins) -> Self {
        Self(watch::Sender::new(pins))
    }

    /// Replaces the pins, and closes the connections of removed keys.
    pub fn replace(&self, pins: Pins) {
        self.0.send_if_modified(|now| {
            let changed = *now != pins;
            *now = pins;
            changed
        });
    }

    /// Returns the node that has this key.
    #[must_use]
    pub fn node(&self, key: &Fingerprint) -> Option<u64> {
        self.0.borrow().get(key).copied()
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Pins> {
        self.0.subscribe()
    }

    /// Checks that a client with this key may connect.
    pub(super) fn check(&self, key: Fingerprint) -> Result<(), PinError> {
        let pins = self.0.borrow();
        match pins.contains_key(&key) {
            true => Ok(()),
            false if pins.is_empty() => Err(PinError::NoCluster(key)),
            false => Err(PinError::UnknownClient(key)),
        }
    }
}

pub(super) const WRONG_SERVER: &str = "but the server's key is";

/// Why a handshake failed: the other side has the wrong key.
#[derive(Clone, Copy, Eq, PartialEq, thiserror::Error)]
pub enum PinError {
    /// The server at the address of a member has another key.
    #[error(
        "node {node} is pinned to {want}, {WRONG_SERVER} {got}; check the address of the \
         node, and whether it uses its own data directory"
    )]
    WrongServer {
        /// The node that was called.
        node: u64,
        /// The key of the member.
        want: Fingerprint,
        /// The key of the server.
        got: Fingerprint,
    },
    /// The client has no key of a member.
    #[error(
        "the client's key {0} is not pinned for any node; a node with a new data directory must \
         join as a new node"
    )]
    UnknownClient(Fingerprint),
    /// This node is in no cluster yet, so it has no pins.
    #[error("the client's key is {0}, but this node is in no cluster yet")]
    NoCluster(Fingerprint),
}

// rustls prints an `OtherError` with `Debug`.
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
