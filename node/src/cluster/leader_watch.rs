//! Notices within milliseconds that the process of the leader has ended, and starts an election.
//!
//! Each follower keeps a request open at the leader, which never responds. When a process ends, for
//! any reason, the kernel closes its connections and refuses new ones. A node that hangs or loses
//! power does neither: then Raft's timeouts decide.
//!
//! **Invariant:** this only starts an election earlier, with a pre-vote. So one node that is wrong
//! about the leader deposes nobody.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use tokio::time::{Instant, sleep, timeout};

use super::capabilities::rank;
use super::member::RaftNode;
use super::{Cluster, Inner, View, peer_timeout};
use crate::peers::transport::RequestKind;

/// How long the request stays open before it is sent again.
const OPEN_MAX: Duration = Duration::from_secs(60);

/// How often the port of the leader is checked after that. The kernel may close it a moment after the
/// connections.
const PORT_CHECKS: usize = 10;
const PORT_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Runs until it is aborted.
pub(super) async fn run(cluster: Cluster, raft_node: Arc<RaftNode>) {
    let inner = &cluster.0;
    let mut view = cluster.view();
    loop {
        let follows = |view: &View| view.leader.is_some() && !view.is_leader;
        let following = view.wait_for(follows).await;
        let Ok((Some(leader), term)) = following.map(|view| (view.leader, view.term)) else {
            return;
        };
        let has_ended = tokio::select! {
            has_ended = inner.has_ended(leader) => has_ended,
            _ = view.wait_for(|view| view.leader != Some(leader)) => continue,
        };
        if has_ended {
            inner.elect_next(&raft_node, leader).await;
            // If that failed, Raft's timeouts decide.
            let is_over = |view: &View| view.leader != Some(leader) || view.term != term;
            drop(view.wait_for(is_over).await);
        } else {
            sleep(inner.times.heartbeat).await;
        }
    }
}

impl Inner {
    /// Waits until the leader's process has ended. Returns false if that is not certain.
    async fn has_ended(&self, leader: u64) -> bool {
        let Some(member) = self.view.borrow().members.get(&leader).cloned() else {
            return false;
        };
        let (clients, since) = (&self.clients, Instant::now());
        let watched = clients
            .call_trusted(leader, &member, RequestKind::Watch, Vec::new(), OPEN_MAX)
            .await;
        if watched.is_ok() || since.elapsed() >= OPEN_MAX {
            return false;
        }
        for _ in 0..PORT_CHECKS {
            let refused = clients.is_refused(leader, &member);
            match timeout(self.times.rpc_timeout, refused).await {
                Ok(false) => sleep(PORT_CHECK_INTERVAL).await,
                refused => return refused.is_ok(),
            }
        }
        false
    }

    /// Gives up the lease of a leader that has ended, and tries to replace it.
    async fn elect_next(&self, raft_node: &RaftNode, leader: u64) {
        let raft = &raft_node.raft;
        let metrics = raft.metrics().borrow_watched().clone();
        if metrics.current_leader != Some(leader) {
            return;
        }
        tracing::warn!(leader, "the process of the leader has ended");
        let give_up_lease = TransferLeaderRequest::new(metrics.vote, leader, None);
        raft.handle_transfer_leader(give_up_lease).await.ok();
        let capabilities = self.own_capabilities();
        if !capabilities.may_lead() || !self.may_win(raft_node) {
            return;
        }
        let mut others = self.view.borrow().alive(peer_timeout(&self.times));
        others.remove(&leader);
        let own = rank(raft_node.binding.me, &capabilities.criteria());
        let others = others.iter();
        let earlier = others.filter(|(id, other)| rank(**id, &other.criteria()) < own);
        // The others may notice a moment later, and grant no pre-vote before that. Then one after the
        // other, so that the votes are not split. A heartbeat is longer than two round trips and an
        // fsync.
        sleep(PORT_CHECK_INTERVAL).await;
        let turn = self.times.heartbeat.mul_f32(0.5);
        for _ in earlier {
            sleep(turn).await;
        }
        let started = Instant::now();
        let mut view = self.view.subscribe();
        let is_over =
            |view: &View| view.leader != Some(leader) || view.term != metrics.current_term;
        while started.elapsed() < self.times.election_max && !is_over(&view.borrow()) {
            raft.trigger().elect(true).await.ok();
            drop(timeout(turn.mul_f32(1.5), view.wait_for(is_over)).await);
        }
    }
}
