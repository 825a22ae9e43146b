//! Exchanges the chain monitor's records with peers.

use std::collections::BTreeMap;
use std::io;

use raft_store::runtime::lock_blocking;
use rules::NodeId;
use rules::change::StopRecords;
use tezos::PublicKeyHash;

use super::Observer;
use crate::cluster::View;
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

    /// Writes any changes to the findings and [stop records](rules::change::StopRecord) to disk.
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
