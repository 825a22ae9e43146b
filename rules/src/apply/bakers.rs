//! Makes redundant bakers that share a key behave like a single honest baker.
//!
//! In Tenderbake, a baker that attests a payload becomes locked on it, which restricts what it can
//! preattest in later rounds. Octez requests its attestation before it has seen a prequorum, so any
//! baker that received one might be locked, and only that baker knows. We therefore wait for its
//! *consent*: its own request for the same preattestation.
//!
//! A baker is identified by the authorized key that signs its requests. These checks only add
//! refusals, and none of them affects a baker unless another one has received a signature.
//!
//! A request goes through `admit`, then the caller's watermark check, and finally `record_grant` or
//! `explain_refusal`, all while one entry is applied. Only a new preattestation needs consent,
//! because repeating one publishes nothing that the key hasn't already been allowed to sign.
//!
//! **Invariant:** once a baker has received an attestation, the key signs no preattestation for a
//! later round of that level unless that baker requests it, or an operator removes the baker.

use tezos::{Kind, Level, PublicKeyHash, Round};

use crate::command::{Advance, Refusal};
use crate::mutant::{self, Mutant};
use crate::policy;
use crate::state::{BakerRecord, EnrolledKey, State};

/// Admits a request to the watermark check, provided that it can't break another baker's lock.
///
/// A preattestation that has to wait is refused, but remembered as this baker's consent.
pub(super) fn admit<'a>(
    key: &mut EnrolledKey,
    baker: Option<PublicKeyHash>,
    request: &'a Advance,
) -> Result<AdmittedRequest<'a>, Refusal> {
    // The authorized keys may have changed since the leader authenticated the request.
    let baker = baker.ok_or(Refusal::NotAuthenticated)?;
    if !key.policy.authorized_key_hashes().contains(&baker) {
        return Err(Refusal::BadAuthentication);
    }

    let level_round = request.level_round;
    let is_new = key
        .watermarks
        .get(&(request.chain, request.kind))
        .is_none_or(|watermark| watermark.level_round < level_round);

    // A policy violation takes precedence over both refusals below. We can't check the policy up
    // front, because a recorded signature is replayed regardless of it.
    if is_new && let Some(other) = missing_consent(key, baker, request) {
        policy::check_advance(key, request)?;
        record_consent(key, baker, request);
        return Err(Refusal::WaitsForBaker {
            level_round,
            baker: other,
        });
    }

    if is_late_attestation(key, baker, request) {
        policy::check_advance(key, request)?;
        return Err(Refusal::OtherBaker {
            level_round,
            is_same_round: false,
        });
    }

    Ok(AdmittedRequest {
        baker,
        request,
        is_repeat: !is_new,
    })
}

/// A request that has passed [`admit`], and awaits the outcome of the watermark check.
pub(super) struct AdmittedRequest<'a> {
    baker: PublicKeyHash,
    request: &'a Advance,
    /// Whether the request was at or below the high watermark when it was admitted.
    is_repeat: bool,
}

impl AdmittedRequest<'_> {
    /// Remembers that the baker received the message.
    pub(super) fn record_grant(self, key: &mut EnrolledKey) {
        if mutant::active(Mutant::RepeatNotNoted) && self.is_repeat {
            return;
        }

        // Repeats count too, since a second baker can become locked on the same attestation.
        let Self { baker, request, .. } = self;
        let record = key.bakers.entry((request.chain, baker)).or_default();
        record.received.insert(request.kind, request.level_round);
    }

    /// Reports a lost race with another baker as such. That is routine, whereas a baker that
    /// conflicts with its own earlier request needs an operator's attention.
    pub(super) fn explain_refusal(self, key: &EnrolledKey, refusal: Refusal) -> Refusal {
        let is_same_round = matches!(refusal, Refusal::Conflict { .. });
        // An operator can raise the watermark too, so being below it doesn't imply a lost race.
        let is_overtaken = matches!(refusal, Refusal::BelowWatermark { .. })
            && any_baker_is_ahead(key, self.request);

        if (is_same_round || is_overtaken) && went_to_other_bakers(key, self.baker, self.request) {
            return Refusal::OtherBaker {
                level_round: self.request.level_round,
                is_same_round,
            };
        }
        refusal
    }
}

/// Finds another baker that might be locked and hasn't requested this preattestation.
fn missing_consent(
    key: &EnrolledKey,
    baker: PublicKeyHash,
    request: &Advance,
) -> Option<PublicKeyHash> {
    // A lock comes from an earlier round of the same level, so there is none in round 0.
    if request.kind != Kind::Preattestation || request.level_round.round == Round::ZERO {
        return None;
    }

    let mut locked = key
        .bakers_on(request.chain)
        .filter(|(_, record)| may_be_locked(record, request.level_round.level));
    let consents = |other, record| other == baker || has_consented(record, request);
    if mutant::active(Mutant::OneConsentEnough)
        && locked
            .clone()
            .any(|(other, record)| consents(other, record))
    {
        return None;
    }

    locked
        .find(|(other, record)| !consents(*other, record))
        .map(|(other, _)| other)
}

fn may_be_locked(record: &BakerRecord, level: Level) -> bool {
    let Some(attested) = record.received.get(&Kind::Attestation) else {
        return false;
    };
    if mutant::active(Mutant::LaterLevelIgnored) {
        return attested.level.eq(&level);
    }

    // Only the latest attestation is recorded. If it is for a later level, assume that there was
    // one at `level` too.
    attested.level >= level
}

fn has_consented(record: &BakerRecord, request: &Advance) -> bool {
    let Some((level_round, digest)) = record.consent else {
        return false;
    };
    if mutant::active(Mutant::AnyBytesConsent) {
        return level_round.eq(&request.level_round);
    }

    level_round == request.level_round && digest == request.digest
}

fn record_consent(key: &mut EnrolledKey, baker: PublicKeyHash, request: &Advance) {
    let consent = &mut key
        .bakers
        .entry((request.chain, baker))
        .or_default()
        .consent;

    // A delayed request must not overwrite the consent for a later round.
    if consent.is_none_or(|(previous, _)| previous <= request.level_round) {
        *consent = Some((request.level_round, request.digest));
    }
}

/// Returns whether `request` is an attestation that another baker's preattestation has overtaken.
///
/// That preattestation may have been granted without this baker's consent, so this baker must not
/// become locked now, not even by repeating an attestation that was already signed.
fn is_late_attestation(key: &EnrolledKey, baker: PublicKeyHash, request: &Advance) -> bool {
    if request.kind != Kind::Attestation {
        return false;
    }
    if mutant::active(Mutant::LateAttestationGiven) {
        return false;
    }

    key.bakers_on(request.chain)
        .filter(|(other, _)| *other != baker)
        .filter_map(|(_, record)| record.received.get(&Kind::Preattestation))
        .any(|preattested| *preattested > request.level_round)
}

/// Returns whether a baker has received this kind of message for a later round or level.
fn any_baker_is_ahead(key: &EnrolledKey, request: &Advance) -> bool {
    key.bakers_on(request.chain)
        .any(|(_, record)| record.received.get(&request.kind) > Some(&request.level_round))
}

/// Returns whether this level and round, or a later one, was granted to other bakers only.
///
/// Two hosts that share an authorized key count as one baker, so they still conflict.
fn went_to_other_bakers(key: &EnrolledKey, baker: PublicKeyHash, request: &Advance) -> bool {
    let recipients: Vec<_> = key
        .bakers_on(request.chain)
        .filter(|(_, record)| record.received.get(&request.kind) >= Some(&request.level_round))
        .map(|(recipient, _)| recipient)
        .collect();
    if mutant::active(Mutant::OwnConflictExcused) && recipients.contains(&baker) {
        return true;
    }

    !recipients.is_empty() && !recipients.contains(&baker)
}

/// Updates a key's baker records after a command that may have changed its authorized keys.
///
/// `sole_baker` is the key's authorized key before the command, if it had exactly one.
pub(super) fn sync_records(
    state: &mut State,
    hash: PublicKeyHash,
    sole_baker: Option<PublicKeyHash>,
) {
    let has_redundant_bakers = state.has_redundant_bakers(&hash);
    let Some(key) = state.keys.get_mut(&hash) else {
        return;
    };
    if !has_redundant_bakers {
        key.bakers.clear();
        return;
    }

    // A sole baker has no record, but it may be locked when a second baker is added. Attribute
    // every current grant to it.
    if let Some(baker) = sole_baker {
        for (&(chain, kind), watermark) in &key.watermarks {
            if watermark.granted_digest().is_some() {
                let record = key.bakers.entry((chain, baker)).or_default();
                record.received.insert(kind, watermark.level_round);
            }
        }
    }

    let authorized = key.policy.authorized_key_hashes();
    key.bakers
        .retain(|(_, baker), _| authorized.contains(baker));
}
