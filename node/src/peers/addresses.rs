//! Remembers the IP addresses of cluster members.
//!
//! The peer port reserves handshake slots for these addresses, so that a flood of connections from
//! elsewhere can't lock members out.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

/// Every address that a member's name has resolved to, or that a member has connected from. Clones
/// share the same set.
///
/// **Invariant:** an address never authenticates a peer. It only grants access to a reserved slot.
#[derive(Clone, Debug, Default)]
pub struct Addresses(Arc<Mutex<BTreeSet<IpAddr>>>);

impl Addresses {
    pub fn add(&self, address: IpAddr) {
        self.0.lock().insert(address.to_canonical());
    }

    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.lock().contains(&address.to_canonical())
    }
}
