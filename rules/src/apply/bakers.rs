//! Lets several bakers use one key. A baker is the authorized key that has signed a request.
//!
//! Octez asks for its attestation before it has seen a prequorum. So each baker that got one may be
//! locked on its payload, and only that baker knows.
//!
//! **Invariant:** if a baker gets an attestation, the key makes no preattestation for a later round
//! of that level unless this baker asks for it. This file only adds refusals, and a baker that is
//! alone gets none of them. A command that removes a baker also removes what is known of its votes.

use tezos::{Kind, PublicKeyHash, Round};

use super::{advance, check_policy};
use crate::command::{Advance, ApplyOutcome, Refusal};
use crate::mutant::{self, Mutant};
use crate::state::{BakerRecord, EnrolledKey, SignatureMode, State};

/// Decides whether a baker gets the signature of a consensus message.
pub(super) fn advance_for(
    state: &mut State,
    baker: Option<PublicKeyHash>,
    request: &Advance,
    proposed: SignatureMode,
    at_s: u64,
) -> Result<ApplyOutcome, Refusal> {
    let (format, tells_apart) = (state.format, state.tells_bakers_apart(&request.key));
    let key = state
        .keys
        .get_mut(&request.key)
        .ok_or(Refusal::UnknownKey)?;
    if !tells_apart {
        return advance(key, format, request, proposed, at_s);
    }
    // The authorized keys may have changed since the leader has checked the request.
    let baker = baker.ok_or(Refusal::NotAuthenticated)?;
    if !key.policy.clients().contains(&baker) {
        return Err(Refusal::BadAuthentication);
    }
    let Advance {
        chain,
        kind,
        level_round,
        digest,
        ..
    } = *request;
    let is_new = key
        .watermarks
        .get(&(chain, kind))
        .is_none_or(|last| last.level_round < level_round);
    if is_new && let Some(other) = missing_consent(key, baker, request) {
        check_policy(key, request)?;
        let consent = &mut key.bakers.entry((chain, baker)).or_default().consent;
        // A request that was delayed must not replace a later one.
        if consent.is_none_or(|(last, _)| last <= level_round) {
            *consent = Some((level_round, digest));
        }
        return Err(Refusal::WaitsForBaker {
            level_round,
            baker: other,
        });
    }
    if is_late_attestation(key, baker, request) {
        check_policy(key, request)?;
        return Err(Refusal::OtherBaker {
            level_round,
            is_same_round: false,
        });
    }
    match advance(key, format, request, proposed, at_s) {
        Ok(outcome) => {
            if is_new || !mutant::active(Mutant::RepeatNotNoted) {
                key.bakers
                    .entry((chain, baker))
                    .or_default()
                    .given
                    .insert(kind, level_round);
            }
            Ok(outcome)
        }
        Err(refusal @ (Refusal::Conflict { .. } | Refusal::BelowWatermark { .. }))
            if went_to_other_bakers(key, baker, request) =>
        {
            Err(Refusal::OtherBaker {
                level_round,
                is_same_round: matches!(refusal, Refusal::Conflict { .. }),
            })
        }
        Err(refusal) => Err(refusal),
    }
}

/// Returns a baker that may be locked, and has not asked for this preattestation.
fn missing_consent(
    key: &EnrolledKey,
    baker: PublicKeyHash,
    request: &Advance,
) -> Option<PublicKeyHash> {
    let Advance {
        chain,
        kind,
        level_round,
        digest,
        ..
    } = *request;
    // A lock comes from an earlier round.
    if kind != Kind::Preattestation || level_round.round == Round::ZERO {
        return None;
    }
    // The record of a baker at a later level no longer says what it got at this one.
    let may_be_locked = |record: &BakerRecord| {
        record.given.get(&Kind::Attestation).is_some_and(|last| {
            last.level == level_round.level
                || last.level > level_round.level && !mutant::active(Mutant::LaterLevelIgnored)
        })
    };
    let consents = |(other, record): &(PublicKeyHash, &BakerRecord)| {
        let is_this = |(at, of)| {
            at == level_round && (of == digest || mutant::active(Mutant::AnyBytesConsent))
        };
        *other == baker || record.consent.is_some_and(is_this)
    };
    let locked = || {
        key.bakers_on(chain)
            .filter(|(_, record)| may_be_locked(record))
    };
    if mutant::active(Mutant::OneConsentEnough) && locked().any(|it| consents(&it)) {
        return None;
    }
    locked().find(|it| !consents(it)).map(|(other, _)| other)
}

/// Returns whether this is an attestation, and another baker got a later preattestation. That one did
/// not wait for this baker, so even a repeat is too late.
fn is_late_attestation(key: &EnrolledKey, baker: PublicKeyHash, request: &Advance) -> bool {
    let mut others = key
        .bakers_on(request.chain)
        .filter(|(other, _)| *other != baker);
    request.kind == Kind::Attestation
        && others
            .any(|(_, record)| record.given.get(&Kind::Preattestation) > Some(&request.level_round))
        && !mutant::active(Mutant::LateAttestationGiven)
}

/// Returns whether only other bakers got this level and round, or a later one. Two machines with one
/// request key are one baker, so they still conflict.
fn went_to_other_bakers(key: &EnrolledKey, baker: PublicKeyHash, request: &Advance) -> bool {
    let got = || {
        key.bakers_on(request.chain)
            .filter(|(_, it)| it.given.get(&request.kind) >= Some(&request.level_round))
    };
    got().next().is_some()
        && got().all(|(other, _)| other != baker || mutant::active(Mutant::OwnConflictExcused))
}

/// Fits the records of a key to its authorized keys, after a command. `only` is the one that it had
/// before, if it had exactly one.
pub(super) fn sync_records(state: &mut State, hash: PublicKeyHash, only: Option<PublicKeyHash>) {
    let tells_apart = state.tells_bakers_apart(&hash);
    let Some(key) = state.keys.get_mut(&hash) else {
        return;
    };
    // The first baker got everything so far, and may be locked when the second one comes.
    if let Some(baker) = only {
        for (&(chain, kind), watermark) in key
            .watermarks
            .iter()
            .filter(|(_, it)| it.granted().0.is_some())
        {
            key.bakers
                .entry((chain, baker))
                .or_default()
                .given
                .insert(kind, watermark.level_round);
        }
    }
    let clients = key.policy.clients();
    key.bakers
        .retain(|(_, baker), _| tells_apart && clients.contains(baker));
}
