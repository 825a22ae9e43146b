//! Writes missed levels and each cycle's totals to the process log, which is their only lasting
//! record. `docs/incidents/missed-level.md` explains these lines to operators.

use std::sync::Arc;

use raft_store::state_machine::GrantHistory;
use status::{Attribution, RejectionStats};
use tezos::{Kind, Level, PublicKeyHash};

use super::activity::KeyActivity;
use super::cycle_end::BakerTotals;
use super::participation::Misses;
use crate::cluster::Cluster;
use crate::hello::tallies::{KeyTally, TallyPeriod};
use crate::log_limiter::LogLimiter;
use crate::metrics::Metrics;

const TARGET: &str = "quorate::chain";

/// Enough for 20 bakers that miss every level.
const LINES_PER_MINUTE: usize = 200;

pub(super) struct MissLog {
    cluster: Cluster,
    metrics: Arc<Metrics>,
    budget: Budget,
}

impl MissLog {
    pub(super) fn new(cluster: Cluster, metrics: Arc<Metrics>) -> Self {
        Self {
            cluster,
            metrics,
            budget: Budget::new(),
        }
    }

    pub(super) fn attestations(&mut self, key: &KeyActivity, misses: &Misses) {
        for (count, levels) in &misses.ranges {
            if !self.budget.admit(*count, *levels.start(), *levels.end()) {
                continue;
            }
            tracing::warn!(
                target: TARGET,
                key = %key.hash,
                baker = key.baker.map(display),
                kind = Kind::Attestation.name(),
                count,
                from_level = levels.start(),
                to_level = levels.end(),
                key_state = Level::new(*levels.end()).map(|level| key_state(key, level)),
                "missed levels in a range"
            );
        }
        for level in &misses.levels {
            self.level(key, Kind::Attestation, &key.attestations, *level);
        }
    }

    pub(super) fn block(&mut self, key: &KeyActivity, level: Level) {
        self.level(key, Kind::Block, &key.blocks, level);
    }

    pub(super) fn unverified_block(&self, key: &KeyActivity, level: Level, error: &str) {
        if self.budget.limiter.try_acquire() {
            tracing::warn!(
                target: TARGET,
                key = %key.hash,
                block_level = level.get(),
                error,
                "cannot tell whether a block was lost"
            );
        }
    }

    /// Accounts for the misses that have exceeded the budget since the last call.
    pub(super) fn summarize_omitted(&mut self) {
        if let Some(Omitted {
            count,
            from_level,
            to_level,
        }) = self.budget.omitted.take()
        {
            tracing::warn!(
                target: TARGET,
                count,
                from_level,
                to_level,
                "missed too many levels to list"
            );
        }
    }

    fn level(&mut self, key: &KeyActivity, kind: Kind, grants: &GrantHistory, level: Level) {
        if !self.budget.admit(1, level.get(), level.get()) {
            return;
        }

        let signed = match grants.first_round(level) {
            // A grant only permits a signature, which can still fail or time out.
            Some(_) if self.has_failed(key.hash, kind, level) => "unknown",
            Some(_) => "yes",
            None if Some(level) <= grants.unknown_through() => "unknown",
            None => "no",
        };
        tracing::warn!(
            target: TARGET,
            key = %key.hash,
            baker = key.baker.map(display),
            kind = kind.name(),
            block_level = level.get(),
            signed,
            key_state = key_state(key, level),
            "missed a level"
        );
    }

    /// Returns whether any node reports that it failed to serve the baker's request.
    fn has_failed(&self, key: PublicKeyHash, kind: Kind, level: Level) -> bool {
        let is_failure = |requests: &RejectionStats| {
            requests.requested_key == key
                && requests.kind == Some(kind)
                && requests.attribution == Attribution::Accepted
                && requests.last.reason.is_failure()
                && requests.levels.contains(&level)
        };

        let own = self.metrics.recent.lock().rejections();
        self.cluster
            .view()
            .borrow()
            .peers
            .values()
            .filter_map(|peer| peer.extensions.diagnostics.as_ref())
            .flat_map(|diagnostics| &diagnostics.rejections)
            .chain(&own)
            .any(is_failure)
    }
}

/// Logs the counts of a period that has ended. Figures that are unknown are left out.
pub(super) fn totals(tally: &KeyTally, key: PublicKeyHash, baker: BakerTotals) {
    let rewards = baker.rewards;
    let (cycle, message) = match tally.period {
        TallyPeriod::Cycle(cycle) => (Some(cycle), "totals for the cycle"),
        TallyPeriod::Date(_) => (None, "totals for the day"),
    };
    tracing::info!(
        target: TARGET,
        %key,
        baker = tally.baker.map(|link| display(link.address())),
        cycle,
        attestations = tally.attestations.count,
        missed_attestations = baker.missed_attestations,
        blocks = tally.blocks.count,
        missed_blocks = tally.blocks_missed,
        allowance_used_percent = rewards.used_percent,
        unrevealed_nonce = rewards.unrevealed_nonce.map(Level::get),
        lost = rewards.is_lost,
        dal_lost = rewards.is_dal_lost,
        complete = !tally.is_partial,
        "{message}"
    );
}

/// Says whether the key was supposed to sign.
fn key_state(key: &KeyActivity, level: Level) -> &'static str {
    if !key.is_enabled {
        "disabled"
    } else if !key.may_be_active() {
        "inactive"
    } else if key.was_meant_to_skip(level) {
        "observing"
    } else {
        "active"
    }
}

/// Limits the lines of all keys together, and keeps track of what they would have said.
struct Budget {
    limiter: LogLimiter,
    omitted: Option<Omitted>,
}

#[derive(Debug, PartialEq)]
struct Omitted {
    count: u32,
    from_level: u32,
    to_level: u32,
}

impl Budget {
    fn new() -> Self {
        Self {
            limiter: LogLimiter::per_minute(LINES_PER_MINUTE),
            omitted: None,
        }
    }

    /// Returns whether there is room for a line about `count` misses among these levels.
    fn admit(&mut self, count: u32, from_level: u32, to_level: u32) -> bool {
        if self.limiter.try_acquire() {
            return true;
        }

        let omitted = self.omitted.get_or_insert(Omitted {
            count: 0,
            from_level,
            to_level,
        });
        omitted.count = omitted.count.saturating_add(count);
        omitted.from_level = omitted.from_level.min(from_level);
        omitted.to_level = omitted.to_level.max(to_level);
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_outage_of_1000_keys_is_summarized_r56() {
        let mut budget = Budget::new();
        let misses = (0..1000).flat_map(|_key| 101..=110);
        let lines = misses.filter(|level| budget.admit(1, *level, *level));
        assert_eq!(lines.count(), 200);

        let expected = Omitted {
            count: 9800,
            from_level: 101,
            to_level: 110,
        };
        assert_eq!(budget.omitted, Some(expected));
    }
}
