//! Reads the Raft terms of a run from its history.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use checker::history::Event;

use crate::sim::world::World;

pub(super) struct Term {
    number: u64,
    began: Duration,
    leader: Option<u64>,
    /// Whether the previous leader had completed its turn.
    is_rotation: bool,
}

/// Returns all terms so far, including those in which nobody was elected.
pub(super) fn all(world: &World) -> Vec<Term> {
    let turn = world
        .plan
        .features
        .turn_ms
        .map_or(Duration::MAX, Duration::from_millis);
    let mut terms = BTreeMap::<u64, Term>::new();
    for line in world.history.lines().iter() {
        let (Event::Vote { term, .. }
        | Event::VoteDurable { term, .. }
        | Event::BecameLeader { term, .. }) = line.event
        else {
            continue;
        };

        let began = Duration::from_micros(line.at_us);
        let previous = terms
            .values()
            .next_back()
            .filter(|previous| previous.leader.is_some());
        // A leader measures its turn in heartbeats, so the turn can end that much early.
        let shortest_turn = turn.saturating_sub(world.plan.times().heartbeat);
        let is_rotation =
            previous.is_some_and(|previous| began.saturating_sub(previous.began) >= shortest_turn);
        let term = terms.entry(term).or_insert(Term {
            number: term,
            began,
            leader: None,
            is_rotation,
        });
        if let Event::BecameLeader { node, .. } = line.event {
            term.leader = Some(node);
        }
    }
    terms.into_values().collect()
}

/// Counts the terms that began at or after `since`, other than scheduled rotations.
pub(super) fn unscheduled(world: &World, since: Duration) -> usize {
    all(world)
        .iter()
        .filter(|term| term.began >= since && !term.is_rotation)
        .count()
}

/// Returns whether leadership has been stable for the last `period` of a fault that began at
/// `since`, apart from rotations.
///
/// A single handover may come at any time, because some faults are slow to show: a device only once
/// it signs, and a slightly slow disk only after several levels.
pub(super) fn has_settled(world: &World, since: Duration, period: Duration) -> bool {
    let period_began = world.history.elapsed().saturating_sub(period);
    unscheduled(world, period_began) == 0 || unscheduled(world, since) == 1
}

impl fmt::Display for Term {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let leader = match self.leader {
            Some(node) => format!("n{node}"),
            None => "nobody".to_owned(),
        };
        let note = if self.is_rotation { "(rotation)" } else { "" };
        write!(out, "{}@{:.2?}={leader}{note}", self.number, self.began)
    }
}
