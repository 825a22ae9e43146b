//! Compares a key before and after a change, to find the consensus messages that the change opens
//! and the levels that it closes.

use std::collections::{BTreeMap, BTreeSet};

use tezos::{ChainId, Kind, Level, LevelRound, PublicKeyHash, Round};

use crate::command::{
    Action, ApplyOutcome, FORMAT, ImportedWatermark, OperatorCommand, Proposal, Refusal,
};
use crate::state::{Chains, EnrolledKey, State};

/// What one or more commands do to a key.
#[derive(Clone, Debug)]
pub struct Effect {
    /// The hash of the key.
    pub key: PublicKeyHash,
    /// The key before the commands, or `None` if it wasn't enrolled.
    pub before: Option<EnrolledKey>,
    /// The key after the commands.
    pub after: EnrolledKey,
    /// The watermarks that the commands import from another signer.
    pub imports: Vec<ImportedWatermark>,
}

/// Applies `commands` to a copy of the keys that they affect, and returns their combined effect on
/// each of those keys.
///
/// This assumes the newest log format, which the cluster activates before any command.
pub fn rehearse(state: &State, commands: &[OperatorCommand]) -> Result<Vec<Effect>, Refusal> {
    let affected = commands.iter().flat_map(OperatorCommand::affected_keys);
    let mut copy = State {
        keys: affected
            .filter_map(|hash| Some((hash, state.keys.get(&hash)?.clone())))
            .collect(),
        format: FORMAT,
        ..State::default()
    };

    let mut imports = BTreeMap::new();
    for command in commands {
        // The copy has nothing but keys, so it can't predict the outcome of other commands.
        if command.affected_keys().is_empty() {
            continue;
        }

        let proposal = Proposal {
            at_s: 0,
            action: Action::Command(command.clone()),
        };
        if let ApplyOutcome::Refused(refusal) = crate::apply(&mut copy, &proposal) {
            return Err(refusal);
        }
        if let OperatorCommand::Enroll(enrollment) = command {
            imports.insert(enrollment.public_key.hash(), enrollment.imports.clone());
        }
    }

    let effects = copy.keys.into_iter().map(|(key, after)| Effect {
        key,
        before: state.keys.get(&key).cloned(),
        after,
        imports: imports.remove(&key).unwrap_or_default(),
    });
    Ok(effects.collect())
}

impl Effect {
    /// Returns whether the key goes from stopped, or not enrolled, to enabled.
    #[must_use]
    pub fn enables(&self) -> bool {
        !self.after.is_stopped() && self.before.as_ref().is_none_or(EnrolledKey::is_stopped)
    }

    /// Returns whether the key becomes enabled, or can sign any consensus message that it couldn't
    /// sign before.
    #[must_use]
    pub fn opens_anything(&self) -> bool {
        self.enables()
            || self.opens_unnamed_chains()
            || self.chains().any(|chain| self.opens_from(chain).is_some())
    }

    /// Returns the lowest level on `chain` with a message that the key couldn't sign before, but
    /// can now.
    #[must_use]
    pub fn opens_from(&self, chain: ChainId) -> Option<Level> {
        let opened = Kind::ALL.iter().filter_map(|kind| {
            let after = first_open_position(&self.after, chain, *kind)?;
            let before = self
                .before
                .as_ref()
                .and_then(|before| first_open_position(before, chain, *kind));
            before
                .is_none_or(|before| after < before)
                .then_some(after.level)
        });
        opened.min()
    }

    /// Returns the highest level on `chain` that the change closes permanently.
    ///
    /// A watermark that moves up by a single level doesn't count. Changing the signature mode does
    /// that to every watermark, wherever it is.
    #[must_use]
    pub fn closes_up_to(&self, chain: ChainId) -> Option<Level> {
        let closed = Kind::ALL.iter().filter_map(|kind| {
            let after = self.after.watermark(chain, *kind)?.level;
            let before = self
                .before
                .as_ref()
                .and_then(|before| before.watermark(chain, *kind));
            before
                .is_none_or(|before| after.get().saturating_sub(before.level.get()) > 1)
                .then_some(after)
        });
        closed.max()
    }

    /// Returns the new first level on `chain` if it's lower than before. For a disabled key, this
    /// opens nothing yet, but it will once the key is enabled.
    #[must_use]
    pub fn lowers_first_level_to(&self, chain: ChainId) -> Option<Level> {
        let before = self.before.as_ref()?.policy.chains.first_level(chain)?;
        let after = self.after.policy.chains.first_level(chain)?;
        (after < before).then_some(after)
    }

    /// Returns whether reviewing this effect takes a look at `chain`. Other changes, such as
    /// revoking an authorized key, must not wait for an octez-node.
    #[must_use]
    pub fn depends_on(&self, chain: ChainId) -> bool {
        self.opens_from(chain).is_some()
            || self.closes_up_to(chain).is_some()
            || self.lowers_first_level_to(chain).is_some()
    }

    /// Returns the chains that the key's policy or watermarks name, before or after the change.
    pub fn chains(&self) -> impl Iterator<Item = ChainId> {
        let keys = self.before.iter().chain([&self.after]);
        let chains: BTreeSet<_> = keys.flat_map(EnrolledKey::known_chains).collect();
        chains.into_iter()
    }

    /// A policy for any chain also covers those that [`Self::chains`] can't list.
    fn opens_unnamed_chains(&self) -> bool {
        let first_level = |key: &EnrolledKey, kind: Kind| match key.policy.chains {
            Chains::Any { first_level } if signs(key, kind) => Some(first_level),
            Chains::Any { .. } | Chains::Listed(_) => None,
        };

        Kind::ALL.iter().any(|kind| {
            let before = self.before.as_ref().and_then(|key| first_level(key, *kind));
            first_level(&self.after, *kind)
                .is_some_and(|after| before.is_none_or(|before| after < before))
        })
    }
}

/// Returns the first level that is really in force on `chain`: the lowest at which both the policy
/// and the high watermarks let the key sign a new message.
#[must_use]
pub fn first_open_level(key: &EnrolledKey, chain: ChainId) -> Option<Level> {
    Kind::ALL
        .iter()
        .filter_map(|kind| first_open_position(key, chain, *kind))
        .map(|position| position.level)
        .min()
}

pub(super) fn first_open_position(
    key: &EnrolledKey,
    chain: ChainId,
    kind: Kind,
) -> Option<LevelRound> {
    if !signs(key, kind) {
        return None;
    }

    let first = LevelRound::new(key.policy.chains.first_level(chain)?, Round::ZERO);
    let Some(LevelRound { level, round }) = key.watermark(chain, kind) else {
        return Some(first);
    };
    let above_watermark = match round.next() {
        Some(round) => LevelRound::new(level, round),
        None => LevelRound::new(level.next()?, Round::ZERO),
    };
    Some(first.max(above_watermark))
}

fn signs(key: &EnrolledKey, kind: Kind) -> bool {
    key.enabled && key.policy.kinds.contains(&kind)
}
