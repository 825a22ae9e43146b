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

use super::{MEETING_TIME, Rivals};
use crate::cluster::Cluster;
use crate::cluster::member::RaftNode;
use crate::exit::{Exit, ExitError};
use crate::hello::card::{Card, Claim};

impl Cluster {
    /// Returns whether this node can never sign again, although its process still runs.
    pub fn has_retired(&self) -> bool {
        let identity = self.0.context.data_dir.identity();
        self.0.rivals.is_stopping()
            || matches!(
                identity.cluster(),
                ClusterState::Removed | ClusterState::Outdated
            )
    }
}

impl Rivals {
    /// Returns whether this node has an order to stop. It then refuses all requests of its peers.
    pub(in crate::cluster) fn is_stopping(&self) -> bool {
        self.order.get().is_some() && !mutant::active(Mutant::ReportsBeforeStop)
    }

    pub(super) fn begin_to_stop(self: &Arc<Self>, order: Orders) {
        if let Some(raft_node) = self.context.raft_node.get()
            && self.order.set(order.clone()).is_ok()
        {
            // In a task, because the sender of the order may hang up.
            self.context
                .spawn(Arc::clone(self).obey(Arc::clone(raft_node), order));
        }
    }

    async fn obey(self: Arc<Self>, raft_node: Arc<RaftNode>, order: Orders) {
        tracing::error!("another cluster has recovered the keys of this one, so this node stops");
        self.context.retire(ClusterState::Removed);
        if self.is_stopping() {
            self.leader_monitor.block_appends().await;
            raft_node.raft.shutdown().await.ok();
        }
        let mut card = Card {
            orders: [(raft_node.binding.cluster_id, order)].into(),
            ..self.bare_card()
        };
        // On a full disk, for example, it may start again. It then gets the order again.
        if let Ok((state, _)) = raft_node.reader.with_whole_log(&raft_node.log)
            && self.context.data_dir.cluster() == ClusterState::Removed
        {
            card.stopped.insert(self.context.data_dir.fingerprint());
            if !mutant::active(Mutant::HandoverEmpty) {
                card.claims = Claim::all(&state);
                self.memory.lock().add_to(&mut card.claims);
            }
        }
        if mutant::active(Mutant::OrderNotPassedOn) {
            card.orders.clear();
        }
        let members = card
            .members
            .values()
            .filter(|it| it.address != self.context.address);
        let calls = members.map(|member| Arc::clone(&self).keep_calling(member.address.clone()));
        let calls = join_all(calls);
        self.last_card.send_replace(Some(card));
        // Its members get the order, and the new cluster gets their reports.
        drop(tokio::join!(
            timeout(MEETING_TIME, calls),
            sleep(MEETING_TIME)
        ));
        let what = format!(
            "another cluster has recovered the keys of this one, and signs with them; leave this node \
             stopped, or {CREATE_AGAIN}"
        );
        self.context.stop(ExitError::new(Exit::Identity, what));
    }

    /// Adds the report of a member to that of this node. The new cluster may not reach that member.
    pub(super) async fn on_announcement_when_stopped(&self, sender: Fingerprint, card: &Card) {
        let own = self.card().await;
        let is_member = own.members.values().any(|it| it.fingerprint == sender);
        if is_member && !own.stopped.is_empty() && !card.stopped.is_empty() {
            let add = |own: &mut Option<Card>| own.iter_mut().for_each(|own| own.add_stopped(card));
            self.last_card.send_modify(add);
        }
    }
}
