//! Exchanges the chain monitor's records with peers.

use std::collections::BTreeMap;
use std::io;

use raft_store::runtime::lock_blocking;
use rules::NodeId;
use rules::change::StopRecords;
use rules::command::OperatorCommand;
use rules::state::EnrolledKey;
use tezos::PublicKeyHash;

use super::Observer;
use crate::cluster::{StateCheck, View};
use crate::exit::{Cause, ExitError};
use crate::hello::{ChainMonitorRecords, ChainMonitorReport, rotating_batch};

impl Observer {
    /// Returns a node's chain monitor report. This node's own comes without its records.
    fn report_of(&self, view: &View, id: NodeId) -> Option<ChainMonitorReport> {
        if view.own_id != Some(id) {
            return view
                .peers
                .get(&id)?
                .trusted_extensions()?
                .chain_monitor
                .clone();
        }

        let unmonitored_reason = match self.config.octez_node {
            Some(_) => self.chain_monitor.unmonitored_reason(),
            None => Some("the leader has no `octez_node` in node.toml".to_owned()),
        };
        Some(ChainMonitorReport {
            records: ChainMonitorRecords::default(),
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

    /// Merges the peers' records into ours and publishes the next batch.
    pub(super) fn exchange_monitor_records(&self, view: &View, round: usize) {
        let Some((replica, own_id)) = self.cluster.replica().zip(view.own_id) else {
            return;
        };

        for report in view.peers.keys().filter_map(|id| self.report_of(view, *id)) {
            self.chain_monitor.merge(report.records);
        }
        self.chain_monitor.expire_findings(&replica.state());

        let all = self.chain_monitor.records();
        let report = ChainMonitorReport {
            records: ChainMonitorRecords {
                findings: batch(&all.findings, round),
                tallies: batch(&all.tallies, round),
                stops: batch(&all.stops, round),
                readiness: batch(&all.readiness, round),
                contradicting_nodes: all.contradicting_nodes,
            },
            ..self.report_of(view, own_id).unwrap_or_default()
        };
        self.cluster
            .update_hello_extensions(|extensions| extensions.chain_monitor = Some(report));
    }

    /// Returns what the reachable nodes know about why these keys were disabled.
    ///
    /// Status messages take a second or more to spread a record, and a script's next command can
    /// reach another node sooner than that, so this asks the peers directly.
    pub(crate) async fn gather_stop_records(&self, keys: &[PublicKeyHash]) -> StopRecords {
        for stops in self.cluster.stop_records_of_peers(keys).await {
            self.chain_monitor.merge(ChainMonitorRecords {
                stops,
                ..ChainMonitorRecords::default()
            });
        }
        self.chain_monitor.stop_records(keys)
    }

    /// Updates a key's stop record for an operator's command that has been applied.
    pub(crate) async fn note_command(
        &self,
        before: &EnrolledKey,
        command: &OperatorCommand,
        is_from_keys_file: bool,
    ) {
        // The result depends on the earlier reason. A review gathers that, but a stop has none.
        if before.is_stopped() && !command.needs_review() {
            self.gather_stop_records(&command.affected_keys()).await;
        }
        self.chain_monitor
            .note_command(before, command, is_from_keys_file);

        // The command has taken effect either way. A failed save is logged when it's retried.
        self.save_records().ok();
    }

    /// Tells the peers if this node is exiting because their history contradicts its own. They
    /// can't notice what they have forgotten, and would otherwise see only an unreachable node.
    pub(crate) async fn report_if_history_lost(&self, error: &ExitError) {
        let view = self.cluster.view().borrow().clone();
        // If the peers have reused a term, only their state shows the contradiction.
        let has_diverged = matches!(view.state_check, StateCheck::Diverged { .. });
        if error.cause != Cause::HistoryLost && !has_diverged {
            return;
        }

        self.chain_monitor.merge(ChainMonitorRecords {
            contradicting_nodes: view.own_id.into_iter().collect(),
            ..ChainMonitorRecords::default()
        });
        self.exchange_monitor_records(&view, 0);
        self.cluster.send_final_hellos().await;
    }

    /// Writes any changes to the records to disk, except for the tallies.
    pub(crate) fn save_records(&self) -> io::Result<()> {
        let Some(cluster) = self.cluster.view().borrow().cluster_id else {
            return Ok(());
        };

        // Read the records under the lock, so that an older copy can't overwrite a newer one.
        let mut files = lock_blocking(&self.record_files);
        files.save(cluster, self.chain_monitor.records())
    }
}

fn batch<T: Clone>(
    records: &BTreeMap<PublicKeyHash, T>,
    round: usize,
) -> BTreeMap<PublicKeyHash, T> {
    rotating_batch(records.iter(), round)
        .map(|(key, record)| (*key, record.clone()))
        .collect()
}
