//! Exchanges the chain monitor's records with peers, and persists its proofs of other signers.
//!
//! The chain monitor is called the *witness* in code. Its records are *findings*, which prove that
//! another signer has used a key, and *tallies*, which count each key's signatures and misses.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use rules::NodeId;
use serde::Serialize;
use status::OtherSignerProof;
use tezos::PublicKeyHash;

use super::{Observer, store};
use crate::cluster::View;
use crate::hello::{WitnessRecords, WitnessReport, rotating_batch};
use crate::log_limiter::LogLimiter;

/// Stores the proofs of other signers, so that a restart doesn't resolve their alert.
pub(super) const FILE: &str = "other-signers.json";

impl Observer {
    /// Returns a node's chain monitor report. This node's own comes without its records.
    fn report_of(&self, view: &View, id: NodeId) -> Option<WitnessReport> {
        if view.own_id != Some(id) {
            return view.peers.get(&id)?.trusted_extensions()?.witness.clone();
        }

        let unmonitored_reason = match self.config.octez_node {
            Some(_) => self.witness.unmonitored_reason(),
            None => Some("the leader has no `octez_node` in node.toml".to_owned()),
        };
        Some(WitnessReport {
            records: WitnessRecords::default(),
            blind: unmonitored_reason,
            has_heartbeat: self.config.heartbeat_url.is_some(),
        })
    }

    /// Returns why the leader can't detect other signers.
    pub(super) fn unmonitored_reason(&self, view: &View) -> Option<String> {
        let leader = view.leader?;
        match self.report_of(view, leader) {
            Some(report) => report.blind,
            None => Some("the leader runs an earlier version".to_owned()),
        }
    }

    /// Merges the peers' records into ours and publishes the next batch. `stored` holds the
    /// findings that we last loaded or saved, so a failed save is retried in the next round.
    pub(super) fn exchange_witness_records(
        &self,
        view: &View,
        stored: &mut BTreeMap<PublicKeyHash, OtherSignerProof>,
        round: usize,
        failure_log: &LogLimiter,
    ) {
        let Some((replica, own_id)) = self.cluster.replica().zip(view.own_id) else {
            return;
        };

        // Merging the file like a peer's report restores its proofs after a restart, and drops
        // those whose key an operator has since changed.
        let on_disk = WitnessRecords {
            findings: stored.clone(),
            ..WitnessRecords::default()
        };
        let reports = view.peers.keys().filter_map(|id| self.report_of(view, *id));
        for records in reports.map(|report| report.records).chain([on_disk]) {
            self.witness.merge(records, &replica.state());
        }

        let WitnessRecords { findings, tallies } = self.witness.records();
        let records = WitnessRecords {
            findings: rotating_batch(findings.iter(), round)
                .map(|(key, proof)| (*key, proof.clone()))
                .collect(),
            tallies: rotating_batch(tallies.iter(), round)
                .map(|(key, tally)| (*key, tally.clone()))
                .collect(),
        };
        let report = WitnessReport {
            records,
            ..self.report_of(view, own_id).unwrap_or_default()
        };
        self.cluster
            .update_hello_extensions(|extensions| extensions.witness = Some(report));

        let path = self.config.data_dir.join(FILE);
        if let Err(error) = save_if_changed(&path, findings, stored)
            && failure_log.try_acquire()
        {
            tracing::warn!(%error, "cannot save the evidence of other signers");
        }
    }
}

fn save_if_changed<T: PartialEq + Serialize>(
    path: &Path,
    current: T,
    stored: &mut T,
) -> io::Result<()> {
    if current == *stored {
        return Ok(());
    }

    store(path, &current)?;
    *stored = current;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_save_is_retried() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().join("missing");
        let path = data_dir.join(FILE);
        let mut stored = 0_u32;
        save_if_changed(&path, 1, &mut stored).unwrap_err();

        std::fs::create_dir_all(&data_dir).unwrap();
        save_if_changed(&path, 1, &mut stored).unwrap();
        assert_eq!(crate::facts::load::<u32>(&path), Some(1));
    }
}
