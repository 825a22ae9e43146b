//! Finds the enrolled consensus and companion keys that their delegate has yet to register.
//!
//! The chain lists a delegate's keys, but can't say which delegate a key belongs to. We can
//! therefore compare a key only with the delegates that the cluster already knows.

use std::collections::{BTreeMap, BTreeSet};

use rules::state::KeyRole;
use tezos::{Curve, PublicKeyHash};

use crate::indexed_facts::IndexedFacts;
use crate::{Code, DelegateKey, KeyFacts, Problem, Severity, manual};

/// Returns whether a key is still waiting to be registered.
pub(crate) fn is_unregistered(facts: &IndexedFacts<'_>, key: &KeyFacts) -> bool {
    // A key that has attested was registered, if perhaps by a delegate that we don't know.
    let has_delegate = key.delegate.is_some() || key.last_attestation_age_s().is_some();
    if !key.enabled || key.policy.role == KeyRole::Baker || has_delegate {
        return false;
    }

    // Disabled keys don't count, because the chain monitor no longer refreshes their delegates.
    let chain = facts.chain_of(key);
    chain.has_key_list && !chain.keys_listing(key.hash).any(|other| other.enabled)
}

/// Reports the unregistered companions among `keys`, if a delegate on their chain needs one.
pub(super) fn diagnose(facts: &IndexedFacts<'_>, keys: &[&KeyFacts]) -> Vec<Problem> {
    let enabled = facts.enabled_keys().map(|key| key.hash).collect();
    let mut lone_key_by_chain = BTreeMap::new();

    let mut problems = Vec::new();
    for key in keys {
        if key.policy.role != KeyRole::Companion || !is_unregistered(facts, key) {
            continue;
        }

        let lone_key = lone_key_by_chain.entry(key.chain).or_insert_with(|| {
            let mut delegates = facts.chain_of(key).delegates.iter();
            delegates.find_map(|delegate| {
                let consensus = key_without_companion(&delegate.keys, &enabled)?;
                Some((delegate.address, consensus))
            })
        });
        problems.extend(
            lone_key.map(|(baker, consensus)| unused_companion(key.hash, baker, consensus)),
        );
    }
    problems
}

/// Reports a `companion` key that has never attested, if `baker` needs it beside its `registered`
/// keys.
pub fn diagnose_unused_companion(
    companion: PublicKeyHash,
    baker: PublicKeyHash,
    registered: &[DelegateKey],
    enabled: &BTreeSet<PublicKeyHash>,
) -> Option<Problem> {
    let consensus = key_without_companion(registered, enabled)?;
    Some(unused_companion(companion, baker, consensus))
}

/// Finds a tz4 consensus key that attests without DAL content, because it has no companion.
fn key_without_companion(
    registered: &[DelegateKey],
    enabled: &BTreeSet<PublicKeyHash>,
) -> Option<DelegateKey> {
    let usable = || registered.iter().filter(|key| enabled.contains(&key.hash));
    if usable().any(|key| key.role == KeyRole::Companion) {
        return None;
    }

    usable()
        .find(|key| key.hash.curve() == Curve::Bls12_381)
        .copied()
}

fn unused_companion(
    companion: PublicKeyHash,
    baker: PublicKeyHash,
    consensus: DelegateKey,
) -> Problem {
    let consequence = match consensus.pending {
        Some(cycle) => format!("will lose its DAL rewards from cycle {cycle} on"),
        None => "is losing its DAL rewards".to_owned(),
    };
    let diagnosis =
        format!("The companion key {companion} is not registered, so your baker {consequence}");
    let fix = format!(
        "Register it with the proof from `quorate key prove-possession {companion} --baker \
         {baker}`, or without `--baker` up to protocol 026; see {}.",
        manual::section("key-rotation", "Register a key manually")
    );

    // `Severity::Now` would suspend the monitoring pings, and so hide an outage of the baker.
    let problem = Problem::new(Code::CompanionUnregistered, Severity::Soon, diagnosis);
    problem.with_key(companion).with_fix(fix)
}
