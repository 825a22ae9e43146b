//! The chain monitor, which detects other signers and counts signed and missed levels.
//!
//! Only the leader polls octez-node. It writes its proofs and tallies to the shared [`Records`],
//! so every node can display them and the next leader can continue from them.
//!
//! **Invariant:** nothing here authorizes a signature. Disabling a key and closing a level require a
//! valid signature that this cluster can't have produced (see `rule`), from the mempool or from a
//! competing cluster's announcement.

mod activity;
mod blocks;
mod counting;
mod cycle_end;
mod dal;
mod departures;
mod metrics;
mod miss_log;
mod misses;
mod nonces;
mod owners;
mod participation;
mod poll;
mod readings;
mod rule;
mod signatures;
mod stall;
mod stopping;
mod watching;

use std::sync::Arc;

use parking_lot::Mutex;

use crate::records::Records;
pub(crate) use poll::REFRESH_MINUTES;
pub use watching::Mempool;
pub(crate) use watching::OctezMempool;

/// A shared handle to the chain monitor's state.
#[derive(Clone, Debug, Default)]
pub struct ChainMonitor {
    records: Records,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// Why this node can't detect other signers, if it is the leader.
    unmonitored_reason: Mutex<Option<String>>,
    missed_attestations: metrics::MissCounter,
    missed_blocks: metrics::MissCounter,
}

impl ChainMonitor {
    pub(crate) fn new(records: Records) -> Self {
        Self {
            records,
            shared: Arc::default(),
        }
    }

    pub(crate) const fn records(&self) -> &Records {
        &self.records
    }

    /// Returns why this node can't detect other signers, if it is the leader.
    pub(crate) fn unmonitored_reason(&self) -> Option<String> {
        self.shared.unmonitored_reason.lock().clone()
    }
}
