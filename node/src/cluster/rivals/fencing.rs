//! Stops this node permanently, because another cluster has recovered its keys.
//!
//! **Invariant:** a node first stops, and then reads what it has signed. A majority has stored each signature, so
//! the reports of any majority cover them all.

use std::sync::Arc;

use futures_util::future::join_all;
use raft_store::data_dir::CREATE_AGAIN;
use raft_store::identity::ClusterState;
use rules::lost_cluster::Orders;
use rules::member::Fingerprint;
use rules::mutant::{self, Mutant};
use tokio::time::{sleep, timeout};

use super::{DISCOVERY_TIME, Rivals};
use crate::cluster::Cluster;
use crate::cluster::raft_node::RaftNode;
use crate::exit::{Exit, ExitError};
use crate::hello::announcement::{Card, Claim};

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
    /// Returns whether this node has an order to stop. It then refuses all requests of its peers.
    pub(in crate::cluster) fn is_fenced(&self) -> bool {
        self.fencing_order.get().is_some() && !mutant::active(Mutant::ReportsBeforeStop)
    }

    pub(super) fn begin_fencing(self: &Arc<Self>, fencing_order: Orders) {
        if let Some(raft_node) = self.context.raft_node.get()
            && self.fencing_order.set(fencing_order.clone()).is_ok()
        {
            // In a task, because the sender of the order may hang up.
            self.context
                .spawn(Arc::clone(self).fence(Arc::clone(raft_node), fencing_order));
        }
    }

    async fn fence(self: Arc<Self>, raft_node: Arc<RaftNode>, fencing_order: Orders) {
        tracing::error!("another cluster has recovered the keys of this one, so this node stops");
        self.context.retire(ClusterState::Removed);
        if self.is_fenced() {
            self.leader_monitor.block_appends().await;
            raft_node.raft.shutdown().await.ok();
        }
        let mut card = Card {
            orders: [(raft_node.binding.cluster_id, fencing_order)].into(),
            ..self.basic_announcement()
        };
        // On a full disk, for example, it may start again. It then gets the order again.
        if let Ok((state, _)) = raft_node.reader.with_whole_log(&raft_node.log)
            && self.context.data_dir.cluster() == ClusterState::Removed
        {
            card.stopped.insert(self.context.data_dir.fingerprint());
            if !mutant::active(Mutant::HandoverEmpty) {
                card.claims = Claim::all(&state);
                self.history.lock().attach_signatures(&mut card.claims);
            }
        }
        if mutant::active(Mutant::OrderNotPassedOn) {
            card.orders.clear();
        }
        let members = card
            .members
            .values()
            .filter(|it| it.address != self.context.address);
        let calls =
            members.map(|member| Arc::clone(&self).probe_repeatedly(member.address.clone()));
        let calls = join_all(calls);
        self.final_announcement.send_replace(Some(card));
        // Its members get the order, and the new cluster gets their reports.
        drop(tokio::join!(
            timeout(DISCOVERY_TIME, calls),
            sleep(DISCOVERY_TIME)
        ));
        let what = format!(
            "another cluster has recovered the keys of this one, and signs with them; leave this node \
             stopped, or {CREATE_AGAIN}"
        );
        self.context.stop(ExitError::new(Exit::Identity, what));
    }

    /// Adds the report of a member to that of this node. The new cluster may not reach that member.
    pub(super) async fn on_announcement_when_fenced(&self, sender: Fingerprint, card: &Card) {
        let own = self.own_announcement().await;
        let is_member = own.members.values().any(|it| it.fingerprint == sender);
        if is_member && !own.stopped.is_empty() && !card.stopped.is_empty() {
            let add = |own: &mut Option<Card>| {
                own.iter_mut().for_each(|own| own.merge_fenced_report(card))
            };
            self.final_announcement.send_modify(add);
        }
    }
}
