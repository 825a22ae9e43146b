//! The enrollment of a key, as a command and as the checker reads it.

use checker::history::{self, HighWatermark};
use rules::command::{Enrollment, ImportedWatermark};
use rules::state::{Chains, KeyRole, Policy};
use tezos::{ChainId, Kind, Level, Round};

use crate::convert;
use crate::sim::keys::pair;
use crate::sim::plan::{KeyPlan, MAINNET, OTHER_CHAIN};

/// Returns the key of a plan as the checker reads it.
#[must_use]
pub fn history_key(plan: &KeyPlan) -> Option<history::Key> {
    let key = enrolled_key(&enrollment(plan, 0, None)?);
    let closed = |(level, round): (u32, Option<u32>)| -> Vec<HighWatermark> {
        let closed = |kind: &Kind| HighWatermark {
            key: key.key.clone(),
            chain: MAINNET.to_string(),
            kind: convert::kind(*kind),
            level: level.into(),
            round: round.unwrap_or(Round::MAX.get()).into(),
            digest: String::new(),
        };
        Kind::ALL.iter().map(closed).collect()
    };
    let closed = plan.import.map(closed).unwrap_or_default();
    Some(history::Key { closed, ..key })
}

/// Returns an enrolled key as the checker reads it.
pub fn enrolled_key(enrollment: &Enrollment) -> history::Key {
    let first = |chain: ChainId| {
        let level = enrollment.policy.chains.first_level(chain)?;
        Some((chain.to_string(), level.get().into()))
    };
    history::Key {
        key: enrollment.public_key.hash().to_string(),
        public_key: enrollment.public_key.to_string(),
        signatures: convert::signature_mode(enrollment.policy.signatures),
        first_levels: [MAINNET, OTHER_CHAIN]
            .into_iter()
            .filter_map(first)
            .collect(),
        closed: Vec::new(),
    }
}

/// Returns the enrollment of a key. `None` if there is no such key or its level is invalid.
pub(in crate::sim) fn enrollment(
    plan: &KeyPlan,
    generation: u64,
    import: Option<(u32, Option<u32>)>,
) -> Option<Enrollment> {
    let pair = pair(plan.curve, plan.set)?;
    let chains = match Level::new(plan.first_level)? {
        Level::ZERO => Chains::Any {
            first_level: Level::ZERO,
        },
        level => Chains::Listed([(MAINNET, level)].into()),
    };
    let imports = import.and_then(|(level, round)| {
        Some(ImportedWatermark {
            chain: MAINNET,
            kind: None,
            level: Level::new(level)?,
            round: round.and_then(Round::new),
        })
    });
    Some(Enrollment {
        generation,
        public_key: pair.public().clone(),
        policy: Policy {
            role: KeyRole::Baker,
            signatures: plan.signatures,
            kinds: Kind::ALL.iter().copied().collect(),
            operations: [].into(),
            ballots: [].into(),
            chains,
            authorized_keys: plan.authorized_keys(),
        },
        imports: imports.into_iter().collect(),
    })
}
