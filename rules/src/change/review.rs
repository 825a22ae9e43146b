//! The rules that every change to a key must pass.

use serde::{Deserialize, Serialize};
use tezos::{ChainId, Kind, Level, LevelRound};

use super::effect::{Effect, first_open_position};
use super::evidence::{Evidence, Head};
use super::handover::{self, is_above_watermarks};
use super::plan::can_have_period;
use super::stop::{Sighting, Stop};
use super::{LEVELS_ABOVE_HEAD_MAX, RECENT_LEVELS, WATCHED_LEVELS};

/// What the sender of a command vouches for. The default vouches for nothing.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct Intent {
    /// Whether the key has passed the preflight check, which looks for other signers.
    pub has_passed_preflight: bool,
    /// Whether the command can enable a disabled key.
    pub resume: Resume,
    /// Whether the operator means to close levels far above the chain head.
    pub allows_far_ahead: bool,
    /// Whether the command only makes the key match a keys file, so that disabling the key isn't a
    /// safety stop.
    pub is_from_keys_file: bool,
    /// Whether the command is part of a recovery.
    pub is_recovery: bool,
}

/// When a command can lift a safety stop, from the least to the most permissive.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Resume {
    /// The stop stays in force.
    #[default]
    Never,
    /// Only in a [handover], once the other signer has stopped.
    InHandover,
    /// The operator has asked for the stop to be lifted.
    OnPurpose,
}

/// A reason not to propose a change.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Objection {
    /// The change opens messages, but nobody has looked for another signer.
    NoPreflight,
    /// The change would enable a key that the chain monitor has disabled.
    StoppedByMonitor,
    /// The change would enable a key that the operator has disabled, and isn't a handover.
    StoppedByOperator,
    /// The change would enable a key, and nobody knows why it was disabled.
    StoppedForUnknownReason,
    /// The change builds on the empty policy of a placeholder.
    UnfinishedRecovery,
    /// The change would be a handover, but the chain doesn't show that there was another signer.
    UnconfirmedHandover,
    /// The change would let the key sign beside another signer, which has recently attested `level`.
    StillAttesting { chain: ChainId, level: Level },
    /// The change opens levels without an observation period, and the last blocks couldn't be read.
    ChainUnreadable { chain: ChainId },
    /// The change would be a handover, but another cluster says that it's still using the key.
    StillClaimed,
    /// The change leaves `level` open, although another signer has signed there.
    SignedElsewhere { chain: ChainId, level: Level },
    /// The change lowers a first level, and the new one isn't known to be above the `head`.
    LoweredIntoPast { chain: ChainId, head: Head },
    /// The change closes every level up to `level`, which is far above the `head`.
    FarAhead {
        chain: ChainId,
        level: Level,
        head: Level,
    },
}

/// Returns every objection to a change. It can be proposed only if there is none.
#[must_use]
pub fn review(effect: &Effect, intent: Intent, evidence: &Evidence) -> Vec<Objection> {
    let mut objections = Vec::new();
    if effect.opens_anything() && !intent.has_passed_preflight {
        objections.push(Objection::NoPreflight);
    }
    if builds_on_placeholder(effect, intent) {
        objections.push(Objection::UnfinishedRecovery);
    } else {
        objections.extend(lifts_safety_stop(effect, intent.resume, evidence));
    }
    // A recovery has its own check of the chain, and must work without an octez-node.
    if !intent.is_recovery {
        for objection in starts_unobserved(effect, evidence) {
            if !objections.contains(&objection) {
                objections.push(objection);
            }
        }
    }
    objections.extend(opens_signed_levels(effect, evidence));

    for (chain, view) in &evidence.chains {
        objections.extend(lowers_into_past(effect, *chain, view.head));
        if !intent.allows_far_ahead {
            objections.extend(closes_far_ahead(effect, *chain, view.head));
        }
    }
    objections
}

/// Editing a placeholder would keep the recovery from restoring its policy, and enabling one would
/// last only until the recovery disables it again.
fn builds_on_placeholder(effect: &Effect, intent: Intent) -> bool {
    let Some(before) = effect.before.as_ref().filter(|key| key.is_placeholder()) else {
        return false;
    };

    let is_enrolled_again = !before.enabled && effect.enables();
    let has_complete_policy = intent.is_recovery || intent.is_from_keys_file || is_enrolled_again;
    before.generation != effect.after.generation && !has_complete_policy
}

fn lifts_safety_stop(effect: &Effect, resume: Resume, evidence: &Evidence) -> Option<Objection> {
    if !effect.enables() {
        return None;
    }

    let before = effect.before.as_ref()?;
    let was_used_elsewhere = effect
        .imports
        .iter()
        .any(|import| is_above_watermarks(before, import.chain, import.level));

    match (evidence.stop(before)?, resume) {
        (_, Resume::OnPurpose) => None,
        (Stop::OtherSigner, _) => Some(Objection::StoppedByMonitor),
        (Stop::Unknown, _) if before.is_placeholder() => Some(Objection::UnfinishedRecovery),
        (Stop::Unknown, _) => Some(Objection::StoppedForUnknownReason),
        (Stop::Operator, Resume::InHandover) if handover::is_claimed(effect) => {
            review_handover(effect, evidence)
        }
        (Stop::Operator, _) => Some(Objection::StoppedByOperator),
        (Stop::KeysFile, _) if was_used_elsewhere => other_signer_is_active(effect, evidence),
        (Stop::KeysFile, _) => None,
    }
}

fn review_handover(effect: &Effect, evidence: &Evidence) -> Option<Objection> {
    if !handover::is_confirmed(effect, evidence) && !handover::is_unverifiable(effect, evidence) {
        return Some(Objection::UnconfirmedHandover);
    }
    other_signer_is_active(effect, evidence)
}

/// Newer watermarks aren't enough for a handover, because every fresh copy from a running signer
/// has them.
fn other_signer_is_active(effect: &Effect, evidence: &Evidence) -> Option<Objection> {
    if evidence.claimed_elsewhere.contains(&effect.key) {
        return Some(Objection::StillClaimed);
    }

    let mut attested = evidence
        .attested(effect.key)
        .map(|(chain, sighting)| (chain, sighting.position.level))
        .chain(evidence.handed_over(effect.key));
    attested.find_map(|(chain, level)| {
        let head = evidence.chains.get(&chain)?.head.level()?;
        is_recent(level, head).then_some(Objection::StillAttesting { chain, level })
    })
}

/// Without an observation period that the chain monitor watches, only the last blocks can show that
/// another signer has stopped.
fn starts_unobserved(effect: &Effect, evidence: &Evidence) -> impl Iterator<Item = Objection> {
    evidence.chains.iter().filter_map(|(&chain, view)| {
        let start = effect.opens_from(chain)?;
        // The head can have advanced a little since the period was chosen.
        let has_period = matches!(
            view.head,
            Head::Current(head) if start.get() >= head.get().saturating_add(WATCHED_LEVELS)
        );
        if has_period && evidence.monitored_chain == Some(chain) {
            return None;
        }

        let own_watermark = effect
            .before
            .as_ref()
            .and_then(|key| key.watermark(chain, Kind::Attestation));
        let foreign = view
            .attested
            .get(&effect.key)
            .filter(|attested| Some(**attested) > own_watermark);
        if let Some((&LevelRound { level, .. }, head)) = foreign.zip(view.head.level())
            && is_recent(level, head)
        {
            return Some(Objection::StillAttesting { chain, level });
        }

        // An outage must not block a key that no working octez-node could give a period either.
        let is_unchecked = !view.has_recent_blocks && can_have_period(&effect.after, chain);
        is_unchecked.then_some(Objection::ChainUnreadable { chain })
    })
}

/// Returns whether an attestation at `level` suggests that its signer is still running.
const fn is_recent(level: Level, head: Level) -> bool {
    // The head contains the attestations for the level before it.
    let quiet_levels = head.get().saturating_sub(1).saturating_sub(level.get());
    quiet_levels < RECENT_LEVELS
}

/// A known message is harmless if the key starts above its level. A gapless migration may start at
/// that very level instead, because the imported watermarks say which rounds are left.
fn opens_signed_levels(effect: &Effect, evidence: &Evidence) -> impl Iterator<Item = Objection> {
    // A stop record can be damaged, and must not block its key until the chain has caught up.
    let detected = evidence.detected(effect.key).filter(|(chain, sighting)| {
        let head = evidence
            .chains
            .get(chain)
            .and_then(|view| view.head.level());
        head.is_none_or(|head| !is_far_ahead(sighting.position.level, head))
    });
    let sightings = evidence.attested(effect.key).chain(detected);

    sightings.filter_map(|(chain, sighting)| {
        let level = sighting.position.level;
        let is_open = effect.opens_from(chain)? <= level && !is_covered(sighting, chain, effect);
        is_open.then_some(Objection::SignedElsewhere { chain, level })
    })
}

/// Returns whether the key's watermarks account for a message, because this cluster has signed that
/// far or has imported the watermarks of the signer that did.
fn is_covered(sighting: Sighting, chain: ChainId, effect: &Effect) -> bool {
    let before = effect.before.as_ref();
    if before.is_some_and(|key| key.has_granted(chain, sighting.kind, sighting.position)) {
        return true;
    }

    // Blocks don't show preattestations, but a signer that attests has been preattesting too. It
    // can have skipped the last one, so correct watermarks may leave that level itself open.
    let reopens_preattestations = first_open_position(&effect.after, chain, Kind::Preattestation)
        .is_some_and(|open| open.level < sighting.position.level);
    effect.after.watermark(chain, sighting.kind) >= Some(sighting.position)
        && !reopens_preattestations
}

/// A first level may be all that protects the levels of a previous signer, whose signatures can be
/// too old to be seen. It can therefore drop only as far as the level after the head.
fn lowers_into_past(effect: &Effect, chain: ChainId, head: Head) -> Option<Objection> {
    let first_level = effect.lowers_first_level_to(chain)?;
    let is_above_head = matches!(head, Head::Current(level) if first_level > level);
    (!is_above_head).then_some(Objection::LoweredIntoPast { chain, head })
}

fn closes_far_ahead(effect: &Effect, chain: ChainId, head: Head) -> Option<Objection> {
    // Only a recovery enrolls a stopped key. Its watermarks must not hold up the other keys.
    if effect.before.is_none() && effect.after.is_stopped() {
        return None;
    }

    let level = effect.closes_up_to(chain)?;
    let head = head.level()?;
    is_far_ahead(level, head).then_some(Objection::FarAhead { chain, level, head })
}

const fn is_far_ahead(level: Level, head: Level) -> bool {
    level.get() > head.get().saturating_add(LEVELS_ABOVE_HEAD_MAX)
}
