//! The in-memory table of [peer records](PeerRecord), which is saved along with the rollback guard.
//!
//! A peer record also holds the peer's last known address.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use rules::NodeId;
use rules::member::Member;
use rules::names::Address;

use crate::hello::{Boot, Hello, PeerCheckError, PeerRecord};

/// The [`PeerRecord`] of each peer, by node ID. Clones share the same table.
#[derive(Debug, Clone, Default)]
pub struct PeerRecords(Arc<Mutex<BTreeMap<NodeId, PeerRecord>>>);

impl PeerRecords {
    pub(super) fn new(peers: BTreeMap<NodeId, PeerRecord>) -> Self {
        Self(Arc::new(Mutex::new(peers)))
    }

    /// Checks a status message against the peer's record, and updates the record if it passes.
    pub fn check(&self, peer: NodeId, hello: &Hello) -> Result<(), PeerCheckError> {
        self.0.lock().entry(peer).or_default().check(hello)
    }

    /// Returns the [boot](Boot) that the peer reported in its last trusted status message.
    #[must_use]
    pub fn boot(&self, peer: NodeId) -> Option<Boot> {
        self.0.lock().get(&peer)?.boot
    }

    /// Returns the peer's last known address.
    #[must_use]
    pub fn address(&self, peer: NodeId) -> Option<Address> {
        self.0.lock().get(&peer)?.address.as_ref()?.parse().ok()
    }

    /// Returns a member with its current address. The member can also be this node.
    ///
    /// **Invariant:** every address that is shown or exported comes from here. The Raft membership
    /// only has the address at which a node first joined.
    pub fn with_current_address(&self, peer: NodeId, member: &Member) -> Member {
        Member {
            address: self.address(peer).unwrap_or_else(|| member.address.clone()),
            fingerprint: member.fingerprint,
        }
    }

    /// Sets the address of a peer, until it reports another one.
    pub fn set_address(&self, peer: NodeId, address: &Address) {
        self.0.lock().entry(peer).or_default().address = Some(address.to_string());
    }

    /// Returns a copy of the table, so that the lock isn't held while it is written to disk.
    pub(super) fn all(&self) -> BTreeMap<NodeId, PeerRecord> {
        self.0.lock().clone()
    }
}
