//! Finds the nodes that answer, but do not store and apply entries in time.
//!
//! Each node times its own writes, and says in its hellos if they hang. And each node gets a goal from every other:
//! the last entry of the leader. If its hellos do not show in time that it has stored and applied that entry,
//! it is behind, whatever the reason. So that both work without a baker, an idle leader adds empty entries.
//!
//! **Invariant:** this decides which node leads and what operators see, never what is signed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raft_store::database::Log;
use raft_store::hello::{Boot, Hello};
use rules::mutant::{self, Mutant};
use tokio::time::{Instant, timeout};

use super::member::RaftNode;
use super::{Context, View};
use crate::config::Times;
use status::Stuck;

/// The goals of all nodes.
#[derive(Debug, Default)]
pub(super) struct ProgressTracker {
    /// The entry that this node must apply next, and since when.
    applying: Option<(Option<u64>, Instant)>,
    /// By node and boot, so that a restart gets new time. This node has no boot here.
    targets: BTreeMap<u64, (Option<Boot>, Target)>,
    /// Since when there has been no leader.
    paused_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Target {
    index: Option<u64>,
    since: Instant,
    is_behind: bool,
}

/// What a node has stored and applied, and when it said so.
type Position = (Option<Boot>, Option<u64>, Instant);

impl ProgressTracker {
    /// Adds to a view which nodes are stuck.
    pub(super) fn update(&mut self, view: &mut View, log: &Log, times: &Times) {
        let stored = log.durable().last.map(|id| id.index);
        self.update_with(view, stored, log.delay(), times);
    }

    /// This node has its log on disk up to `stored`, and its oldest write has the age `writing`.
    fn update_with(
        &mut self,
        view: &mut View,
        stored: Option<u64>,
        writing: Duration,
        times: &Times,
    ) {
        let now = Instant::now();
        self.applying.take_if(|(index, _)| view.applied >= *index);
        let (_, since) = self.applying.get_or_insert((view.committed, now));
        view.apply_delay = since.elapsed();
        view.delay = writing.max(view.apply_delay);
        if view.delay > times.stall() {
            adopt_reported_leader(view);
        }
        let limit = times.stuck();
        let quorum_fsync = view.latencies(times).quorum_fsync();
        view.quorum_fsync = if quorum_fsync > limit {
            Duration::ZERO
        } else {
            quorum_fsync
        };

        let mut positions = BTreeMap::from_iter(
            view.me
                .map(|me| (me, (None, stored.min(view.applied), now))),
        );
        let mut stuck = BTreeMap::from_iter(
            view.me
                .filter(|_| view.delay > limit)
                .map(|me| (me, Stuck::Disk)),
        );
        // Not only what is committed, because a cluster that commits nothing would reach every goal.
        let mut newest = view.committed.max(stored.filter(|_| view.is_leader));
        for (id, peer) in view
            .peers
            .iter()
            .filter(|(_, peer)| peer.liveness(times).is_responsive() && !peer.has_ended())
        {
            if let Some((hello, at)) = peer.trusted_hello().zip(peer.hello_at) {
                let stored = hello.durable.map(|id| id.index);
                positions.insert(*id, (Some(hello.boot), stored.min(hello.applied), at));
                newest = newest.max(hello.committed.map(|id| id.index));
                newest = newest.max(stored.filter(|_| view.leader == Some(*id)));
                stuck.extend(peer.extensions.stuck.then_some((*id, Stuck::Disk)));
            }
        }
        // A node gets missing entries only from a leader.
        if view.followed_leader(times).is_none() || mutant::active(Mutant::BehindCounted) {
            self.pause(view.committed, limit);
        } else {
            self.resume();
            let limit = view.plus_round_trips(limit.saturating_add(view.quorum_fsync), 1);
            for id in self.behind(&positions, newest, limit) {
                stuck.entry(id).or_insert(Stuck::Behind);
            }
        }
        if !mutant::active(Mutant::HellosCounted) {
            view.stuck = stuck;
        }
    }

    /// Stops the clock during an election. Starting over each time would let frequent transfers hide a node that is
    /// behind, but nobody is to blame for missing an entry that wasn't committed, or for a long outage.
    fn pause(&mut self, committed: Option<u64>, limit: Duration) {
        let paused_at = *self.paused_at.get_or_insert_with(Instant::now);
        self.targets
            .retain(|_, (_, goal)| goal.index <= committed && paused_at.elapsed() < limit);
    }

    fn resume(&mut self) {
        let Some(paused_at) = self.paused_at.take() else {
            return;
        };
        for (_, goal) in self.targets.values_mut() {
            goal.since = goal
                .since
                .checked_add(paused_at.elapsed())
                .unwrap_or(goal.since);
        }
    }

    /// Returns the nodes that have missed their goal, and have reached none in time since. A node that has reached
    /// its goal gets `newest` as the next one.
    fn behind(
        &mut self,
        positions: &BTreeMap<u64, Position>,
        newest: Option<u64>,
        limit: Duration,
    ) -> Vec<u64> {
        self.targets
            .retain(|id, (boot, _)| positions.get(id).is_some_and(|now| now.0 == *boot));
        let next = |is_behind| Target {
            index: newest,
            since: Instant::now(),
            is_behind,
        };
        for (id, (boot, index, at)) in positions {
            let (_, goal) = self
                .targets
                .entry(*id)
                .or_insert_with(|| (*boot, next(false)));
            let is_late = at.saturating_duration_since(goal.since) > limit;
            // The next leader may have a shorter log.
            match *index >= goal.index.min(newest) {
                true => *goal = next(goal.is_behind && is_late),
                false => goal.is_behind |= is_late,
            }
        }
        let behind = self.targets.iter().filter(|(_, (_, goal))| goal.is_behind);
        behind.map(|(id, _)| *id).collect()
    }
}

/// Takes a newer leader from the hellos. Raft tells of it only after this node has stored its vote.
fn adopt_reported_leader(view: &mut View) {
    let hellos = view.peers.values().filter_map(|peer| peer.trusted_hello());
    let votes = hellos.filter_map(|hello: &Hello| hello.vote.filter(|vote| vote.committed));
    let newest = votes
        .map(|vote| vote.leader_id)
        .max_by_key(|leader| leader.term);
    let is_news = |term| term > view.term || (term == view.term && view.leader.is_none());
    if let Some(leader) = newest.filter(|it| is_news(it.term) && Some(it.voted_for) != view.me) {
        (view.leader, view.is_leader) = (Some(leader.voted_for), false);
    }
}

/// Gives the nodes of an idle cluster something to store. Runs until it is aborted.
pub(super) async fn append_idle_noops(context: Arc<Context>, raft_node: Arc<RaftNode>) {
    // Together with the limit of a goal, less than the five seconds that the manual promises.
    let idle_max = context.times.election_max.saturating_mul(3);
    let mut view = context.view.subscribe();
    loop {
        let last = view.borrow().last_log;
        // On slow disks, an empty entry between two levels would delay the next request.
        let pause = idle_max.saturating_add(view.borrow().quorum_fsync.saturating_mul(3));
        let grown = view.wait_for(|view| view.last_log != last);
        let is_idle = timeout(pause, grown).await.is_err();
        if is_idle && view.borrow().is_leader && !mutant::active(Mutant::NoEmptyEntry) {
            timeout(idle_max, raft_node.raft.write_blank()).await.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::cluster::view::tests::peer;
    use crate::peers::candidate_filter::tests::id;

    /// Returns who is stuck for node 1 after three seconds, if it leads and has stored entry 9. Each node has stored and
    /// applied up to the given entries.
    async fn stuck(applied: u64, follower: (u64, u64)) -> Vec<u64> {
        let (mut progress, mut view) = (ProgressTracker::default(), View::default());
        for _ in 0..4 {
            let mut peer = peer(&[]);
            let hello = peer.hello.as_mut().unwrap();
            (hello.durable, hello.applied) = (id(1, follower.0), Some(follower.1));
            view = View {
                me: Some(1),
                leader: Some(1),
                is_leader: true,
                voters: [1, 2, 3].into(),
                peers: [(2, peer)].into(),
                quorum_ack_at: Some(Instant::now()),
                committed: Some(applied),
                applied: Some(applied),
                ..View::default()
            };
            progress.update_with(&mut view, Some(9), Duration::ZERO, &Times::default());
            advance(Duration::from_secs(1)).await;
        }
        view.stuck.into_keys().collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_must_store_and_apply_the_leaders_entries_r18() {
        assert_eq!(stuck(9, (9, 9)).await, [0; 0]);
        assert_eq!(stuck(9, (8, 9)).await, [2], "its disk hangs");
        assert_eq!(stuck(9, (9, 8)).await, [2], "its audit file hangs");
        assert_eq!(stuck(8, (8, 8)).await, [1, 2], "only heartbeats arrive");
    }
}
