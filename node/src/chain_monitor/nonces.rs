//! Watches whether our bakers reveal the [seed nonces](crate::octez_node::nonces) of the previous
//! cycle in time.
//!
//! The leader reads each nonce once, however many bakers we have, and then polls only the few that are
//! still unrevealed. The verdicts go into the tallies, and a new leader reads the nonces again.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use status::SeedNonces;
use tezos::{Level, PublicKeyHash};

use super::poll::Poll;
use crate::octez_node::OctezError;
use crate::octez_node::nonces::{NonceSchedule, NonceStatus};

/// A running baker reveals its nonces within a few levels. They count as overdue once this part of
/// the time for revelations has passed, which is five minutes on Mainnet.
const OVERDUE_DIVISOR: u32 = 8;

/// Enough that a distant octez-node doesn't hold up the poll.
const CONCURRENT_REQUESTS: usize = 8;

/// What this node has read about the nonces that are due in one cycle.
#[derive(Default)]
pub(super) struct NonceWatch {
    cycle: u32,
    schedule: Option<NonceSchedule>,
    /// The nonces that aren't known to be revealed, by the level of their commitment. This is `None`
    /// until they are overdue.
    open: Option<BTreeMap<Level, OpenNonce>>,
}

#[derive(Default)]
struct OpenNonce {
    state: NonceState,
    /// Known only for a nonce that was found unrevealed.
    baker: Option<String>,
    /// Whether the chain has named that baker. Our own record of the block could be of a lost round.
    is_baker_confirmed: bool,
}

#[derive(Clone, Copy, Default, Eq, Ord, PartialEq, PartialOrd)]
enum NonceState {
    #[default]
    Unread,
    Overdue,
    Forfeited,
}

impl NonceWatch {
    /// Reads whatever is still undecided, and leaves the rest to the next poll after a failure.
    ///
    /// `signed_for` returns the baker for which this cluster has signed a level's block.
    pub(super) async fn refresh(
        &mut self,
        poll: &Poll<'_>,
        signed_for: impl Fn(Level) -> Option<PublicKeyHash>,
    ) {
        if self.cycle != poll.position.cycle {
            *self = Self {
                cycle: poll.position.cycle,
                ..Self::default()
            };
        }
        if self.schedule.is_none() {
            self.schedule = poll.node.nonce_schedule(poll.position.level).await.ok();
        }
        let Some(schedule) = self.schedule else {
            return;
        };

        let position = poll.position.cycle_position;
        if self.open.is_none() && position >= schedule.nonce_revelation_threshold / OVERDUE_DIVISOR
        {
            self.open = list_commitments(poll, schedule).await;
        }
        let Some(open) = &mut self.open else {
            return;
        };

        let state_if_unrevealed = if position < schedule.nonce_revelation_threshold {
            NonceState::Overdue
        } else {
            NonceState::Forfeited
        };
        read_statuses(poll, open, state_if_unrevealed).await.ok();
        find_bakers(poll, open, signed_for).await;
    }

    /// Judges a baker's nonces, or returns `None` if they are unknown. `previous` is the verdict in its
    /// tally, which may be another leader's.
    pub(super) fn verdict(
        &self,
        poll: &Poll<'_>,
        baker: PublicKeyHash,
        previous: Option<SeedNonces>,
    ) -> Option<SeedNonces> {
        let Some((schedule, open)) = self.schedule.zip(self.open.as_ref()) else {
            return previous;
        };

        let baker = Some(baker.to_string());
        let own = open.iter().filter(|(_, nonce)| nonce.baker == baker);
        if let Some((&level, nonce)) = own.max_by_key(|(_, nonce)| nonce.state) {
            if nonce.state == NonceState::Forfeited {
                return Some(SeedNonces::Forfeited { level });
            }
            return overdue(poll, schedule, level);
        }
        if open.values().all(|nonce| nonce.baker.is_some()) {
            return Some(SeedNonces::Revealed);
        }

        // What we failed to read doesn't refute the previous verdict.
        let Some(SeedNonces::Overdue { level, .. }) = previous else {
            return previous;
        };
        if open.get(&level)?.state == NonceState::Forfeited {
            return Some(SeedNonces::Forfeited { level });
        }
        overdue(poll, schedule, level)
    }
}

/// Returns `None` once the deadline has passed, because only a later reading tells whether it was met.
fn overdue(poll: &Poll<'_>, schedule: NonceSchedule, level: Level) -> Option<SeedNonces> {
    let last_position = schedule.nonce_revelation_threshold.checked_sub(1)?;
    let levels_left = last_position.checked_sub(poll.position.cycle_position)?;
    let left_s = schedule
        .minimal_block_delay
        .saturating_mul(levels_left.into());
    Some(SeedNonces::Overdue {
        level,
        deadline_s: poll.now_s.saturating_add(left_s),
    })
}

async fn list_commitments(
    poll: &Poll<'_>,
    current: NonceSchedule,
) -> Option<BTreeMap<Level, OpenNonce>> {
    // The previous cycle may have had another protocol.
    let block = poll.position.previous_totals_block()?;
    let schedule = match poll.node.nonce_schedule(block).await {
        Ok(previous) => previous,
        Err(error) if error.may_be_transient() => return None,
        // That block is pruned. If this yields the wrong levels, their status remains unknown.
        Err(_) => current,
    };

    let levels = schedule.commitments_before(poll.position.cycle_start());
    Some(levels.map(|level| (level, OpenNonce::default())).collect())
}

async fn read_statuses(
    poll: &Poll<'_>,
    open: &mut BTreeMap<Level, OpenNonce>,
    state_if_unrevealed: NonceState,
) -> Result<(), OctezError> {
    let undecided = open
        .iter()
        .filter(|(_, nonce)| nonce.state != NonceState::Forfeited)
        .map(|(level, _)| *level);
    let node = poll.node;
    let head = poll.position.level;
    let mut statuses = stream::iter(Vec::from_iter(undecided))
        .map(|level| async move { (level, node.nonce_status(level, head).await) })
        .buffered(CONCURRENT_REQUESTS);

    while let Some((level, status)) = statuses.next().await {
        match status? {
            NonceStatus::Revealed(_) => drop(open.remove(&level)),
            NonceStatus::Unrevealed(_) => {
                open.entry(level).or_default().state = state_if_unrevealed
            }
        }
    }
    Ok(())
}

async fn find_bakers(
    poll: &Poll<'_>,
    open: &mut BTreeMap<Level, OpenNonce>,
    signed_for: impl Fn(Level) -> Option<PublicKeyHash>,
) {
    let unconfirmed = open
        .iter()
        .filter(|(_, nonce)| nonce.state != NonceState::Unread && !nonce.is_baker_confirmed)
        .map(|(level, _)| *level);
    let node = poll.node;
    let mut bakers = stream::iter(Vec::from_iter(unconfirmed))
        .map(|level| async move { (level, node.baker_of(level).await) })
        .buffered(CONCURRENT_REQUESTS);

    while let Some((level, baker)) = bakers.next().await {
        let nonce = open.entry(level).or_default();
        nonce.is_baker_confirmed = baker.is_ok();

        // A new baker host lacks the nonce, and its octez-node, fresh from a snapshot, lacks the block
        // or its metadata. Octez's answer to the latter looks like any other failure.
        nonce.baker = (baker.ok())
            .or_else(|| nonce.baker.take())
            .or_else(|| Some(signed_for(level)?.to_string()));
    }
}
