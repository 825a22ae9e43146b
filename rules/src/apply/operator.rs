//! Applies operator commands, such as enrolling a key, editing its policy or raising its
//! watermarks.
//!
//! Commands are atomic: a refused command leaves the state unchanged. Many of the helpers here can
//! fail halfway, so a command that targets a key runs them on a copy, and stores it only on
//! success.

use tezos::{ChainId, Curve, Kind, Level, LevelRound, PublicKeyHash, Round};

use super::{bakers, close_up_to, nodes};
use crate::command::{
    AUTHORIZED_KEYS_MAX, ApplyOutcome, Edit, Enrollment, IMPORTS_MAX, LimitedItem, OperatorCommand,
    Refusal,
};
use crate::mutant::{self, Mutant};
use crate::policy::check_chain;
use crate::state::{
    Backup, CHAINS_MAX, Chains, EnrolledKey, KEYS_MAX, KeyRole, Policy, SignatureMode, State,
};

pub(super) fn apply(
    state: &mut State,
    command: &OperatorCommand,
    at_s: u64,
) -> Result<ApplyOutcome, Refusal> {
    let Some(hash) = command.key() else {
        return execute(state, command, at_s);
    };

    // The command might add a second baker. Note the current one first, because the rules for
    // redundant bakers need to know who received the signatures so far.
    let sole_baker = state
        .keys
        .get(&hash)
        .and_then(|key| key.policy.sole_authorized_key());
    let outcome = execute(state, command, at_s)?;
    bakers::sync_records(state, hash, sole_baker);
    Ok(outcome)
}

fn execute(
    state: &mut State,
    command: &OperatorCommand,
    at_s: u64,
) -> Result<ApplyOutcome, Refusal> {
    match command {
        OperatorCommand::Enroll(enrollment) => enroll(state, enrollment, at_s),
        OperatorCommand::Edit {
            key,
            generation,
            edit,
        } => update_key(state, *key, *generation, |key| edit_policy(key, edit, at_s)),
        OperatorCommand::Disable { key, generation }
        | OperatorCommand::Enable { key, generation } => {
            update_key(state, *key, *generation, |key| {
                key.enabled = matches!(command, OperatorCommand::Enable { .. });
                Ok(())
            })
        }
        OperatorCommand::RaiseWatermark {
            key,
            generation,
            chain,
            kind,
            level,
        } => update_key(state, *key, *generation, |key| {
            raise_watermarks(key, *chain, *kind, *level, at_s)
        }),
        OperatorCommand::Format { format } => {
            state.format = state.format.max(*format);
            Ok(ApplyOutcome::APPLIED_TO_CLUSTER)
        }
        OperatorCommand::ChangeNodes { join, leave } => nodes::change(state, join, leave),
        OperatorCommand::BackedUp { entry } => {
            state.backup = Some(Backup {
                at_s,
                entry: *entry,
            });
            Ok(ApplyOutcome::APPLIED_TO_CLUSTER)
        }
        OperatorCommand::LostCluster { id, add, signed } => {
            state.lost_clusters.entry(*id).or_default().merge(add);

            close_lost_cluster_levels(state, signed, at_s);
            Ok(ApplyOutcome::APPLIED_TO_CLUSTER)
        }
    }
}

/// [Closes](crate::state::WatermarkState::Closed) everything up to the highest levels that a
/// replaced cluster may have `signed`.
///
/// This is safe however late or often the levels are reported, so generations are neither checked
/// nor incremented.
fn close_lost_cluster_levels(
    state: &mut State,
    signed: &[(PublicKeyHash, ChainId, Level)],
    at_s: u64,
) {
    for (hash, chain, level) in signed {
        let Some(key) = state.keys.get_mut(hash) else {
            continue;
        };

        // One key must not keep the others' levels open, so we ignore refusals. None of them leaves
        // a level signable: either the key doesn't sign on this chain, it's already past the level,
        // or it has too many chains, which is detected only after the level has been closed. A key
        // for any chain can thus exceed `CHAINS_MAX`, which storage tolerates because each
        // watermark has its own row.
        raise_watermarks(key, *chain, None, *level, at_s).ok();
    }
}

/// Applies `update` atomically, provided that the key is still at the expected `generation`.
fn update_key(
    state: &mut State,
    hash: PublicKeyHash,
    generation: u64,
    update: impl FnOnce(&mut EnrolledKey) -> Result<(), Refusal>,
) -> Result<ApplyOutcome, Refusal> {
    let key = state.keys.get_mut(&hash).ok_or(Refusal::UnknownKey)?;
    check_generation(generation, key.generation)?;

    let mut changed = key.clone();
    update(&mut changed)?;
    changed.generation = changed.generation.saturating_add(1);

    *key = changed;
    Ok(ApplyOutcome::Applied {
        generation: key.generation,
    })
}

fn check_generation(expected: u64, actual: u64) -> Result<(), Refusal> {
    if mutant::active(Mutant::GenerationIgnored) {
        return Ok(());
    }

    if expected == actual {
        Ok(())
    } else {
        Err(Refusal::Generation { expected, actual })
    }
}

/// Enrolls a new key, or re-enrolls a disabled one. A re-enrolled key keeps its watermarks, and the
/// higher of its old and new [first levels](Chains) applies.
fn enroll(state: &mut State, enrollment: &Enrollment, at_s: u64) -> Result<ApplyOutcome, Refusal> {
    let hash = enrollment.public_key.hash();
    let known = state.keys.get(&hash);
    check_generation(enrollment.generation, known.map_or(0, |key| key.generation))?;

    let mut key = match known {
        None => {
            let count = state.keys.len().saturating_add(1);
            check_limit(LimitedItem::Keys, count, KEYS_MAX)?;
            EnrolledKey::new(
                enrollment.public_key.clone(),
                enrollment.policy.clone(),
                at_s,
            )
        }
        Some(key) if key.enabled && enrollment.imports.is_empty() => {
            return Err(Refusal::AlreadyEnrolled);
        }
        Some(key) if key.enabled => return Err(Refusal::ImportIntoEnabled),
        Some(key) => key.clone(),
    };

    // The mode and the chains are compared with the old policy, so they must change before it's
    // replaced. The imports come last, because the new policy must allow their chains.
    change_signature_mode(&mut key, enrollment.policy.signatures, at_s)?;
    let chains = enrollment.policy.chains.no_lower_than(&key.policy.chains);
    change_chains(&mut key, chains.clone(), at_s)?;
    key.policy = Policy {
        chains,
        ..enrollment.policy.clone()
    };
    check_new_policy(&key)?;
    import_watermarks(&mut key, enrollment, at_s)?;

    key.enabled = true;
    key.generation = key.generation.saturating_add(1);
    let generation = key.generation;
    state.keys.insert(hash, key);
    Ok(ApplyOutcome::Applied { generation })
}

/// Closes every imported level and round, even if this cluster has granted a message there, because
/// we don't know which message the other signer signed.
fn import_watermarks(
    key: &mut EnrolledKey,
    enrollment: &Enrollment,
    at_s: u64,
) -> Result<(), Refusal> {
    check_limit(LimitedItem::Imports, enrollment.imports.len(), IMPORTS_MAX)?;

    for import in &enrollment.imports {
        if mutant::active(Mutant::ImportNotClosed) {
            continue;
        }

        let last = LevelRound::new(import.level, import.round.unwrap_or(Round::MAX));
        check_chain(key, import.chain)?;
        for kind in selected_kinds(import.kind) {
            close_up_to(key, import.chain, kind, last, at_s);
        }
    }

    check_chain_count(key)
}

fn edit_policy(key: &mut EnrolledKey, edit: &Edit, at_s: u64) -> Result<(), Refusal> {
    if let Some(signatures) = edit.signatures {
        change_signature_mode(key, signatures, at_s)?;
    }
    if let Some(chains) = &edit.chains {
        check_first_levels(key, chains)?;
        change_chains(key, chains.clone(), at_s)?;
    }

    key.policy = edit.clone().applied_to(key.policy.clone());
    check_new_policy(key)
}

/// Switches the signature mode, and closes everything up to round 0 of the level after each high
/// watermark.
///
/// Grants issued in the old mode can still be in flight. Granting the same message again in the new
/// mode could release a second, different signature for it.
///
/// All of those grants are at or below the watermark, so closing up to the next level is more than
/// they require, and costs a running baker that level's round 0. The margin still can't shrink
/// without a new log format, because every version must derive the same state from the same log.
fn change_signature_mode(
    key: &mut EnrolledKey,
    signatures: SignatureMode,
    at_s: u64,
) -> Result<(), Refusal> {
    if signatures == key.policy.signatures {
        return Ok(());
    }
    key.policy.signatures = signatures;

    let watermarks: Vec<_> = key
        .watermarks
        .iter()
        .map(|(chain_and_kind, watermark)| (*chain_and_kind, watermark.level_round))
        .collect();
    for ((chain, kind), watermark) in watermarks {
        let level = watermark
            .level
            .next()
            .ok_or(Refusal::NoLevelAbove { watermark })?;
        close_up_to(key, chain, kind, LevelRound::new(level, Round::ZERO), at_s);
    }
    Ok(())
}

/// Checks that any first level that `chains` lowers stays above the key's high watermarks.
///
/// Lowering lets an operator correct a first level that was set too high. Unchanged and raised
/// first levels are exempt, because the watermarks of a key in use are normally past them.
fn check_first_levels(key: &EnrolledKey, chains: &Chains) -> Result<(), Refusal> {
    for chain in key.known_chains() {
        if let Some(old_level) = key.policy.chains.first_level(chain)
            && let Some(first_level) = chains.first_level(chain)
            && let Some(watermark) = key.highest_watermark(chain)
            && first_level < old_level
            && first_level <= watermark.level
        {
            return Err(Refusal::FirstLevelTooLow {
                chain,
                first_level,
                watermark,
            });
        }
    }
    Ok(())
}

/// Replaces the chains on which the key can sign.
fn change_chains(key: &mut EnrolledKey, chains: Chains, at_s: u64) -> Result<(), Refusal> {
    // Removing a chain discards its first level. Preserve it as a watermark, so that adding the
    // chain again can't reopen the levels below. `Chains::Any` names no chains, so its first level
    // survives only on those that have a watermark, as `docs/operate/signing-policies.md` warns.
    for chain in key.known_chains() {
        if chains.first_level(chain).is_none() {
            close_below_first_level(key, chain, at_s);
        }
    }

    if key.policy.chains != chains {
        key.policy.chains = chains;
        key.chains_at_s = at_s;
    }
    check_chain_count(key)
}

fn close_below_first_level(key: &mut EnrolledKey, chain: ChainId, at_s: u64) {
    let Some(first_level) = key.policy.chains.first_level(chain) else {
        return;
    };
    let Some(below) = first_level.get().checked_sub(1).and_then(Level::new) else {
        return;
    };

    for kind in Kind::ALL {
        close_up_to(key, chain, *kind, LevelRound::new(below, Round::MAX), at_s);
    }
}

/// Closes every level up to and including `level`, unless all selected watermarks are already
/// there.
fn raise_watermarks(
    key: &mut EnrolledKey,
    chain: ChainId,
    kind: Option<Kind>,
    level: Level,
    at_s: u64,
) -> Result<(), Refusal> {
    check_chain(key, chain)?;
    let last = LevelRound::new(level, Round::MAX);

    // `None` sorts first, so a kind without a watermark always leaves something to raise.
    let lowest = selected_kinds(kind)
        .map(|kind| key.watermark(chain, kind))
        .min()
        .flatten();
    if let Some(watermark) = lowest
        && watermark >= last
    {
        return Err(Refusal::AlreadyHigher { watermark });
    }

    for kind in selected_kinds(kind) {
        close_up_to(key, chain, kind, last, at_s);
    }
    check_chain_count(key)
}

/// Returns the selected kind, or every kind if none is selected.
fn selected_kinds(selection: Option<Kind>) -> impl Iterator<Item = Kind> {
    Kind::ALL
        .iter()
        .copied()
        .filter(move |kind| selection.is_none_or(|selected| selected == *kind))
}

fn check_chain_count(key: &EnrolledKey) -> Result<(), Refusal> {
    check_limit(LimitedItem::Chains, key.known_chains().len(), CHAINS_MAX)
}

const fn check_limit(item: LimitedItem, count: usize, limit: usize) -> Result<(), Refusal> {
    if count <= limit {
        return Ok(());
    }
    Err(Refusal::TooMany { item, count, limit })
}

fn check_new_policy(key: &EnrolledKey) -> Result<(), Refusal> {
    let count = key.policy.authorized_keys.len();
    check_limit(LimitedItem::AuthorizedKeys, count, AUTHORIZED_KEYS_MAX)?;

    match key.policy.role {
        KeyRole::Baker | KeyRole::Consensus => Ok(()),
        KeyRole::Companion if can_be_companion(key) => Ok(()),
        KeyRole::Companion => Err(Refusal::CompanionPolicy),
    }
}

/// Returns whether `key` is a BLS key whose policy allows nothing but attestations.
fn can_be_companion(key: &EnrolledKey) -> bool {
    let policy = &key.policy;
    key.public_key.curve() == Curve::Bls12_381
        && policy.kinds.iter().all(|kind| *kind == Kind::Attestation)
        && policy.operations.is_empty()
        && policy.ballots.is_empty()
}
