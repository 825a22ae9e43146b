//! Decides whether `key enroll` merely repeats the enrollment of an enabled key.
//!
//! Such a key can't be enrolled again, but a script must be able to run twice. The command therefore
//! succeeds if it asks for nothing new. Otherwise it fails, because success would claim a change.

use node::exit::ExitError;
use rules::command::{Edit, ImportedWatermark};
use rules::cost::{Cost, Permission};
use rules::state::{EnrolledKey, Policy};
use tezos::{ChainId, Kind, LevelRound, OperationName, Round};

use crate::Result;
use crate::key_policy::describe;

/// The generation of a key that no command has changed since its enrollment.
const FIRST_GENERATION: u64 = 1;

/// What a command asks for one key, without any defaults. Omitted settings aren't compared, because a
/// later line of the same script may have changed them.
pub(super) struct Request<'a> {
    pub(super) settings: Edit,
    /// The chain whose head would determine the first level.
    pub(super) head_chain: Option<ChainId>,
    pub(super) imports: &'a [ImportedWatermark],
    pub(super) generation: Option<u64>,
}

impl Request<'_> {
    /// Fails with the first difference between this request and the enabled `key`.
    pub(super) fn check_is_repetition(&self, key: &EnrolledKey) -> Result<()> {
        let Some(difference) = self.difference(key) else {
            return Ok(());
        };
        Err(ExitError::failed(format!(
            "{} is already enrolled{difference}\nnothing was changed",
            key.public_key.hash()
        )))
    }

    fn difference(&self, key: &EnrolledKey) -> Option<String> {
        if let Some(expected) = self.generation
            && expected != key.generation
        {
            return Some(format!(
                ", and is at generation {} instead of {expected}",
                key.generation
            ));
        }
        if !self.imports.iter().all(|import| is_covered(key, import)) {
            return Some(
                " and enabled, so it can't import higher watermarks. If another signer has used \
                 it, run `quorate key disable` first"
                    .to_owned(),
            );
        }
        if let Some(chain) = self.head_chain
            && key.policy.chains.first_level(chain).is_none()
        {
            return Some(format!(
                ", but not on {chain}; add that chain with `quorate key edit`"
            ));
        }

        let wanted = self.wanted_policy(key);
        if wanted == key.policy {
            return None;
        }
        let changes = describe::edit(&key.policy, &Edit::between(&key.policy, &wanted));
        Some(format!(
            " with different settings. Update this command, or make these changes with `quorate \
             key edit`:\n{}",
            changes.join("\n")
        ))
    }

    /// Returns the requested policy, plus what the usual later steps have added to the key's own.
    fn wanted_policy(&self, key: &EnrolledKey) -> Policy {
        let mut wanted = self.settings.clone().applied_to(key.policy.clone());

        // Nothing has happened yet, so the operator is correcting a mistake, such as an extra digit.
        if key.generation == FIRST_GENERATION {
            return wanted;
        }

        // `key enable` raises the first level, and we advise allowing votes after the enrollment.
        let is_harmless =
            |name: &&OperationName| Permission::Operation(**name).risk().cost == Cost::Nothing;
        wanted.chains = wanted.chains.no_lower_than(&key.policy.chains);
        wanted
            .operations
            .extend(key.policy.operations.iter().filter(is_harmless));
        wanted.ballots.extend(&key.policy.ballots);
        wanted
    }
}

/// Returns whether the key's watermarks are at least as high as `import`.
fn is_covered(key: &EnrolledKey, import: &ImportedWatermark) -> bool {
    // An import without a round covers its whole level, and one without a kind covers every kind.
    let imported = LevelRound::new(import.level, import.round.unwrap_or(Round::MAX));
    Kind::ALL
        .iter()
        .filter(|kind| import.kind.is_none_or(|only| only == **kind))
        .all(|kind| {
            let watermark = key.watermarks.get(&(import.chain, *kind));
            watermark.is_some_and(|watermark| watermark.level_round >= imported)
        })
}
