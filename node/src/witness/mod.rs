//! The chain monitor, which detects other signers and counts signed and missed levels.
//!
//! Only the leader polls octez-node. Its records reach the other nodes in status messages, so every
//! node can display them and the next leader can continue from them.
//!
//! The records hold up to two things per key. A *finding* is proof of another signer, and applies
//! to one *generation* of the key: the number of commands applied to it. A *tally* counts the key's
//! signed and missed levels.
//!
//! **Invariant:** nothing here authorizes a signature. The only change to the replicated state is
//! to disable a key, which requires a valid signature that this cluster can't have produced (see
//! `rule`). That signature comes from the mempool or from a competing cluster's announcement.

mod counting;
mod metrics;
mod misses;
mod poll;
mod rule;
mod watching;

use std::sync::Arc;

use parking_lot::Mutex;
use rules::state::State;

use crate::hello::WitnessRecords;
pub use watching::Mempool;
pub(crate) use watching::OctezMempool;

/// A shared handle to the chain monitor's state.
#[derive(Clone, Debug, Default)]
pub struct Witness {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    records: Mutex<WitnessRecords>,
    /// Why this node can't detect other signers, if it is the leader.
    unmonitored_reason: Mutex<Option<String>>,
    missed: metrics::MissCounter,
}

impl Witness {
    /// Returns a copy of the records.
    pub(crate) fn records(&self) -> WitnessRecords {
        self.shared.records.lock().clone()
    }

    /// Adopts any newer records, and drops proofs for keys that an operator has since changed.
    pub(crate) fn merge(&self, other: WitnessRecords, state: &State) {
        let mut own = self.shared.records.lock();
        for (key, proof) in other.findings {
            let known = own.findings.get(&key);
            if known.is_none_or(|known| known.generation < proof.generation) {
                own.findings.insert(key, proof);
            }
        }

        for (key, tally) in other.tallies {
            let known = own.tallies.get(&key);
            if known.is_none_or(|known| known.version < tally.version) {
                own.tallies.insert(key, tally);
            }
        }

        // A node that is behind may not know the key yet.
        own.findings.retain(|hash, proof| {
            let key = state.keys.get(hash);
            key.is_none_or(|key| key.generation <= proof.generation)
        });
    }

    /// Returns why this node can't detect other signers, if it is the leader.
    pub(crate) fn unmonitored_reason(&self) -> Option<String> {
        self.shared.unmonitored_reason.lock().clone()
    }
}
