//! Limits the damage that a faulty or malicious client can do with valid requests.
//!
//! High watermarks are never lowered or removed. Without these limits, a request for a distant
//! level could block a key for years, and requests for made-up chains could grow the state without
//! bound.
//!
//! A rise is measured from a watermark or from the key's [first level](Chains).

use std::collections::BTreeSet;

use tezos::{ChainId, Kind, Level};

use crate::command::{Advance, Refusal};
use crate::state::{CHAINS_MAX, Chains, EnrolledKey};

/// How many levels a key can get ahead of the fastest supported chain (one level per second).
const LEVELS_AHEAD_MAX: u64 = 1000;

/// The most time that one level is charged, which must exceed the average block time.
const LEVEL_SECONDS_MAX: u64 = 15;

/// The tolerated difference between the clocks of successive leaders.
const CLOCK_SKEW_SECONDS_MAX: u64 = 10;

/// Limits how fast a key's level can rise, and returns the `raised_at_s` of the new watermark.
///
/// This is a token bucket, with `raised_at_s` as its virtual clock. Each level advances the virtual
/// clock by at least one second, and it can run at most [`LEVELS_AHEAD_MAX`] seconds ahead of the
/// leader's clock, `at_s`. While a key is idle, its virtual clock falls behind, which lets the key
/// catch up with its chain later, in one step or several.
pub(super) fn check_rate(key: &EnrolledKey, request: &Advance, at_s: u64) -> Result<u64, Refusal> {
    // Measure from the highest watermark of any kind, because one kind can be idle for years.
    let highest = Kind::ALL
        .iter()
        .filter_map(|kind| Baseline::from_watermark(key, request.chain, *kind))
        .chain(Baseline::from_first_level(key, request.chain))
        .max();
    let Some(baseline) = highest else {
        return Ok(at_s);
    };

    // No request can push the virtual clock past the horizon. If it's there anyway, the real clock
    // was set back, and the baker shouldn't have to wait for it to catch up.
    let horizon_s = at_s.saturating_add(LEVELS_AHEAD_MAX);
    let clock_was_set_back = baseline.at_s > horizon_s.saturating_add(CLOCK_SKEW_SECONDS_MAX);
    let virtual_s = if clock_was_set_back {
        at_s
    } else {
        baseline.at_s
    };

    let allowance = horizon_s.saturating_sub(virtual_s);
    let levels = check_rise(request, baseline.level, allowance)?;

    // Real blocks take longer than a second. Charge enough to keep up with the real clock, or a key
    // that merely follows its chain would accumulate an ever larger allowance.
    let earliest_s = virtual_s.saturating_add(levels);
    let latest_s = virtual_s.saturating_add(levels.saturating_mul(LEVEL_SECONDS_MAX));
    Ok(at_s.clamp(earliest_s, latest_s))
}

/// The rate limit of pre-release build 5d0fd31, which applies while the state has format 0. It
/// considers only the request's own kind, and gives every request the full allowance.
///
/// **Invariant:** this rule never changes. After an upgrade, each node replays a different number
/// of entries that the old version committed, and all nodes must reach the same state.
pub(super) fn check_legacy_rate(
    key: &EnrolledKey,
    request: &Advance,
    at_s: u64,
) -> Result<u64, Refusal> {
    let watermark = Baseline::from_watermark(key, request.chain, request.kind);
    let first_level = Baseline::from_first_level(key, request.chain);
    let Some(baseline) = watermark.max(first_level) else {
        return Ok(at_s);
    };

    let allowance = at_s.saturating_sub(baseline.at_s).max(LEVELS_AHEAD_MAX);
    check_rise(request, baseline.level, allowance)?;
    Ok(at_s)
}

/// Returns how many levels `request` is above `baseline`, or refuses it if that exceeds `limit`.
fn check_rise(request: &Advance, baseline: Level, limit: u64) -> Result<u64, Refusal> {
    let requested = request.level_round;
    let rise = u64::from(requested.level.get().saturating_sub(baseline.get()));
    if rise > limit {
        return Err(Refusal::TooFarAhead {
            requested,
            watermark: baseline,
            limit,
        });
    }
    Ok(rise)
}

/// Checks that a watermark on `chain` wouldn't take the key beyond [`CHAINS_MAX`] chains.
pub(super) fn check_room_for_chain(key: &EnrolledKey, chain: ChainId) -> Result<(), Refusal> {
    // Listed chains were counted when the operator listed them.
    if matches!(key.policy.chains, Chains::Listed(_)) {
        return Ok(());
    }

    // Avoid counting if there can't be too many chains, or if this chain isn't new.
    if key.watermarks.len() < CHAINS_MAX || key.highest_watermark(chain).is_some() {
        return Ok(());
    }

    let chains: BTreeSet<ChainId> = key.watermarks.keys().map(|(chain, _)| *chain).collect();
    if chains.len() >= CHAINS_MAX {
        return Err(Refusal::TooManyChains { limit: CHAINS_MAX });
    }
    Ok(())
}

/// The point from which a rise is measured. Baselines are ordered by level, then by time.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
struct Baseline {
    level: Level,
    at_s: u64,
}

impl Baseline {
    fn from_watermark(key: &EnrolledKey, chain: ChainId, kind: Kind) -> Option<Self> {
        let watermark = key.watermarks.get(&(chain, kind))?;
        Some(Self {
            level: watermark.level_round.level,
            at_s: watermark.raised_at_s,
        })
    }

    fn from_first_level(key: &EnrolledKey, chain: ChainId) -> Option<Self> {
        let level = key.policy.chains.first_level(chain)?;
        // Zero means "not set", and says nothing about how far the chain has advanced.
        if level == Level::ZERO {
            return None;
        }

        Some(Self {
            level,
            at_s: key.chains_at_s,
        })
    }
}
