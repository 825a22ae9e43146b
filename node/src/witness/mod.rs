//! Watches the chain: looks for another signer with the same key, and counts what was signed and missed.
//!
//! Only the leader asks the octez-node. Its records reach the other nodes in the hellos, so every
//! node shows them, and the next leader continues with them.
//!
//! **Invariant:** nothing here allows a signature. The only change of the agreed state is to disable a key,
//! and that needs a signature of this key which the cluster has not made (`witness/rule.rs`). The chain shows it, or
//! a node of another cluster does.

mod counting;
mod metrics;
mod rule;
mod watching;

use std::sync::Arc;

use parking_lot::Mutex;
use rules::state::State;

use crate::hello::Records;
pub use watching::Mempool;

/// What this node knows from the chain. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Witness(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    records: Mutex<Records>,
    /// Why this node, as the leader, would not see another signer.
    blind: Mutex<Option<String>>,
    missed: metrics::Missed,
}

impl Witness {
    /// Returns a copy of the records.
    pub(crate) fn records(&self) -> Records {
        self.0.records.lock().clone()
    }

    /// Takes over what is newer in these records, and forgets the findings that an operator has handled.
    pub(crate) fn merge(&self, other: Records, state: &State) {
        let mut own = self.0.records.lock();
        for (key, finding) in other.findings {
            let known = own.findings.get(&key);
            if known.is_none_or(|known| known.generation < finding.generation) {
                own.findings.insert(key, finding);
            }
        }
        for (key, tally) in other.tallies {
            let known = own.tallies.get(&key);
            if known.is_none_or(|known| known.version < tally.version) {
                own.tallies.insert(key, tally);
            }
        }
        // A node that is behind may not know the key yet.
        own.findings.retain(|hash, finding| {
            let key = state.keys.get(hash);
            key.is_none_or(|key| key.generation <= finding.generation)
        });
    }

    /// Returns why this node, as the leader, would not see another signer.
    pub(crate) fn blind(&self) -> Option<String> {
        self.0.blind.lock().clone()
    }
}
