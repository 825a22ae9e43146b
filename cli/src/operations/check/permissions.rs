//! Points out permissions that can cost money, which are easy to leave behind after using them.

use node::admin::KeyReports;
use rules::cost::{Permission, costliest};
use rules::state::Policy;
use status::Severity;
use status::phrasing::join_with_and;
use tezos::{OperationName, PublicKeyHash};

use super::finding::{Finding, LocalCode};
use super::report::Report;

pub(super) fn check(report: &mut Report, keys: &KeyReports) {
    for hash in keys.enabled() {
        let Some(key) = keys.enrolled(hash) else {
            continue;
        };
        if key
            .policy
            .operations
            .contains(&OperationName::UpdateConsensusKey)
        {
            report.add(can_register_keys(hash));
        }
        report.extend(can_spend(hash, &key.policy));
    }
}

pub(super) fn can_register_keys(key: PublicKeyHash) -> Finding {
    let diagnosis = format!(
        "{key} can register consensus keys, so an attacker on the baker host could take your tez"
    );
    Finding::new(LocalCode::CanRegisterKeys, Severity::Nothing, diagnosis).with_command(
        "Unless you are rotating keys right now, remove `update_consensus_key` from its \
         operations. On a node, run",
        format!("quorate key edit {key} --remove-operation update_consensus_key"),
    )
}

/// Covers every costly operation except the one that has its own check code.
fn can_spend(key: PublicKeyHash, policy: &Policy) -> Option<Finding> {
    let costly = policy
        .operations
        .iter()
        .copied()
        .filter(|name| *name != OperationName::UpdateConsensusKey)
        .filter(|name| Permission::Operation(*name).risk().cost.can_spend());
    let abuse = Permission::Operation(costliest(costly.clone())?)
        .risk()
        .abuse;
    let names: Vec<_> = costly.map(OperationName::name).collect();

    let attacker = if policy.authorized_keys.is_empty() {
        "anyone who can reach a node"
    } else {
        "an attacker on the baker host"
    };
    let diagnosis = format!(
        "{key} allows {} operations, so {attacker} could {abuse}",
        join_with_and(&names)
    );
    let finding = Finding::new(LocalCode::CanSpend, Severity::Nothing, diagnosis);
    Some(finding.with_command(
        "Unless you need them right now, run this on a node",
        format!(
            "quorate key edit {key} --remove-operation {}",
            names.join(",")
        ),
    ))
}
