//! The records that the nodes share outside the Raft log.
//!
//! There are up to three per key: a [stop record](StopRecord), proof of another signer, and an
//! *assignment*, which names the key's baker and says whether its host is ready. A further one lists the
//! nodes whose history contradicts the cluster's. The chain monitor's [tallies](Tallies) travel with them.
//!
//! Any node can add a record. `RecordExchange` spreads it through status messages, and saves
//! everything but the tallies in side files.
//!
//! A stop record stays out of the log because it must outlive a cluster's loss of history. A baker host's
//! report does so because it is unauthenticated, and losing it only brings a warning back. The baker in
//! the same record can be set only through the admin socket.

mod exchange;
mod files;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use rules::NodeId;
use rules::change::{StopRecord, StopRecords};
use rules::command::OperatorCommand;
use rules::state::{EnrolledKey, State};
use status::OtherSignerProof;
use tezos::PublicKeyHash;
use tokio::sync::Notify;

pub(crate) use self::exchange::RecordExchange;
use crate::hello::SharedRecords;
use crate::hello::tallies::Tallies;

/// This node's copy of the records. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Records {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    records: Mutex<SharedRecords>,
    tallies: Mutex<Tallies>,
    new_proof: Notify,
}

impl Records {
    /// Returns a copy of the records.
    pub(crate) fn all(&self) -> SharedRecords {
        self.shared.records.lock().clone()
    }

    /// Returns the nodes that have shut down because the cluster's history contradicts their own.
    pub(crate) fn contradicting_nodes(&self) -> BTreeSet<NodeId> {
        self.shared.records.lock().contradicting_nodes.clone()
    }

    /// Returns the stop records of these keys.
    fn stop_records(&self, keys: &[PublicKeyHash]) -> StopRecords {
        let records = self.shared.records.lock();
        keys.iter()
            .filter_map(|key| Some((*key, records.stops.get(key)?.clone())))
            .collect()
    }

    /// Updates a key's stop record for an operator's command that has been applied.
    fn note_command(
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
        let report = records.assignments.entry(key).or_default();
        if report.is_ready != is_ready {
            report.version = report.version.saturating_add(1);
            report.is_ready = is_ready;
        }
    }

    /// Records which baker a key is meant for.
    pub(crate) fn note_baker(&self, key: PublicKeyHash, baker: PublicKeyHash) {
        let mut records = self.shared.records.lock();
        let record = records.assignments.entry(key).or_default();
        record.version = record.version.saturating_add(1);
        record.baker = Some(baker);
    }

    /// Waits until this node has found another signer.
    async fn wait_for_proof(&self) {
        self.shared.new_proof.notified().await;
    }

    /// Records proof of another signer, which raises an alarm.
    pub(crate) fn add_proof(&self, key: PublicKeyHash, mut proof: OtherSignerProof) {
        if let Some(record) = self.shared.records.lock().stops.get(&key) {
            proof.generation = record.new_alarm_generation(proof.generation);
        }

        self.merge(SharedRecords {
            proofs: [(key, proof)].into(),
            ..SharedRecords::default()
        });
        self.shared.new_proof.notify_one();
    }

    pub(crate) fn proofs(&self) -> BTreeMap<PublicKeyHash, OtherSignerProof> {
        self.shared.records.lock().proofs.clone()
    }

    /// Returns the baker that a command has named for each key.
    pub(crate) fn named_bakers(&self) -> BTreeMap<PublicKeyHash, PublicKeyHash> {
        let records = self.shared.records.lock();
        let assignments = records.assignments.iter();
        assignments
            .filter_map(|(key, assignment)| Some((*key, assignment.baker?)))
            .collect()
    }

    /// Returns a copy of the tallies.
    pub(crate) fn tallies(&self) -> Tallies {
        self.shared.tallies.lock().clone()
    }

    /// Stores the leader's changes to such a copy.
    pub(crate) fn revise_tallies(&self, edited: Tallies) {
        self.shared.tallies.lock().revise(edited);
    }

    /// Adopts any newer records.
    fn merge(&self, other: SharedRecords) {
        let mut own = self.shared.records.lock();
        own.contradicting_nodes.extend(other.contradicting_nodes);

        for (key, record) in other.stops {
            own.stops.entry(key).or_default().merge(record);
        }

        for (key, proof) in other.proofs {
            let record = own.stops.entry(key).or_default();
            record.note_other_signer(proof.generation, proof.chain, proof.sighting());

            let known = own.proofs.get(&key);
            if known.is_none_or(|known| known.generation < proof.generation) {
                own.proofs.insert(key, proof);
            }
        }

        for (key, report) in other.assignments {
            own.assignments.entry(key).or_default().merge(report);
        }
    }

    /// Clears the alarms of keys that have been enabled again, and drops the proofs whose alarm
    /// is over.
    pub(crate) fn expire_proofs(&self, state: &State) {
        let SharedRecords { proofs, stops, .. } = &mut *self.shared.records.lock();
        for (hash, record) in stops.iter_mut() {
            // A node that is behind may not know the key yet.
            if let Some(key) = state.keys.get(hash) {
                record.note_if_enabled(key);
            }
        }
        proofs.retain(|hash, _| stops.get(hash).is_some_and(StopRecord::has_alarm));
    }
}
