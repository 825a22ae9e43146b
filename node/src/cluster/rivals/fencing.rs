//! Carries out a fencing order: shuts this node down permanently, because another cluster has taken
//! over its keys through recovery.
//!
//! The node marks its data directory as removed, stops Raft, and reads its entire log for the
//! highest levels that it might have signed. For a few seconds, it announces the order and that
//! report, and then it exits with code 66. The new cluster closes the reported levels.
//!
//! A node that was removed before it received the log has no enrolled key with which to verify the
//! order. It keeps running, but for the same reason it can't sign.
//!
//! **Invariant:** a node stops Raft before it reads what it may have signed, so its report is
//! final. A quorum authorized each signature, so the reports of any quorum cover them all.

use std::sync::Arc;

use futures_util::future::join_all;
use raft_store::identity::ClusterState;
use rules::lost_cluster::FencingSignatures;
use rules::member::Fingerprint;
use rules::mutant::{self, Mutant};
use tokio::time::{sleep, timeout};

use super::Rivals;
use crate::cluster::Cluster;
use crate::cluster::raft::node::RaftNode;
use crate::exit::{Cause, Exit, ExitError};
use crate::hello::announcement::{Announcement, Claim, DISCOVERY_TIME};

impl Cluster {
    /// Returns whether this node can never sign again, although its process still runs.
    pub fn has_retired(&self) -> bool {
        let identity = self.0.context.data_dir.identity();
        self.0.rivals.is_fenced()
            || matches!(
                identity.cluster(),
                ClusterState::Removed | ClusterState::Outdated
            )
    }
}

impl Rivals {
    /// Returns whether this node has accepted a fencing order, and must reject its peers' requests.
    pub(in crate::cluster) fn is_fenced(&self) -> bool {
        if mutant::active(Mutant::ReportsBeforeStop) {
            return false;
        }
        self.fencing_order.get().is_some()
    }

    /// Starts shutting down in response to a verified order. Later orders have no effect.
    pub(super) fn begin_fencing(self: &Arc<Self>, order: FencingSignatures) {
        let Some(raft_node) = self.context.raft_node.get() else {
            return;
        };
        let Ok(()) = self.fencing_order.set(order.clone()) else {
            return;
        };

        // Use a separate task, so that the shutdown continues even if the sender disconnects.
        self.context.tasks.spawn(
            "fencing",
            Arc::clone(self).fence(Arc::clone(raft_node), order),
        );
    }

    async fn fence(self: Arc<Self>, raft_node: Arc<RaftNode>, order: FencingSignatures) {
        tracing::error!(
            "received a fencing order from a recovered cluster; shutting down permanently"
        );
        self.context.retire(ClusterState::Removed);
        self.stop_raft(&raft_node).await;

        let report = self.final_report(&raft_node, order);
        let probes = join_all(
            report
                .members
                .values()
                .filter(|member| member.address != self.context.address)
                .map(|member| Arc::clone(&self).probe_repeatedly(member.address.clone())),
        );
        self.final_announcement.send_replace(Some(report));

        // Stay up long enough to pass the order on to our peers, and for the new cluster to collect
        // the reports. The sleep covers a node that has no peers to probe.
        drop(tokio::join!(
            timeout(DISCOVERY_TIME, probes),
            sleep(DISCOVERY_TIME)
        ));

        let message = "another cluster has recovered this cluster's keys and is signing with them; leave \
             this node stopped, and run `quorate erase` to delete its keys";
        self.context
            .stop(ExitError::new(Exit::Identity, message).with_cause(Cause::Removed));
    }

    /// Lets an append in progress finish and blocks later ones, so that this node can't acknowledge
    /// an entry that its report misses.
    async fn stop_raft(&self, raft_node: &RaftNode) {
        if mutant::active(Mutant::ReportsBeforeStop) {
            return;
        }

        self.leader_monitor.block_appends().await;
        raft_node.raft.shutdown().await.ok();
    }

    /// Returns an announcement with the order and the highest levels in this node's log.
    fn final_report(&self, raft_node: &RaftNode, order: FencingSignatures) -> Announcement {
        let mut report = Announcement {
            orders: [(raft_node.binding.cluster_id, order)].into(),
            ..self.basic_announcement()
        };

        // Claim to be fenced only if that was persisted. Otherwise, for example with a full disk,
        // this node could start again, so the new cluster must keep sending the order.
        if let Ok((state, _)) = raft_node.reader.state_including_uncommitted(&raft_node.log)
            && self.context.data_dir.cluster() == ClusterState::Removed
        {
            report
                .fenced_nodes
                .insert(self.context.data_dir.fingerprint());
            if mutant::active(Mutant::HandoverEmpty) {
                return report;
            }
            report.claims = Claim::all(&state);
            self.history.lock().attach_signatures(&mut report.claims);
        }

        if mutant::active(Mutant::OrderNotPassedOn) {
            report.orders.clear();
        }
        report
    }

    /// Merges a fenced peer's report into ours, because the new cluster may not reach that peer.
    pub(super) async fn on_announcement_when_fenced(
        &self,
        sender: Fingerprint,
        theirs: &Announcement,
    ) {
        let ours = self.own_announcement().await;
        let is_member = ours
            .members
            .values()
            .any(|member| member.fingerprint == sender);
        if !is_member || !ours.is_fenced() || !theirs.is_fenced() {
            return;
        }

        self.final_announcement.send_modify(|report| {
            if let Some(report) = report {
                report.merge_fenced_report(theirs);
            }
        });
    }
}
