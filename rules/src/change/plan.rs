//! Plans the commands that bring a key into a wanted state, for `key apply` and `key enable`.
//!
//! Their first levels come from a file or from an earlier enrollment, so they can't account for
//! what has been signed since. [`safe_first_levels`] raises them where necessary. The resulting
//! commands must still pass the [`review`](super::review()).

use tezos::{ChainId, Level, PublicKeyHash};

use super::OBSERVATION_LEVELS;
use super::evidence::{Evidence, Head};
use crate::command::{Edit, OperatorCommand};
use crate::state::{Chains, EnrolledKey, Policy};

/// Returns the commands that give an enrolled key this policy, and enable or disable it.
///
/// Disabling comes before a policy change and enabling comes after it, so that a key never signs
/// under a policy that it was only meant to have while disabled.
#[must_use]
pub fn commands(current: &EnrolledKey, policy: &Policy, enabled: bool) -> Vec<OperatorCommand> {
    let key = current.public_key.hash();
    let mut generation = current.generation;
    let mut commands = Vec::new();

    if current.enabled && !enabled {
        commands.push(OperatorCommand::Disable { key, generation });
        generation = generation.saturating_add(1);
    }

    let edit = Edit::between(&current.policy, policy);
    if edit != Edit::default() {
        commands.push(OperatorCommand::Edit {
            key,
            generation,
            edit: Box::new(edit),
        });
        generation = generation.saturating_add(1);
    }

    if !current.enabled && enabled {
        commands.push(OperatorCommand::Enable { key, generation });
    }
    commands
}

/// Raises the `wanted` first levels so that they reopen no past level, and neither skip an
/// observation period nor cut one short. `enabled` says whether the key is meant to be enabled.
#[must_use]
pub fn safe_first_levels(
    key: PublicKeyHash,
    current: Option<&EnrolledKey>,
    wanted: &Chains,
    enabled: bool,
    evidence: &Evidence,
) -> Chains {
    let is_resuming = enabled && current.is_some_and(EnrolledKey::is_stopped);

    let floors = evidence.chains.iter().filter_map(|(chain, view)| {
        let first_level = current.and_then(|current| current.policy.chains.first_level(*chain));
        let is_outdated = wanted.first_level(*chain) < view.head.level();
        let is_overtaken = is_outdated && view.attested.contains_key(&key);

        let floor = match (view.head, first_level) {
            (Head::Current(head), _) if is_resuming => end_of_observation(head),
            // A first level can drop, but only to the end of a period that starts now.
            (Head::Current(head), Some(first_level)) => first_level.min(end_of_observation(head)),
            // We have to choose the level, and another signer may be attesting the head right now.
            (Head::Current(head), None) if is_overtaken => end_of_observation(head),
            // The key is new to this chain, so nothing else keeps it out of the past.
            (Head::Current(head), None) => head,
            // We can't tell whether a period is still running, so the level must not drop at all.
            (Head::Unknown | Head::Unconfirmed(_), _) => first_level?,
        };
        Some((*chain, floor))
    });

    let mut chains = wanted.clone();
    for (chain, floor) in floors {
        if let Some(level) = first_level_mut(&mut chains, current, chain) {
            *level = floor.max(*level);
        }
    }
    chains
}

/// Returns the first level after an observation period that starts at `head`.
#[must_use]
pub fn end_of_observation(head: Level) -> Level {
    Level::new(head.get().saturating_add(OBSERVATION_LEVELS)).unwrap_or(Level::MAX)
}

/// Returns whether `key` has a first level that an observation period on `chain` could raise.
#[must_use]
pub fn can_have_period(key: &EnrolledKey, chain: ChainId) -> bool {
    first_level_mut(&mut key.policy.chains.clone(), Some(key), chain).is_some()
}

/// Returns the entry in `chains` that can be raised for `chain`.
pub(super) fn first_level_mut<'a>(
    chains: &'a mut Chains,
    current: Option<&EnrolledKey>,
    chain: ChainId,
) -> Option<&'a mut Level> {
    match chains {
        Chains::Listed(levels) => levels.get_mut(&chain),
        // This level applies to every chain, so raising it could stop signing on the others. For a
        // new key, we can't tell yet which chains it will use.
        Chains::Any { first_level } => {
            let uses_other_chains = current?.watermarks.keys().any(|(used, _)| *used != chain);
            (!uses_other_chains).then_some(first_level)
        }
    }
}
