//! Starts an election as soon as the process of the leader has ended.
//!
//! **Invariant:** this only starts an election earlier, with a pre-vote. So one node that is wrong
//! about the leader deposes nobody.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use tokio::time::{Instant, timeout};

use super::capabilities::rank;
use super::member::RaftNode;
use super::{Inner, View, peer_timeout};

/// How long the first candidate waits. The others grant no pre-vote until they have noticed the end too.
const FIRST_WAIT: Duration = Duration::from_millis(2);

/// The shortest time that each candidate waits for the one before it, which may be unable to win.
const TURN_MIN: Duration = Duration::from_millis(15);

/// Runs until it is aborted.
pub(super) async fn run(inner: Arc<Inner>, raft_node: Arc<RaftNode>) {
    let mut view = inner.view.subscribe();
    let has_ended = |view: &View| {
        let leader = view.leader.and_then(|leader| view.peers.get(&leader));
        leader.is_some_and(|leader| leader.has_ended())
    };
    loop {
        let ended = view.wait_for(has_ended).await;
        let Ok((Some(leader), term)) = ended.map(|view| (view.leader, view.term)) else {
            return;
        };
        inner.elect_next(&raft_node, leader, term).await;
        // If that failed, Raft's timeouts decide.
        let is_over = |view: &View| view.leader != Some(leader) || view.term != term;
        drop(view.wait_for(is_over).await);
    }
}

impl Inner {
    /// Gives up the lease of a leader that has ended in this term, and tries to replace it.
    async fn elect_next(&self, raft_node: &RaftNode, leader: u64, term: u64) {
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
        let earlier = u32::try_from(earlier.count()).unwrap_or_default();
        let (mut turn, mut term) = (self.turn(), term);
        let mut view = self.view.subscribe();
        let has_leader = |view: &View| view.leader.is_some_and(|now| now != leader);
        // One after the other, so that the votes are not split.
        let mut wait = FIRST_WAIT.saturating_add(turn.saturating_mul(earlier));
        let started = Instant::now();
        while started.elapsed() < self.times.election_max
            && timeout(wait, view.wait_for(has_leader)).await.is_err()
        {
            let now = view.borrow().term;
            if std::mem::replace(&mut term, now) == now {
                raft.trigger().elect(true).await.ok();
                // Not at the end of a turn, when the next candidate starts.
                wait = turn.mul_f32(0.7);
            } else {
                // An election has begun. It may only be slow, or the votes were split all the same.
                turn = turn.saturating_mul(2);
                wait = turn.saturating_mul(earlier.saturating_add(1));
            }
        }
    }

    /// Returns more than a candidate needs until the others have its vote request: on a slow network or
    /// disk, a fixed time would interrupt each attempt.
    fn turn(&self) -> Duration {
        let view = self.view.borrow();
        let peers = view.peers.values().filter(|peer| !peer.has_ended());
        let round_trip = peers.filter_map(|peer| peer.round_trip).max();
        let needed = round_trip.unwrap_or_default().saturating_mul(2);
        let needed = needed.saturating_add(view.last_fsync);
        needed.min(self.times.heartbeat).max(TURN_MIN)
    }
}
