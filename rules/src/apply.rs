//! Applies committed log entries to the replicated state. This is where the cluster decides whether
//! to sign.
//!
//! Every node applies every entry, so these functions must be deterministic. That includes nodes of
//! different versions, so changing the effect of an existing entry requires a new log format. The
//! only notion of time is `at_s`, the timestamp that the leader put in the entry. All changes to
//! high watermarks go through this file.
//!
//! An *advance* asks to raise a watermark for one message, a *record* stores that message's
//! signature, and a *permit* allows a message that has no watermark.
//!
//! **Invariant:** no function here lowers a high watermark, removes a key, or reopens a
//! [closed](crate::state::WatermarkState::Closed) level and round. Closing a level by mistake only
//! costs a reward, whereas double signing gets the baker slashed.

mod bakers;
mod limits;
mod nodes;
mod operator;

use std::cmp::Ordering;

use tezos::{ChainId, Digest, Kind, LevelRound, PublicKeyHash};

use crate::command::{Action, Advance, ApplyOutcome, PermitRequest, Proposal, Record, Refusal};
use crate::format::{INITIAL_FORMAT, PRE_RELEASE_FORMAT};
use crate::mutant::{self, Mutant};
use crate::policy;
use crate::state::{EnrolledKey, HighWatermark, SignatureMode, State, WatermarkState};

pub use nodes::{CLUSTER_SIZES, apply_membership};

/// Applies a committed entry to `state`, and returns the decision on it.
pub fn apply(state: &mut State, proposal: &Proposal) -> ApplyOutcome {
    // A state in `PRE_RELEASE_FORMAT` accepts entries in the initial format too.
    if proposal.format() > state.format.max(INITIAL_FORMAT) {
        return ApplyOutcome::Refused(Refusal::FormatNotAgreed {
            format: proposal.format(),
            agreed: state.format,
        });
    }

    let at_s = proposal.at_s;
    let outcome = match &proposal.action {
        Action::Advance(advance) => {
            apply_advance(state, None, advance, SignatureMode::Recorded, at_s)
        }
        Action::AdvanceFor { baker, advance } => {
            apply_advance(state, Some(*baker), advance, SignatureMode::Recorded, at_s)
        }
        Action::AdvanceDeterministic { baker, advance } => {
            apply_advance(state, *baker, advance, SignatureMode::Deterministic, at_s)
        }
        Action::Record(record) => apply_record(state, record),
        Action::Permit(request) => apply_permit(state, request),
        Action::Command(command) => operator::apply(state, command, at_s),
    };
    outcome.unwrap_or_else(ApplyOutcome::Refused)
}

/// Decides whether a consensus message can be signed for `baker`.
///
/// `baker` is the authorized key that authenticated the request. With redundant bakers, their
/// checks come before the watermark's, because even a replayed attestation can lock the baker that
/// receives it.
fn apply_advance(
    state: &mut State,
    baker: Option<PublicKeyHash>,
    request: &Advance,
    proposed_mode: SignatureMode,
    at_s: u64,
) -> Result<ApplyOutcome, Refusal> {
    let has_redundant_bakers = state.has_redundant_bakers(&request.key);
    let key = state
        .keys
        .get_mut(&request.key)
        .ok_or(Refusal::UnknownKey)?;
    if !has_redundant_bakers {
        return advance_watermark(key, state.format, request, proposed_mode, at_s);
    }

    let admitted = bakers::admit(key, baker, request)?;
    match advance_watermark(key, state.format, request, proposed_mode, at_s) {
        Ok(outcome) => {
            admitted.record_grant(key);
            Ok(outcome)
        }
        Err(refusal) => Err(admitted.explain_refusal(key, refusal)),
    }
}

/// Compares a message with the high watermark, and raises the watermark if the message is above it.
///
/// **Invariant:** for a key in `Auto` mode, the first entry at a level and round fixes the
/// signature mode along with the digest. Otherwise, a node with a key file could release one
/// signature while a node with an HSM records a different one.
///
/// `proposed_mode` matters only for such a key: `Recorded` commits the signature before releasing
/// it, and `Deterministic` doesn't. `format` is the active log format.
fn advance_watermark(
    key: &mut EnrolledKey,
    format: u16,
    request: &Advance,
    proposed_mode: SignatureMode,
    at_s: u64,
) -> Result<ApplyOutcome, Refusal> {
    let Advance {
        chain,
        kind,
        level_round,
        digest,
        ..
    } = *request;

    // Returning a recorded signature doesn't use the key, so it's allowed even if the key has since
    // been disabled.
    if let Some(watermark) = key.watermarks.get(&(chain, kind))
        && let Some(signature) = watermark.signature_for(level_round, digest)
    {
        return Ok(ApplyOutcome::Replayed {
            digest,
            signature: signature.clone(),
        });
    }

    policy::check_advance(key, request)?;

    let key_mode = key.policy.signatures;
    let proposed_state = state_for_new_grant(key_mode, proposed_mode, digest);

    if let Some(watermark) = key.watermarks.get_mut(&(chain, kind))
        && level_round <= watermark.level_round
    {
        check_retry(watermark, request)?;
        if mutant::active(Mutant::LastEntryDecidesMode) {
            watermark.state = proposed_state;
        }

        let signatures = granted_mode(key_mode, &watermark.state);
        return Ok(ApplyOutcome::Granted { digest, signatures });
    }

    // The message is above the watermark, or the first of its kind on this chain. Only such a
    // message is subject to the limits, because a retry neither raises a level nor adds a chain.
    let raised_at_s = if format == PRE_RELEASE_FORMAT {
        limits::check_legacy_rate(key, request, at_s)?
    } else {
        limits::check_rate(key, request, at_s)?
    };
    limits::check_room_for_chain(key, chain)?;

    let signatures = granted_mode(key_mode, &proposed_state);
    let raised = HighWatermark {
        level_round,
        state: proposed_state,
        raised_at_s,
    };
    key.watermarks.insert((chain, kind), raised);
    Ok(ApplyOutcome::Granted { digest, signatures })
}

/// Checks that a request at or below `watermark` repeats the very message that was last granted.
fn check_retry(watermark: &HighWatermark, request: &Advance) -> Result<(), Refusal> {
    let level_round = request.level_round;
    if level_round < watermark.level_round {
        return Err(Refusal::BelowWatermark {
            requested: level_round,
            watermark: watermark.level_round,
        });
    }

    let Some(granted) = watermark.granted_digest() else {
        return Err(Refusal::Closed { level_round });
    };
    if mutant::active(Mutant::TwoDigestsForOneLevelRound) {
        return Ok(());
    }
    if granted != request.digest {
        return Err(Refusal::Conflict { level_round });
    }
    Ok(())
}

/// Returns the state of a watermark that is raised for the message with `digest`.
fn state_for_new_grant(
    key_mode: SignatureMode,
    proposed_mode: SignatureMode,
    digest: Digest,
) -> WatermarkState {
    if key_mode == SignatureMode::Auto && proposed_mode == SignatureMode::Deterministic {
        WatermarkState::GrantedDeterministic { digest }
    } else {
        WatermarkState::Granted {
            digest,
            signature: None,
        }
    }
}

/// Returns the signature mode of a grant, which is never `Auto`.
const fn granted_mode(key_mode: SignatureMode, state: &WatermarkState) -> SignatureMode {
    match (key_mode, state) {
        (SignatureMode::Deterministic, _) | (_, WatermarkState::GrantedDeterministic { .. }) => {
            SignatureMode::Deterministic
        }
        (SignatureMode::Recorded | SignatureMode::Auto, _) => SignatureMode::Recorded,
    }
}

/// Stores the first signature of a granted message, and returns that one for every later attempt.
///
/// Once the watermark has moved on, the state no longer tells whether a different signature was
/// released, so a late signature is refused.
fn apply_record(state: &mut State, record: &Record) -> Result<ApplyOutcome, Refusal> {
    let request = &record.advance;
    let key = state
        .keys
        .get_mut(&request.key)
        .ok_or(Refusal::UnknownKey)?;

    if mutant::active(Mutant::RecordNotGated) {
        return store_signature(key, record);
    }

    // An operator may have disabled the key or changed its policy while the keystore was signing.
    policy::check_advance(key, request)?;
    store_signature(key, record)
}

fn store_signature(key: &mut EnrolledKey, record: &Record) -> Result<ApplyOutcome, Refusal> {
    let request = &record.advance;
    check_latest_grant(key, request)?;

    let Some(HighWatermark {
        state: WatermarkState::Granted { digest, signature },
        ..
    }) = key.watermarks.get_mut(&(request.chain, request.kind))
    else {
        // The grant is deterministic, so its signature may have been released without a record.
        return Err(Refusal::NeverGranted {
            level_round: request.level_round,
        });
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

/// Checks that a grant is still valid: the key's policy allows the message, and the high watermark
/// hasn't moved past it.
pub fn check_granted(state: &State, request: &Advance) -> Result<(), Refusal> {
    let key = state.keys.get(&request.key).ok_or(Refusal::UnknownKey)?;
    policy::check_advance(key, request)?;
    check_latest_grant(key, request)
}

/// Checks that `request` is the most recently granted message of its chain and kind.
fn check_latest_grant(key: &EnrolledKey, request: &Advance) -> Result<(), Refusal> {
    let level_round = request.level_round;
    let Some(watermark) = key.watermarks.get(&(request.chain, request.kind)) else {
        return Err(Refusal::NeverGranted { level_round });
    };

    match level_round.cmp(&watermark.level_round) {
        Ordering::Less => Err(Refusal::Overtaken {
            requested: level_round,
            watermark: watermark.level_round,
        }),
        Ordering::Greater => Err(Refusal::NeverGranted { level_round }),
        Ordering::Equal => match watermark.granted_digest() {
            None => Err(Refusal::Closed { level_round }),
            Some(digest) if digest == request.digest => Ok(()),
            Some(_) => Err(Refusal::Conflict { level_round }),
        },
    }
}

/// Decides whether a message that has no watermark, such as a transfer, can be signed.
fn apply_permit(state: &State, request: &PermitRequest) -> Result<ApplyOutcome, Refusal> {
    let key = state.keys.get(&request.key).ok_or(Refusal::UnknownKey)?;
    policy::check_permit(key, &request.subject)?;
    Ok(ApplyOutcome::Permitted {
        digest: request.digest,
    })
}

/// Ensures that nothing can be signed at or below `level_round`, not even a retry.
fn close_up_to(
    key: &mut EnrolledKey,
    chain: ChainId,
    kind: Kind,
    level_round: LevelRound,
    at_s: u64,
) {
    let already_closed = key.watermarks.get(&(chain, kind)).is_some_and(|watermark| {
        watermark.level_round > level_round
            || (watermark.level_round == level_round && watermark.state == WatermarkState::Closed)
    });
    if already_closed {
        return;
    }

    let closed = HighWatermark {
        level_round,
        state: WatermarkState::Closed,
        raised_at_s: at_s,
    };
    key.watermarks.insert((chain, kind), closed);
}
