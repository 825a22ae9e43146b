//! Decides what may be signed. These functions are pure: every node gets the same result for the
//! same state and entry.
//!
//! **Invariant:** no function here lowers a high watermark, removes a key, or opens a closed level
//! and round. A level that is closed by mistake costs a reward; one that is signed twice gets
//! slashed.

mod bakers;
mod nodes;
mod operator;

use std::cmp::Ordering;
use std::collections::BTreeSet;

use tezos::{ChainId, Curve, Kind, Level, LevelRound};

use crate::command::{
    Action, Advance, ApplyOutcome, PermitRequest, PermitSubject, Proposal, Record, Refusal,
};
use crate::mutant::{self, Mutant};
use crate::state::{
    CHAINS_MAX, Chains, EnrolledKey, HighWatermark, SignatureMode, State, WatermarkState,
};

pub use nodes::{SIZES, apply_membership};

/// How many levels a key may be ahead of the fastest chain, which takes a second for each level.
const LEVELS_AHEAD_MAX: u64 = 1000;

/// The maximum time that a level uses up, in seconds: more than a block takes on average.
const LEVEL_SECONDS_MAX: u64 = 15;

/// How far apart the clocks of two leaders may be, in seconds.
const CLOCK_SKEW_SECONDS_MAX: u64 = 10;

/// Applies one entry.
pub fn apply(state: &mut State, proposal: &Proposal) -> ApplyOutcome {
    let at_s = proposal.at_s;
    let outcome = match &proposal.action {
        _ if proposal.format() > state.format.max(1) => Err(Refusal::FormatNotAgreed {
            format: proposal.format(),
            agreed: state.format,
        }),
        Action::Advance(request) => {
            bakers::advance_for(state, None, request, SignatureMode::Recorded, at_s)
        }
        Action::AdvanceFor { baker, advance } => {
            bakers::advance_for(state, Some(*baker), advance, SignatureMode::Recorded, at_s)
        }
        Action::AdvanceDeterministic { baker, advance } => {
            bakers::advance_for(state, *baker, advance, SignatureMode::Deterministic, at_s)
        }
        Action::Record(record) => self::record(state, record),
        Action::Permit(request) => permit(state, request),
        Action::Command(command) => operator::apply(state, command, at_s),
    };
    outcome.unwrap_or_else(ApplyOutcome::Refused)
}

/// Decides whether a consensus message may be signed.
///
/// **Invariant:** for an automatic key, the first entry at a level and round fixes the mode along
/// with the digest. Otherwise a key file could release one signature while an HSM records another.
fn advance(
    key: &mut EnrolledKey,
    format: u16,
    request: &Advance,
    proposed: SignatureMode,
    at_s: u64,
) -> Result<ApplyOutcome, Refusal> {
    let Advance {
        chain,
        kind,
        level_round,
        digest,
        ..
    } = *request;
    let limit = match format {
        0 => check_legacy_rate,
        _ => check_rate,
    };
    let watermark = key.watermarks.get(&(chain, kind));
    // What was signed before may be returned again, also for a disabled key.
    if let Some(signature) =
        watermark.and_then(|watermark| watermark.signature_for(level_round, digest))
    {
        let signature = signature.clone();
        return Ok(ApplyOutcome::Replayed { digest, signature });
    }
    check_policy(key, request)?;

    let policy = key.policy.signatures;
    let granted = |state: &WatermarkState| ApplyOutcome::Granted {
        digest,
        signatures: granted_mode(policy, state),
    };
    let proposed_state =
        match policy == SignatureMode::Auto && proposed == SignatureMode::Deterministic {
            true => WatermarkState::GrantedDeterministic { digest },
            false => WatermarkState::Granted {
                digest,
                signature: None,
            },
        };
    match watermark.map(|watermark| (level_round.cmp(&watermark.level_round), watermark)) {
        Some((Ordering::Less, watermark)) => Err(Refusal::BelowWatermark {
            requested: level_round,
            watermark: watermark.level_round,
        }),
        Some((Ordering::Equal, watermark)) => match &watermark.state {
            WatermarkState::Closed => Err(Refusal::Closed { level_round }),
            WatermarkState::Granted { digest: other, .. }
            | WatermarkState::GrantedDeterministic { digest: other }
                if *other != digest && !mutant::active(Mutant::TwoDigestsForOneLevelRound) =>
            {
                Err(Refusal::Conflict { level_round })
            }
            _ if mutant::active(Mutant::LastEntryDecidesMode) => {
                let outcome = granted(&proposed_state);
                let watermark = HighWatermark {
                    state: proposed_state,
                    ..*watermark
                };
                key.watermarks.insert((chain, kind), watermark);
                Ok(outcome)
            }
            WatermarkState::Granted { .. } | WatermarkState::GrantedDeterministic { .. } => {
                Ok(granted(&watermark.state))
            }
        },
        Some((Ordering::Greater, _)) | None => {
            let raised_at_s = limit(key, request, at_s)?;
            check_room_for_chain(key, chain)?;
            let outcome = granted(&proposed_state);
            key.watermarks.insert(
                (chain, kind),
                HighWatermark {
                    level_round,
                    state: proposed_state,
                    raised_at_s,
                },
            );
            Ok(outcome)
        }
    }
}

/// Returns the mode of a grant, which is never `Auto`.
const fn granted_mode(policy: SignatureMode, state: &WatermarkState) -> SignatureMode {
    match (policy, state) {
        (SignatureMode::Deterministic, _) | (_, WatermarkState::GrantedDeterministic { .. }) => {
            SignatureMode::Deterministic
        }
        (SignatureMode::Recorded | SignatureMode::Auto, _) => SignatureMode::Recorded,
    }
}

/// Records a signature. The first one wins, and there is none once the high watermark has risen.
fn record(state: &mut State, record: &Record) -> Result<ApplyOutcome, Refusal> {
    let request = &record.advance;
    let key = state
        .keys
        .get_mut(&request.key)
        .ok_or(Refusal::UnknownKey)?;
    if !mutant::active(Mutant::RecordNotGated) {
        check_policy(key, request)?;
    }
    check_latest_grant(key, request)?;
    let watermark = key.watermarks.get_mut(&(request.chain, request.kind));
    let Some(WatermarkState::Granted { digest, signature }) = watermark.map(|it| &mut it.state)
    else {
        let level_round = request.level_round;
        return Err(Refusal::NeverGranted { level_round });
    };
    if mutant::active(Mutant::SecondRecordWins) {
        *signature = None;
    }
    let first = signature.get_or_insert_with(|| record.signature.clone());
    Ok(ApplyOutcome::Recorded {
        digest: *digest,
        signature: first.clone(),
    })
}

/// Checks that a key may still sign a message that was granted.
pub fn check_granted(state: &State, request: &Advance) -> Result<(), Refusal> {
    let key = state.keys.get(&request.key).ok_or(Refusal::UnknownKey)?;
    check_policy(key, request)?;
    check_latest_grant(key, request)
}

/// Checks that this is the last message that was granted for its chain and kind.
fn check_latest_grant(key: &EnrolledKey, request: &Advance) -> Result<(), Refusal> {
    let level_round = request.level_round;
    let watermark = key.watermarks.get(&(request.chain, request.kind));
    match watermark.map(|watermark| (level_round.cmp(&watermark.level_round), watermark)) {
        Some((Ordering::Less, watermark)) => Err(Refusal::Overtaken {
            requested: level_round,
            watermark: watermark.level_round,
        }),
        Some((Ordering::Greater, _)) | None => Err(Refusal::NeverGranted { level_round }),
        Some((Ordering::Equal, watermark)) => match watermark.granted().0 {
            None => Err(Refusal::Closed { level_round }),
            Some(digest) if digest == request.digest => Ok(()),
            Some(_) => Err(Refusal::Conflict { level_round }),
        },
    }
}

/// Decides whether an operation or a proof of possession may be signed.
fn permit(state: &State, request: &PermitRequest) -> Result<ApplyOutcome, Refusal> {
    let key = state.keys.get(&request.key).ok_or(Refusal::UnknownKey)?;
    check_enabled(key)?;
    check_subject(key, &request.subject)?;
    Ok(ApplyOutcome::Permitted {
        digest: request.digest,
    })
}

/// Checks that the policy of a key allows this subject.
pub fn check_subject(key: &EnrolledKey, subject: &PermitSubject) -> Result<(), Refusal> {
    match subject {
        PermitSubject::Operation { names, ballots } => {
            if let Some(name) = names.difference(&key.policy.operations).next() {
                return Err(Refusal::OperationNotAllowed { name: *name });
            }
            if let Some(ballot) = ballots.difference(&key.policy.ballots).next() {
                return Err(Refusal::BallotNotAllowed { ballot: *ballot });
            }
            Ok(())
        }
        PermitSubject::Possession if key.public_key.curve() == Curve::Bls12_381 => Ok(()),
        PermitSubject::Possession => Err(Refusal::NotBlsKey),
    }
}

fn check_policy(key: &EnrolledKey, request: &Advance) -> Result<(), Refusal> {
    let Advance { chain, kind, .. } = *request;
    let requested = request.level_round;
    check_enabled(key)?;
    let first_level = first_level(key, chain)?;
    if !key.policy.kinds.contains(&kind) {
        return Err(Refusal::KindNotAllowed { kind });
    }
    if requested.level < first_level && !mutant::active(Mutant::FirstLevelIgnored) {
        return Err(Refusal::BelowFirstLevel {
            requested,
            first_level,
        });
    }
    Ok(())
}

fn first_level(key: &EnrolledKey, chain: ChainId) -> Result<Level, Refusal> {
    let first_level = key.policy.chains.first_level(chain);
    first_level.ok_or(Refusal::ChainNotAllowed { chain })
}

const fn check_enabled(key: &EnrolledKey) -> Result<(), Refusal> {
    match key.enabled {
        true => Ok(()),
        false => Err(Refusal::Disabled),
    }
}

/// Limits how fast the levels of a key rise, so that a loop of wrong requests cannot use up years
/// of them. Returns the new [`HighWatermark::raised_at_s`].
///
/// That time is a balance: each level moves it forward by one second, and it may be up to
/// [`LEVELS_AHEAD_MAX`] seconds ahead of the clock. The time of an idle key falls behind the clock,
/// so the key can catch up with its chain, also in steps. The time of a key that follows its chain
/// must not fall behind, so each level moves it by up to [`LEVEL_SECONDS_MAX`], until it reaches
/// the clock.
///
/// The highest watermark of all kinds counts, because a kind may be idle for years. A first level
/// above zero counts as a watermark. Without either, any level is allowed.
fn check_rate(key: &EnrolledKey, request: &Advance, at_s: u64) -> Result<u64, Refusal> {
    let watermarks = Kind::ALL
        .iter()
        .filter_map(|kind| key.watermarks.get(&(request.chain, *kind)))
        .map(|watermark| (watermark.level_round.level, watermark.raised_at_s));
    let first_level = first_level_set(key, request.chain);
    let Some((level, raised_at_s)) = watermarks.chain(first_level).max() else {
        return Ok(at_s);
    };
    let latest = at_s.saturating_add(LEVELS_AHEAD_MAX);
    // No request moves the time so far ahead, so the clock was set back. The baker must not wait
    // for it.
    let set_back = raised_at_s > latest.saturating_add(CLOCK_SKEW_SECONDS_MAX);
    let raised_at_s = if set_back { at_s } else { raised_at_s };
    let rise = check_rise(request, level, latest.saturating_sub(raised_at_s))?;
    let used = |seconds: u64| raised_at_s.saturating_add(rise.saturating_mul(seconds));
    Ok(at_s.clamp(used(1), used(LEVEL_SECONDS_MAX)))
}

/// Returns the first level on a chain and when it was set, unless it is zero.
fn first_level_set(key: &EnrolledKey, chain: ChainId) -> Option<(Level, u64)> {
    let first_level = key.policy.chains.first_level(chain)?;
    (first_level > Level::ZERO).then_some((first_level, key.chains_at_s))
}

/// Returns how many levels a request is above `level`, if these are at most `limit`.
fn check_rise(request: &Advance, level: Level, limit: u64) -> Result<u64, Refusal> {
    let requested = request.level_round;
    let rise = u64::from(requested.level.get().saturating_sub(level.get()));
    match rise <= limit {
        true => Ok(rise),
        false => Err(Refusal::TooFarAhead {
            requested,
            watermark: level,
            limit,
        }),
    }
}

/// The limit of 5d0fd31, for a state of format 0. It counts only the watermark of one kind, and
/// each request may use all of it.
///
/// **Invariant:** this never changes. After an upgrade, each node applies other entries that the old
/// version has committed, and all must come to the same state.
fn check_legacy_rate(key: &EnrolledKey, request: &Advance, at_s: u64) -> Result<u64, Refusal> {
    let watermark = key
        .watermarks
        .get(&(request.chain, request.kind))
        .map(|found| (found.level_round.level, found.raised_at_s));
    let first_level = first_level_set(key, request.chain);
    let Some((level, raised_at_s)) = watermark.max(first_level) else {
        return Ok(at_s);
    };
    let limit = at_s.saturating_sub(raised_at_s).max(LEVELS_AHEAD_MAX);
    check_rise(request, level, limit)?;
    Ok(at_s)
}

/// Limits the number of chains for a key that may sign on any chain, so that requests cannot fill
/// the state.
fn check_room_for_chain(key: &EnrolledKey, chain: ChainId) -> Result<(), Refusal> {
    let is_listed = matches!(key.policy.chains, Chains::Listed(_));
    if is_listed || key.watermarks.len() < CHAINS_MAX || key.highest(chain).is_some() {
        return Ok(());
    }
    let chains: BTreeSet<ChainId> = key.watermarks.keys().map(|(chain, _)| *chain).collect();
    if chains.len() < CHAINS_MAX {
        Ok(())
    } else {
        Err(Refusal::TooManyChains { limit: CHAINS_MAX })
    }
}

/// Closes everything up to and including `level_round`, unless the high watermark is above it.
fn close_up_to(
    key: &mut EnrolledKey,
    chain: ChainId,
    kind: Kind,
    level_round: LevelRound,
    at_s: u64,
) {
    let is_closed = key.watermarks.get(&(chain, kind)).is_some_and(|watermark| {
        watermark.level_round > level_round
            || (watermark.level_round == level_round && watermark.state == WatermarkState::Closed)
    });
    if !is_closed {
        let closed = HighWatermark {
            level_round,
            state: WatermarkState::Closed,
            raised_at_s: at_s,
        };
        key.watermarks.insert((chain, kind), closed);
    }
}
