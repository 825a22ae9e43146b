//! Refuses messages far from the chain's head, if the node is configured with an octez-node.
//!
//! A watermark is never lowered, so signing a message far above the head would block the key until
//! the chain caught up. A message far below the head is useless, and a cluster that was restored
//! from snapshots may have forgotten that it already signed that level.
//!
//! **Invariant:** the head can cause a refusal, but never authorizes a signature. While the head is
//! unknown, neither bound applies.
//!
//! The chain has reached even an outdated head, so the lower bound uses any head from the right
//! chain. In particular, it ignores the local clock, which a snapshot can have rolled back too.

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use rules::change::LEVELS_ABOVE_HEAD_MAX;
use rules::command::Refusal;
use rules::policy::PolicyDecision;
use rules::state::EnrolledKey;
use tezos::message::ConsensusMessage;
use tezos::{ChainId, Kind, Level, LevelRound};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::config::Times;
use crate::metrics::{Faults, Metrics};
use crate::octez_node::OctezNode;

/// How far the chain should advance between polls. Our copy of the head can lag by this much on top
/// of octez-node's 90 levels, and the total must not exceed [`LEVELS_ABOVE_HEAD_MAX`].
const LEVELS_PER_POLL: u32 = 10;

/// How far below the head a new message can be. A block is final once it has two successors, so the
/// chain has no use for anything older.
const LEVELS_BELOW_HEAD_MAX: u32 = 2;

/// The last known head of the chain. Clones share the same value, which is initially unknown.
#[derive(Clone, Debug, Default)]
pub struct ChainHead(watch::Sender<Option<ReportedHead>>);

#[derive(Clone, Copy, Debug)]
struct ReportedHead {
    chain: ChainId,
    level: Level,
    /// Whether octez-node is synced, and the local clock agrees with the head's timestamp.
    is_current: bool,
}

impl ChainHead {
    /// Polls `node` for the head until the future is dropped.
    pub async fn watch(self, node: OctezNode, times: Times, metrics: Arc<Metrics>, faults: Faults) {
        let gauge = Gauge::<i64>::default();
        metrics.register_one(
            "chain_head_level",
            "Level of the chain head, or 0 if octez-node is unreachable or not synced",
            &gauge,
        );

        let mut interval = times.witness_interval;
        loop {
            let (level, result) = node.reported_level().await;
            let previous_level = self.level();
            self.0.send_replace(level.map(|level| ReportedHead {
                chain: node.chain(),
                level,
                is_current: result.is_ok(),
            }));
            faults.set_setting_error("octez_node", result.err().map(|error| error.to_string()));
            gauge.set(self.level().map_or(0, |level| level.get().into()));

            let levels_passed = match (previous_level, self.level()) {
                (Some(previous), Some(current)) => current.get().saturating_sub(previous.get()),
                _ => 0,
            };
            interval = next_poll_interval(interval, levels_passed, &times);
            sleep(interval).await;
        }
    }

    /// Returns the head's level, if the last poll found octez-node synced and on the right chain.
    pub(crate) fn level(&self) -> Option<Level> {
        let head = (*self.0.borrow())?;
        head.is_current.then_some(head.level)
    }

    /// Turns a decision to sign into a refusal if the message is too far above or below the head.
    pub(super) fn restrict(
        &self,
        decision: PolicyDecision,
        key: Option<&EnrolledKey>,
    ) -> PolicyDecision {
        if let PolicyDecision::Consensus(allowed) = &decision
            && let Some(refusal) = self.refusal_for(allowed.consensus(), key)
        {
            return PolicyDecision::Refused(refusal);
        }
        decision
    }

    fn refusal_for(
        &self,
        message: &ConsensusMessage,
        key: Option<&EnrolledKey>,
    ) -> Option<Refusal> {
        let ReportedHead {
            chain,
            level: head,
            is_current,
        } = (*self.0.borrow())?;
        if message.chain() != chain {
            return None;
        }

        let requested = message.level_round();
        if is_current && is_too_high(message, key, head) {
            return Some(Refusal::AboveHead { requested, head });
        }
        if is_too_low(message, key?, head) {
            return Some(Refusal::BelowHead { requested, head });
        }
        None
    }
}

fn is_too_high(message: &ConsensusMessage, key: Option<&EnrolledKey>, head: Level) -> bool {
    let level_max = head.get().saturating_add(LEVELS_ABOVE_HEAD_MAX);
    let is_far_ahead = |level_round: LevelRound| level_round.level.get() > level_max;
    if !is_far_ahead(message.level_round()) {
        return false;
    }

    // If the key has already signed that far ahead, assume that it's the head that is wrong.
    // `granted().0` is the granted message's digest, which a merely closed level lacks.
    let has_signed_ahead = Kind::ALL
        .iter()
        .filter_map(|kind| key?.watermarks.get(&(message.chain(), *kind)))
        .filter(|watermark| watermark.granted().0.is_some())
        .any(|watermark| is_far_ahead(watermark.level_round));
    !has_signed_ahead
}

/// Only a message that would raise the watermark can be too low. The signing rules decide the
/// others, so a retry still succeeds (P3) and a conflict is still reported as one.
fn is_too_low(message: &ConsensusMessage, key: &EnrolledKey, head: Level) -> bool {
    let chain = message.chain();
    let requested = message.level_round();
    if requested.level.get() >= head.get().saturating_sub(LEVELS_BELOW_HEAD_MAX) {
        return false;
    }

    let first_level = key.policy.chains.first_level(chain);
    let watermark = key.watermarks.get(&(chain, message.kind()));
    key.enabled
        && first_level.is_some_and(|first_level| requested.level >= first_level)
        && watermark.is_none_or(|watermark| requested > watermark.level_round)
}

/// Adapts the polling interval to the chain's speed, aiming for [`LEVELS_PER_POLL`]. On Mainnet, it
/// settles at one minute.
fn next_poll_interval(current: Duration, levels_passed: u32, times: &Times) -> Duration {
    let shortest = times.witness_interval;
    // Grow gradually, because a short interval gives a poor estimate of the chain's speed.
    let longest = current.saturating_mul(2).min(times.minute());

    match current
        .saturating_mul(LEVELS_PER_POLL)
        .checked_div(levels_passed)
    {
        // The bounds are in order, because neither `current` nor `minute()` is below `shortest`.
        Some(ideal) => ideal.clamp(shortest, longest),
        // The head is unknown or hasn't advanced, so we can't estimate the chain's speed. Poll
        // again soon, because a stale head could cause refusals once the chain moves.
        None => shortest,
    }
}
