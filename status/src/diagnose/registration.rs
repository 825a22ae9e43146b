//! Finds the enrolled consensus and companion keys that their delegate has yet to register.
//!
//! The chain lists a delegate's keys, but can't say which delegate a key belongs to. We can
//! therefore compare a key only with the delegates that the cluster already knows.

use std::collections::BTreeSet;

use rules::state::KeyRole;
use tezos::{Curve, PublicKeyHash};

use crate::indexed_facts::IndexedFacts;
use crate::{Code, DelegateKey, KeyView, Problem, Severity, manual};

/// Returns whether a key is still waiting to be registered.
pub(crate) fn is_unregistered(facts: &IndexedFacts<'_>, key: KeyView<'_>) -> bool {
    // A key that has attested was registered, if perhaps by a delegate that we don't know.
    let has_delegate = key.confirmed_baker().is_some() || key.last_attestation_age_s().is_some();
    key.enabled && key.policy.role != KeyRole::Baker && !has_delegate && facts.has_compared(key)
}

/// Reports the unregistered companions among `keys`, if a baker needs one.
pub(super) fn diagnose(facts: &IndexedFacts<'_>, keys: &[KeyView<'_>]) -> Vec<Problem> {
    let enabled = facts.enabled_keys().map(|key| key.hash).collect();
    let lone_key = facts.bakers.values().find_map(|baker| {
        let consensus = key_without_companion(&baker.registration.keys, &enabled)?;
        Some((baker.address(), consensus))
    });
    let Some((baker, consensus)) = lone_key else {
        return Vec::new();
    };

    keys.iter()
        .filter(|key| key.policy.role == KeyRole::Companion && is_unregistered(facts, **key))
        .map(|key| unused_companion(key.hash, baker, consensus))
        .collect()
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
