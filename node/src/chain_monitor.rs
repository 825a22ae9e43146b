//! The chain monitor, which detects other signers and counts signed and missed levels.
//!
//! Only the leader polls octez-node. Its records reach the other nodes in status messages, so every
//! node can display them and the next leader can continue from them.
//!
//! The records hold up to four things per key: a [stop record](StopRecord), a
//! [tally](crate::hello::tally::Tally), a [baker host's report](crate::hello::BakerReadiness) and a
//! *finding*, which is proof of another signer.
//!
//! **Invariant:** nothing here authorizes a signature. The only changes to the replicated state are
//! to disable a key and to close a level, which require a valid signature that this cluster can't
//! have produced (see `rule`). That signature comes from the mempool or from a competing cluster's
//! announcement.

mod activity;
mod blocks;
mod counting;
mod inactive;
mod metrics;
mod miss_log;
mod misses;
mod participation;
mod poll;
mod rule;
mod stall;
mod stopping;
mod watching;

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use rules::NodeId;
use rules::change::{StopRecord, StopRecords};
use rules::command::OperatorCommand;
use rules::state::{EnrolledKey, State};
use status::OtherSignerProof;
use tezos::PublicKeyHash;
use tokio::sync::Notify;

use crate::hello::ChainMonitorRecords;
pub use watching::Mempool;
pub(crate) use watching::OctezMempool;

/// A shared handle to the chain monitor's state.
#[derive(Clone, Debug, Default)]
pub struct ChainMonitor {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    records: Mutex<ChainMonitorRecords>,
    new_finding: Notify,
    /// Why this node can't detect other signers, if it is the leader.
    unmonitored_reason: Mutex<Option<String>>,
    missed_attestations: metrics::MissCounter,
    missed_blocks: metrics::MissCounter,
}

impl ChainMonitor {
    /// Returns a copy of the records.
    pub(crate) fn records(&self) -> ChainMonitorRecords {
        self.shared.records.lock().clone()
    }

    /// Returns the nodes that have shut down because the cluster's history contradicts their own.
    pub(crate) fn contradicting_nodes(&self) -> BTreeSet<NodeId> {
        self.shared.records.lock().contradicting_nodes.clone()
    }

    /// Returns the stop records of these keys.
    pub(crate) fn stop_records(&self, keys: &[PublicKeyHash]) -> StopRecords {
        let records = self.shared.records.lock();
        keys.iter()
            .filter_map(|key| Some((*key, records.stops.get(key)?.clone())))
            .collect()
    }

    /// Updates a key's stop record for an operator's command that has been applied.
    pub(crate) fn note_command(
        &self,
        before: &EnrolledKey,
        command: &OperatorCommand,
        is_from_keys_file: bool,
    ) {
        let key = before.public_key.hash();
        let stops = &mut self.shared.records.lock().stops;
        let mut record = stops.remove(&key).unwrap_or_default();
        record.note_command(before, command, is_from_keys_file);
        if record != StopRecord::default() {
            stops.insert(key, record);
        }
    }

    /// Records a baker host's report on whether its baker can use an enrolled key.
    pub(crate) fn note_readiness(&self, key: PublicKeyHash, is_ready: bool) {
        let mut records = self.shared.records.lock();
        let report = records.readiness.entry(key).or_default();
        if report.is_ready != is_ready {
            report.version = report.version.saturating_add(1);
            report.is_ready = is_ready;
        }
    }

    /// Waits until this node has found another signer.
    pub(crate) async fn wait_for_finding(&self) {
        self.shared.new_finding.notified().await;
    }

    fn add_finding(&self, key: PublicKeyHash, mut proof: OtherSignerProof) {
        if let Some(record) = self.shared.records.lock().stops.get(&key) {
            proof.generation = record.new_alarm_generation(proof.generation);
        }

        self.merge(ChainMonitorRecords {
            findings: [(key, proof)].into(),
            ..ChainMonitorRecords::default()
        });
        self.shared.new_finding.notify_one();
    }

    /// Adopts any newer records.
    pub(crate) fn merge(&self, other: ChainMonitorRecords) {
        let mut own = self.shared.records.lock();
        own.contradicting_nodes.extend(other.contradicting_nodes);

        for (key, record) in other.stops {
            own.stops.entry(key).or_default().merge(record);
        }

        for (key, proof) in other.findings {
            let record = own.stops.entry(key).or_default();
            record.note_other_signer(proof.generation, proof.chain, proof.sighting());

            let known = own.findings.get(&key);
            if known.is_none_or(|known| known.generation < proof.generation) {
                own.findings.insert(key, proof);
            }
        }

        for (key, report) in other.readiness {
            let known = own.readiness.entry(key).or_default();
            *known = report.max(*known);
        }

        for (key, tally) in other.tallies {
            let known = own.tallies.get(&key);
            if known.is_none_or(|known| known.version < tally.version) {
                own.tallies.insert(key, tally);
            }
        }
    }

    /// Clears the alarms of keys that have been enabled again, and drops the findings whose alarm
    /// is over.
    pub(crate) fn expire_findings(&self, state: &State) {
        let ChainMonitorRecords {
            findings, stops, ..
        } = &mut *self.shared.records.lock();
        for (hash, record) in stops.iter_mut() {
            // A node that is behind may not know the key yet.
            if let Some(key) = state.keys.get(hash) {
                record.note_if_enabled(key);
            }
        }
        findings.retain(|hash, _| stops.get(hash).is_some_and(StopRecord::has_alarm));
    }

    /// Returns why this node can't detect other signers, if it is the leader.
    pub(crate) fn unmonitored_reason(&self) -> Option<String> {
        self.shared.unmonitored_reason.lock().clone()
    }
}
