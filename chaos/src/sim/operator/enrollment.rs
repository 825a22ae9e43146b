//! Converts a planned key into an enrollment command, and into its description for the checker.

use checker::history;
use checker::history::HighWatermark;
use rules::command::{Enrollment, ImportedWatermark};
use rules::state::{Chains, KeyRole, Policy};
use tezos::{Kind, Level, Round};

use crate::convert;
use crate::sim::key_plan::{ImportedLevel, KeyPlan};
use crate::sim::keys::pair;
use crate::sim::plan::{MAINNET, OTHER_CHAIN};

/// Describes a planned key for the checker, including the watermarks that it imports.
#[must_use]
pub fn history_key(plan: &KeyPlan) -> Option<history::Key> {
    let mut key = enrolled_key(&enrollment(plan, 0, None)?);
    if let Some(ImportedLevel { level, round }) = plan.import {
        key.closed = Kind::ALL
            .iter()
            .map(|kind| HighWatermark {
                key: key.key.clone(),
                chain: MAINNET.to_string(),
                kind: convert::kind(*kind),
                level: level.into(),
                round: round.unwrap_or(Round::MAX.get()).into(),
                digest: String::new(),
            })
            .collect();
    }
    Some(key)
}

/// Describes an enrollment for the checker, without any imported watermarks.
pub fn enrolled_key(enrollment: &Enrollment) -> history::Key {
    let first_levels = [MAINNET, OTHER_CHAIN]
        .into_iter()
        .filter_map(|chain| {
            let level = enrollment.policy.chains.first_level(chain)?;
            Some((chain.to_string(), level.get().into()))
        })
        .collect();

    history::Key {
        key: enrollment.public_key.hash().to_string(),
        public_key: enrollment.public_key.to_string(),
        signatures: convert::signature_mode(enrollment.policy.signatures),
        first_levels,
        closed: Vec::new(),
    }
}

/// Returns `None` if the plan names an unknown test key or an invalid first level.
pub(in crate::sim) fn enrollment(
    plan: &KeyPlan,
    generation: u64,
    import: Option<ImportedLevel>,
) -> Option<Enrollment> {
    let pair = pair(plan.curve, plan.set)?;
    let chains = match Level::new(plan.first_level)? {
        Level::ZERO => Chains::Any {
            first_level: Level::ZERO,
        },
        level => Chains::Listed([(MAINNET, level)].into()),
    };
    let imports = import.and_then(|ImportedLevel { level, round }| {
        Some(ImportedWatermark {
            chain: MAINNET,
            kind: None,
            level: Level::new(level)?,
            round: round.and_then(Round::new),
        })
    });

    let kinds = if plan.role == KeyRole::Companion {
        [Kind::Attestation].into()
    } else {
        Kind::ALL.iter().copied().collect()
    };

    Some(Enrollment {
        generation,
        public_key: pair.public().clone(),
        policy: Policy {
            role: plan.role,
            signatures: plan.signatures,
            kinds,
            operations: [].into(),
            ballots: [].into(),
            chains,
            authorized_keys: plan.authorized_keys(),
        },
        imports: imports.into_iter().collect(),
    })
}
