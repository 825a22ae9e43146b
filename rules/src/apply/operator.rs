//! Applies operators' commands.

use std::collections::BTreeSet;

use tezos::{ChainId, Curve, Kind, Level, LevelRound, PublicKeyHash, Round};

use super::{bakers, close_up_to, first_level, nodes};
use crate::command::{
    AUTHORIZED_KEYS_MAX, ApplyOutcome, Edit, Enrollment, IMPORTS_MAX, LimitedItem, OperatorCommand,
    Refusal,
};
use crate::mutant::{self, Mutant};
use crate::state::{
    Backup, CHAINS_MAX, Chains, EnrolledKey, KEYS_MAX, KeyRole, Policy, SignatureMode, State,
};

pub(super) fn apply(
    state: &mut State,
    command: &OperatorCommand,
    at_s: u64,
) -> Result<ApplyOutcome, Refusal> {
    let only = command
        .key()
        .and_then(|key| state.keys.get(&key)?.policy.only_client());
    let outcome = execute(state, command, at_s)?;
    if let Some(key) = command.key() {
        bakers::sync_records(state, key, only);
    }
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
            Ok(ApplyOutcome::Applied { generation: 0 })
        }
        OperatorCommand::ChangeNodes { join, leave } => nodes::change(state, join, leave),
        OperatorCommand::BackedUp { entry } => {
            state.backup = Some(Backup {
                at_s,
                entry: *entry,
            });
            Ok(ApplyOutcome::Applied { generation: 0 })
        }
        OperatorCommand::LostCluster { id, add, signed } => {
            state.lost_clusters.entry(*id).or_default().merge(add);
            for (key, chain, level) in signed {
                if let Some(key) = state.keys.get_mut(key) {
                    // Refused if the key does not sign on this chain, or is already above the level.
                    raise_watermarks(key, *chain, None, *level, at_s).ok();
                }
            }
            Ok(ApplyOutcome::Applied { generation: 0 })
        }
    }
}

/// Changes a copy of the key, so that a command is applied whole or not at all.
fn update_key(
    state: &mut State,
    hash: PublicKeyHash,
    generation: u64,
    apply: impl FnOnce(&mut EnrolledKey) -> Result<(), Refusal>,
) -> Result<ApplyOutcome, Refusal> {
    let key = state.keys.get_mut(&hash).ok_or(Refusal::UnknownKey)?;
    check_generation(generation, key.generation)?;
    let mut changed = key.clone();
    apply(&mut changed)?;
    changed.generation = changed.generation.saturating_add(1);
    *key = changed;
    Ok(ApplyOutcome::Applied {
        generation: key.generation,
    })
}

fn check_generation(expected: u64, actual: u64) -> Result<(), Refusal> {
    if expected == actual || mutant::active(Mutant::GenerationIgnored) {
        Ok(())
    } else {
        Err(Refusal::Generation { expected, actual })
    }
}

/// Enrolls a new key, or a disabled one again. A known key keeps its watermarks, and gets the
/// higher of its old and new first levels.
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
    change_signature_mode(&mut key, enrollment.policy.signatures, at_s)?;
    let chains = higher_first_levels(&key.policy.chains, &enrollment.policy.chains);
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

fn higher_first_levels(old: &Chains, new: &Chains) -> Chains {
    match new {
        Chains::Listed(new) => {
            let higher = |(chain, level): (&ChainId, &Level)| {
                let old = old.first_level(*chain).unwrap_or(*level);
                (*chain, old.max(*level))
            };
            Chains::Listed(new.iter().map(higher).collect())
        }
        Chains::Any { first_level } => {
            let old = match old {
                Chains::Listed(old) => old.values().copied().max(),
                Chains::Any { first_level: old } => Some(*old),
            };
            Chains::Any {
                first_level: old.unwrap_or(*first_level).max(*first_level),
            }
        }
    }
}

/// Closes every imported level and round, whatever was granted there: another signer has signed it,
/// and its message is unknown.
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
        first_level(key, import.chain)?;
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

/// Closes one more level above each high watermark. Grants of the old mode may still be signed and
/// released, so nothing that they are for may be granted again in the new one.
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
        let level = watermark.level.next();
        let level = level.ok_or(Refusal::NoLevelAbove { watermark })?;
        close_up_to(key, chain, kind, LevelRound::new(level, Round::ZERO), at_s);
    }
    Ok(())
}

/// Checks that a first level that goes down stays above every high watermark.
fn check_first_levels(key: &EnrolledKey, chains: &Chains) -> Result<(), Refusal> {
    for chain in known_chains(key) {
        let old = key.policy.chains.first_level(chain);
        if let (Some(first_level), Some(watermark)) =
            (chains.first_level(chain), key.highest(chain))
            && old.is_some_and(|old| first_level < old)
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

/// Replaces the chains. What is below the first level of a removed chain is closed, so that
/// removing a chain and adding it again opens nothing.
fn change_chains(key: &mut EnrolledKey, chains: Chains, at_s: u64) -> Result<(), Refusal> {
    for chain in known_chains(key) {
        let (Some(first_level), None) = (
            key.policy.chains.first_level(chain),
            chains.first_level(chain),
        ) else {
            continue;
        };
        let Some(below) = first_level.get().checked_sub(1).and_then(Level::new) else {
            continue;
        };
        for kind in Kind::ALL {
            close_up_to(key, chain, *kind, LevelRound::new(below, Round::MAX), at_s);
        }
    }
    if key.policy.chains != chains {
        key.policy.chains = chains;
        key.chains_at_s = at_s;
    }
    check_chain_count(key)
}

/// Closes every level up to `level`.
fn raise_watermarks(
    key: &mut EnrolledKey,
    chain: ChainId,
    kind: Option<Kind>,
    level: Level,
    at_s: u64,
) -> Result<(), Refusal> {
    first_level(key, chain)?;
    let last = LevelRound::new(level, Round::MAX);
    let watermark = |kind| Some(key.watermarks.get(&(chain, kind))?.level_round);
    let lowest = selected_kinds(kind).map(watermark).min().flatten();
    if let Some(watermark) = lowest.filter(|lowest| *lowest >= last) {
        return Err(Refusal::AlreadyHigher { watermark });
    }
    for kind in selected_kinds(kind) {
        close_up_to(key, chain, kind, last, at_s);
    }
    check_chain_count(key)
}

/// Returns `kind`, or all kinds if there is none.
fn selected_kinds(kind: Option<Kind>) -> impl Iterator<Item = Kind> {
    let all = Kind::ALL.iter().copied();
    all.filter(move |one| kind.is_none_or(|kind| kind == *one))
}

/// Returns the chains that the key is listed for or has watermarks on.
fn known_chains(key: &EnrolledKey) -> BTreeSet<ChainId> {
    let mut chains: BTreeSet<_> = key.watermarks.keys().map(|(chain, _)| *chain).collect();
    if let Chains::Listed(first_levels) = &key.policy.chains {
        chains.extend(first_levels.keys());
    }
    chains
}

fn check_chain_count(key: &EnrolledKey) -> Result<(), Refusal> {
    check_limit(LimitedItem::Chains, known_chains(key).len(), CHAINS_MAX)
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
    let attestations_only = key
        .policy
        .kinds
        .iter()
        .all(|kind| *kind == Kind::Attestation)
        && key.policy.operations.is_empty()
        && key.policy.ballots.is_empty();
    match key.policy.role {
        KeyRole::Baker | KeyRole::Consensus => Ok(()),
        KeyRole::Companion if attestations_only && key.public_key.curve() == Curve::Bls12_381 => {
            Ok(())
        }
        KeyRole::Companion => Err(Refusal::CompanionPolicy),
    }
}
