//! Transfers leadership: to a node that can do more or is nearer to the baker, in turns, and on request.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft_store::replica::Replica;
use rules::command::{FORMAT, OperatorCommand};
use rules::mutant::{self, Mutant};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use super::capabilities::{better_leader, next_in_turn, transfer_target};
use super::member::RaftNode;
use super::requests::after;
use super::{Capabilities, Context, LeaderMonitor, View};
use crate::peers::peer_table::Liveness;

/// Why leadership was not transferred.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum TransferError {
    /// This node is not the leader.
    #[error("this node is not the leader")]
    NotLeader,
    /// No other voter can take over.
    #[error("no node can take over now; check the nodes with `quorate cluster status`")]
    Nobody,
    /// The other node did not take over in time.
    #[error("node {0} did not take over in time")]
    OutOfTime(u64),
}

/// The last transfer of leadership that this node started.
///
/// Openraft cannot cancel a transfer: until another node leads, this one neither proposes entries
/// nor sends heartbeats. So [`run`] continues the transfer until then.
#[derive(Clone, Copy, Debug)]
struct Transfer {
    /// The term that it ends.
    term: u64,
    to: u64,
    started: Instant,
}

/// A follower through which all requests of a while came.
#[derive(Clone, Copy, Debug)]
struct ForwardingStreak {
    node: u64,
    first: Instant,
    last: Instant,
}

/// Below this round trip, forwarding costs too little to move the leadership.
const FORWARDING_MAX: Duration = Duration::from_millis(20);

/// After this time, a leader tries again to move to the node that the baker asks.
const RETURN_AFTER: Duration = Duration::from_secs(3600);

/// The default of `turn_ms`, if a node has a device.
const TURN: Duration = Duration::from_secs(3600);

/// Decides when this node should hand over leadership, and carries out the transfer.
pub(super) struct Leadership {
    context: Arc<Context>,
    transfer: Mutex<Option<Transfer>>,
    /// The follower through which the last requests to this leader came.
    streak: Mutex<Option<ForwardingStreak>>,
    /// When the last request came.
    asked_at: Mutex<Option<Instant>>,
    /// When this node last tried to hand over to such a follower.
    nearer_at: Mutex<Option<Instant>>,
}

/// Runs until it is aborted.
pub(super) async fn run(leadership: Arc<Leadership>, monitor: Arc<LeaderMonitor>, raft_node: Arc<RaftNode>) {
    let context = &leadership.context;
    let mut tick = interval(context.times.heartbeat);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut better_since, mut leads_since) = (None, Instant::now());
    loop {
        tick.tick().await;
        let is_candidate = monitor.is_candidate(&raft_node);
        raft_node.raft.runtime_config().elect(is_candidate);
        if !context.view.borrow().is_leader {
            (*leadership.streak.lock(), better_since, leads_since) = (None, None, Instant::now());
            continue;
        }
        if leadership.continue_transfer(&raft_node).await {
            continue;
        }
        match leadership.next_leader(&mut better_since, leads_since.elapsed()) {
            Some((to, why)) => {
                tracing::info!(to, "transferring leadership {why}");
                leadership.start_transfer(&raft_node, to).await;
            }
            None => agree_on_format(context, &raft_node.replica).await,
        }
    }
}

impl Leadership {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            transfer: Mutex::default(),
            streak: Mutex::default(),
            asked_at: Mutex::default(),
            nearer_at: Mutex::default(),
        }
    }

    /// Returns the node that should lead instead of this one now, and why. Notes since when another can do more.
    fn next_leader(&self, better_since: &mut Option<Instant>, led: Duration) -> Option<(u64, &'static str)> {
        let (own, last) = (self.context.own_capabilities(), *self.transfer.lock());
        let view = self.context.view.borrow();
        let followers = view.successors(&self.context.times, own.draining);
        if view.hangs(&self.context.times) && !mutant::active(Mutant::StuckLeaderStays) {
            let why = "because the disk or the audit file of this node hangs";
            return transfer_target(&followers).map(|to| (to, why));
        }
        // Without a key, every request for it fails. Any other reason can wait.
        let can_wait = own.can_sign.values().all(|can_sign| *can_sign);
        let has_device = followers.values().chain([&own]).any(|node| !node.device_keys.is_empty());
        let turn = self.context.times.turn_ms.map(Duration::from_millis).or_else(|| has_device.then_some(TURN));
        let in_turn =
            turn.filter(|turn| self.rotation_due(*turn, led)).and_then(|_| next_in_turn(view.me?, &own, &followers));
        let in_turn = in_turn.map(|to| (to, "because it is the turn of that node"));
        if can_wait && last.is_some_and(|last| last.started.elapsed() < self.context.times.transfer_interval) {
            return in_turn;
        }
        let better = better_leader(&own, &followers);
        // A far node that returns reaches one peer some round trips before the other, which is no reason.
        *better_since = better.map(|_| better_since.unwrap_or_else(Instant::now));
        let has_lasted = |since: Instant| since.elapsed() >= view.plus_round_trips(Duration::ZERO, 10);
        let better = better
            .filter(|_| !can_wait || better_since.is_some_and(has_lasted))
            .or_else(|| transfer_target(&followers).filter(|_| view.is_leaving()));
        let nearer = || Some((self.nearer_leader(&view, &own, &followers)?, "to the node that the baker asks"));
        better.map(|to| (to, "to a node that can do more")).or_else(|| if turn.is_some() { in_turn } else { nearer() })
    }

    /// Returns whether a turn is over. It ends between two levels if there is a pause, so that no request waits.
    fn rotation_due(&self, turn: Duration, led: Duration) -> bool {
        let pause = self.context.times.deadline..self.context.times.deadline.saturating_mul(2);
        let is_quiet = self.asked_at.lock().is_none_or(|at| pause.contains(&at.elapsed()));
        led >= turn.saturating_add(if is_quiet {
            Duration::ZERO
        } else {
            turn.min(self.context.times.transfer_interval)
        })
    }

    /// Returns the far follower that gets all requests, if it can do as much as this node. It is the faster leader,
    /// because it reaches a majority no later than through this node.
    fn nearer_leader(&self, view: &View, own: &Capabilities, followers: &BTreeMap<u64, Capabilities>) -> Option<u64> {
        let ForwardingStreak { node, first, last } = (*self.streak.lock())?;
        // Between two levels if there is a pause, so that no request waits for the transfer.
        let is_quiet = last.elapsed() >= self.context.times.deadline;
        let needed = self.context.times.transfer_interval.saturating_mul(if is_quiet { 1 } else { 2 });
        let is_far = view.peers.get(&node)?.rtt() > FORWARDING_MAX;
        let is_able = followers.get(&node)?.criteria().is_superset(&own.criteria());
        // A node that fails again and again, such as one with an SD card, must not get the leadership back each time.
        let mut tried_at = self.nearer_at.lock();
        let was_tried = tried_at.is_some_and(|at| at.elapsed() < RETURN_AFTER);
        (last.duration_since(first) >= needed && is_far && is_able && !was_tried).then(|| {
            *tried_at = Some(Instant::now());
            node
        })
    }

    /// Notes a request that came through this follower, or directly.
    pub(super) fn note_request(&self, follower: Option<u64>) {
        let (mut streak, now) = (self.streak.lock(), Instant::now());
        *self.asked_at.lock() = Some(now);
        let is_same = |it: &ForwardingStreak| Some(it.node) == follower || mutant::active(Mutant::AskerNotReset);
        let first = streak.filter(is_same).map_or(now, |it| it.first);
        *streak = follower.map(|node| ForwardingStreak { node, first, last: now });
    }

    pub(super) async fn transfer(&self, deadline: Instant) -> Result<u64, TransferError> {
        let mut view = self.context.view.subscribe();
        let (raft_node, to) = loop {
            let now = view.borrow_and_update().clone();
            let Some(raft_node) = self.context.raft_node.get().filter(|_| now.is_leader) else {
                return Err(TransferError::NotLeader);
            };
            let is_stopping = self.context.capabilities.borrow().draining;
            if let Some(to) = transfer_target(&now.successors(&self.context.times, is_stopping)) {
                break (raft_node, to);
            }
            // A new leader learns only with the first heartbeat which nodes follow it, and a node that has just
            // restarted is trusted within a second.
            let alive = now.live_voters(Liveness::Fresh, &self.context.times);
            if transfer_target(&alive).is_none() || !matches!(timeout_at(deadline, view.changed()).await, Ok(Ok(()))) {
                return Err(TransferError::Nobody);
            }
        };
        self.start_transfer(raft_node, to).await;
        let moved = |view: &View| view.leader.is_some() && !view.is_leader;
        let moved = timeout_at(deadline, view.wait_for(moved)).await;
        let leader = moved.ok().and_then(Result::ok).and_then(|view| view.leader);
        leader.ok_or(TransferError::OutOfTime(to))
    }

    /// Asks a voter to take over. [`run`] does the rest.
    pub(super) async fn start_transfer(&self, raft_node: &RaftNode, to: u64) {
        let (term, started) = (self.context.view.borrow().term, Instant::now());
        *self.transfer.lock() = Some(Transfer { term, to, started });
        raft_node.raft.trigger().transfer_leader(to).await.ok();
    }

    /// Continues a transfer that this leader started, and returns whether there is one. A voter
    /// that does not take over in time may be dead, so the next live one is asked, whatever it can
    /// sign: it can transfer leadership again.
    async fn continue_transfer(&self, raft_node: &RaftNode) -> bool {
        let (last, now) = (*self.transfer.lock(), self.context.view.borrow().term);
        let Some(Transfer { to, started, .. }) = last.filter(|last| last.term == now) else {
            return false;
        };
        if started.elapsed() < self.context.view.borrow().plus_round_trips(self.context.times.election_max, 3) {
            // It ignores a request that comes before the last log entry.
            raft_node.raft.trigger().transfer_leader(to).await.ok();
            return true;
        }
        let alive = self.context.view.borrow().live_voters(Liveness::Fresh, &self.context.times);
        let later = alive.range((Bound::Excluded(to), Bound::Unbounded));
        let next = later.chain(&alive).next().map_or(to, |(id, _)| *id);
        tracing::warn!(to, next, "a node did not take over in time; asking the next one");
        self.start_transfer(raft_node, next).await;
        true
    }
}

async fn agree_on_format(context: &Context, replica: &Replica) {
    let agreed = replica.state().format;
    let voters: Vec<_> = {
        let view = context.view.borrow();
        let formats = |id: &u64| {
            if Some(*id) == view.me {
                return (1..=FORMAT).collect();
            }
            let hello = view.peers.get(id).and_then(|peer| peer.hello.as_ref());
            hello.map(|hello| hello.formats.clone()).unwrap_or_default()
        };
        view.voters.iter().map(formats).collect()
    };
    if let Some(format) = next_format(agreed, &voters) {
        let deadline = after(context.times.deadline);
        match replica.propose(OperatorCommand::Format { format }, deadline).await {
            Ok(committed) => {
                tracing::info!(format, entry = %committed.entry, "the nodes use a new log format")
            }
            Err(error) => tracing::info!(format, %error, "the new log format is not committed yet"),
        }
    }
}

/// Returns the format to propose, if there is one above `agreed` that every voter can read.
/// `voters` has the formats of each voter. It has none of a voter that has sent no hello.
fn next_format(agreed: u16, voters: &[Vec<u16>]) -> Option<u16> {
    let new = voters.first()?.iter().filter(|format| **format > agreed);
    let common = new.filter(|format| voters.iter().all(|formats| formats.contains(format)));
    common.copied().max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_needs_every_voter() {
        let next = |agreed, voters: &[&[u16]]| {
            let voters: Vec<_> = voters.iter().map(|formats| formats.to_vec()).collect();
            next_format(agreed, &voters)
        };
        assert_eq!(next(1, &[&[1, 2], &[1, 2], &[1, 2]]), Some(2));
        assert_eq!(next(1, &[&[1, 2], &[1], &[1, 2]]), None);
        assert_eq!(next(1, &[&[1, 2, 3], &[2], &[1, 2]]), Some(2));
        assert_eq!(next(1, &[&[1, 2], &[], &[1, 2]]), None, "no hello yet");
        assert_eq!(next(2, &[&[1, 2], &[1, 2]]), None, "already agreed");
        assert_eq!(next(1, &[]), None);
    }
}
