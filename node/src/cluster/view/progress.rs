//! Detects stuck nodes: those that respond to their peers but don't store and apply entries.
//!
//! There are two checks. Each node times its own writes, and reports in its hellos when they hang.
//! Each node also sets a target for every member, namely the leader's last entry, and considers a
//! member behind if it doesn't reach the target in time. An idle leader appends empty entries so
//! that both checks work without a baker.
//!
//! **Invariant:** this affects which node leads and what operators see, never what is signed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raft_store::database::Log;
use raft_store::hello::Boot;
use rules::NodeId;
use rules::mutant::{self, Mutant};
use status::StuckReason;
use tokio::time::{Instant, timeout};

use crate::cluster::raft::node::RaftNode;
use crate::cluster::{Context, View};
use crate::config::Times;

#[derive(Debug, Default)]
pub(in crate::cluster) struct ProgressTracker {
    applying: Option<PendingApply>,
    targets: BTreeMap<NodeId, Target>,
    /// When the cluster lost its leader.
    paused_at: Option<Instant>,
}

/// The committed entry that this node is waiting to apply.
#[derive(Debug)]
struct PendingApply {
    index: Option<u64>,
    since: Instant,
}

/// The entry that a node must reach next.
#[derive(Clone, Copy, Debug)]
struct Target {
    /// The process that the target was set for, so that a restarted node starts afresh.
    boot: Option<Boot>,
    index: Option<u64>,
    set_at: Instant,
    /// Set when the node misses a target, and cleared only when it reaches one in time.
    is_behind: bool,
}

/// How far a node has advanced through the log.
struct Position {
    /// `None` for this node.
    boot: Option<Boot>,
    /// The last entry that is both stored and applied.
    index: Option<u64>,
    reported_at: Instant,
}

impl ProgressTracker {
    /// Fills in the view's delays and its list of stuck nodes.
    pub(in crate::cluster) fn update(&mut self, view: &mut View, log: &Log, times: &Times) {
        let stored = log.durable().last.map(|id| id.index);
        self.update_with(view, stored, log.pending_write_age(), times);
    }

    /// `stored` is the last index on this node's disk, and `write_delay` is the age of its oldest
    /// unfinished write.
    fn update_with(
        &mut self,
        view: &mut View,
        stored: Option<u64>,
        write_delay: Duration,
        times: &Times,
    ) {
        let now = Instant::now();
        self.applying
            .take_if(|pending| view.applied >= pending.index);
        let pending = self.applying.get_or_insert(PendingApply {
            index: view.committed,
            since: now,
        });
        view.apply_delay = pending.since.elapsed();
        view.oldest_pending_age = write_delay.max(view.apply_delay);
        if view.oldest_pending_age > times.stall_threshold() {
            adopt_reported_leader(view);
        }

        let limit = times.stuck_threshold();
        let quorum_fsync = view.latencies(times).quorum_fsync();
        // Timeouts are extended by this value, and waiting longer for a stuck quorum wouldn't help.
        view.quorum_fsync = if quorum_fsync > limit {
            Duration::ZERO
        } else {
            quorum_fsync
        };

        let Survey {
            positions,
            mut stuck,
            newest,
        } = Survey::collect(view, stored, now, times);

        // A node can only catch up while there is a leader to send it entries.
        if view.followed_leader(times).is_none() || mutant::active(Mutant::BehindCounted) {
            self.pause(view.committed, limit);
        } else {
            self.resume();
            let limit = view.plus_round_trips(limit.saturating_add(view.quorum_fsync), 1);
            self.advance_targets(&positions, newest, limit);
            for (id, target) in &self.targets {
                if target.is_behind {
                    stuck.entry(*id).or_insert(StuckReason::Behind);
                }
            }
        }

        if !mutant::active(Mutant::HellosCounted) {
            view.stuck = stuck;
        }
    }

    /// Stops the clock during an election. Starting over each time would let frequent transfers
    /// hide a node that is behind, but nobody is to blame for missing an entry that wasn't
    /// committed, or for a long outage.
    fn pause(&mut self, committed: Option<u64>, limit: Duration) {
        let paused_at = *self.paused_at.get_or_insert_with(Instant::now);
        self.targets
            .retain(|_, target| target.index <= committed && paused_at.elapsed() < limit);
    }

    fn resume(&mut self) {
        let Some(paused_at) = self.paused_at.take() else {
            return;
        };

        for target in self.targets.values_mut() {
            if let Some(shifted) = target.set_at.checked_add(paused_at.elapsed()) {
                target.set_at = shifted;
            }
        }
    }

    /// Marks the nodes that have missed their target, and assigns `newest` as the next target to
    /// those that have reached theirs.
    fn advance_targets(
        &mut self,
        positions: &BTreeMap<NodeId, Position>,
        newest: Option<u64>,
        limit: Duration,
    ) {
        self.targets.retain(|id, target| {
            positions
                .get(id)
                .is_some_and(|position| position.boot == target.boot)
        });

        for (id, position) in positions {
            let target = self.targets.entry(*id).or_insert_with(|| Target {
                boot: position.boot,
                index: newest,
                set_at: Instant::now(),
                is_behind: false,
            });
            let is_late = position
                .reported_at
                .saturating_duration_since(target.set_at)
                > limit;

            // A new leader's log may end before the target, which then can't be reached.
            if position.index >= target.index.min(newest) {
                target.index = newest;
                target.set_at = Instant::now();
                if !is_late {
                    target.is_behind = false;
                }
            } else if is_late {
                target.is_behind = true;
            }
        }
    }
}

/// What this node and its responsive peers report about their own progress.
struct Survey {
    positions: BTreeMap<NodeId, Position>,
    stuck: BTreeMap<NodeId, StuckReason>,
    /// The last entry that every node is expected to reach.
    newest: Option<u64>,
}

impl Survey {
    fn collect(view: &View, stored: Option<u64>, now: Instant, times: &Times) -> Self {
        let mut positions = BTreeMap::new();
        let mut stuck = BTreeMap::new();
        if let Some(own_id) = view.own_id {
            let position = Position {
                boot: None,
                index: stored.min(view.applied),
                reported_at: now,
            };
            positions.insert(own_id, position);
            if view.oldest_pending_age > times.stuck_threshold() {
                stuck.insert(own_id, StuckReason::Disk);
            }
        }

        // Include the leader's uncommitted entries in the target index. Otherwise, every node in a
        // stalled cluster would appear to be caught up.
        let mut newest = view.committed;
        if view.is_leader {
            newest = newest.max(stored);
        }

        for (&id, peer) in &view.peers {
            if !peer.liveness(times).is_responsive() || peer.has_exited() {
                continue;
            }
            let Some((hello, reported_at)) = peer.trusted_hello().zip(peer.hello_at) else {
                continue;
            };

            let stored = hello.durable.map(|entry| entry.index);
            let position = Position {
                boot: Some(hello.boot),
                index: stored.min(hello.applied),
                reported_at,
            };
            positions.insert(id, position);
            if peer.extensions.stuck {
                stuck.insert(id, StuckReason::Disk);
            }

            newest = newest.max(hello.committed.map(|entry| entry.index));
            if view.leader == Some(id) {
                newest = newest.max(stored);
            }
        }

        Self {
            positions,
            stuck,
            newest,
        }
    }
}

/// Updates the view with a newer leader that peers have reported. Raft itself reports a leader only
/// after storing the vote, which a stalled disk prevents.
fn adopt_reported_leader(view: &mut View) {
    let newest = view
        .peers
        .values()
        .filter_map(|peer| peer.trusted_hello()?.vote)
        .filter(|vote| vote.committed)
        .map(|vote| vote.leader_id)
        .max_by_key(|leader| leader.term);
    let Some(leader) = newest else {
        return;
    };

    let is_newer = leader.term > view.term || (leader.term == view.term && view.leader.is_none());
    if is_newer && Some(leader.voted_for) != view.own_id {
        view.leader = Some(leader.voted_for);
        view.is_leader = false;
    }
}

/// Appends an empty entry whenever the leader's log has been idle for more than a level. Runs until
/// it is aborted.
pub(in crate::cluster) async fn append_idle_noops(context: Arc<Context>, raft_node: Arc<RaftNode>) {
    let idle_max = context.times.idle_max();
    let write_limit = context.times.election_max.saturating_mul(3);
    let mut view = context.view.subscribe();

    loop {
        let last = view.borrow().last_log_index;
        // On slow disks, an empty entry between two levels would delay the next request.
        let pause = idle_max.saturating_add(view.borrow().quorum_fsync.saturating_mul(3));
        let grown = view.wait_for(|view| view.last_log_index != last);
        let is_idle = timeout(pause, grown).await.is_err();

        if is_idle && view.borrow().is_leader && !mutant::active(Mutant::NoEmptyEntry) {
            timeout(write_limit, raft_node.raft.write_blank())
                .await
                .ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::cluster::view::tests::peer;
    use crate::peers::candidate_filter::tests::id;

    /// Returns the nodes that the leader, node 1, considers stuck after three seconds. The leader
    /// has stored entry 9, and the follower is node 2.
    async fn stuck(applied: u64, follower_stored: u64, follower_applied: u64) -> Vec<u64> {
        let mut progress = ProgressTracker::default();
        let mut view = View::default();
        for _ in 0..4 {
            let mut peer = peer(&[]);
            let hello = peer.hello.as_mut().unwrap();
            hello.durable = id(1, follower_stored);
            hello.applied = Some(follower_applied);

            view = View {
                own_id: Some(NodeId(1)),
                leader: Some(NodeId(1)),
                is_leader: true,
                voters: [1, 2, 3].map(NodeId).into(),
                peers: [(NodeId(2), peer)].into(),
                quorum_ack_at: Some(Instant::now()),
                committed: Some(applied),
                applied: Some(applied),
                ..View::default()
            };
            progress.update_with(&mut view, Some(9), Duration::ZERO, &Times::default());
            advance(Duration::from_secs(1)).await;
        }
        view.stuck.into_keys().map(|id| id.0).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_must_store_and_apply_the_leaders_entries_r18() {
        assert_eq!(stuck(9, 9, 9).await, [0; 0]);
        assert_eq!(stuck(9, 8, 9).await, [2], "the follower's disk hangs");
        assert_eq!(stuck(9, 9, 8).await, [2], "the follower's audit file hangs");
        assert_eq!(stuck(8, 8, 8).await, [1, 2], "only heartbeats arrive");
    }
}
