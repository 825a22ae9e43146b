//! Finds the enrolled consensus and companion keys that their delegate has yet to register.
//!
//! The chain lists a delegate's keys, but can't say which delegate a key belongs to. We can
//! therefore compare a key only with the delegates that the cluster already knows.

use std::collections::{BTreeMap, BTreeSet};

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
    let lone_keys: BTreeMap<_, _> = (facts.bakers.iter())
        .filter_map(|(address, baker)| {
            Some((
                *address,
                key_without_companion(&baker.registration.keys, &enabled)?,
            ))
        })
        .collect();

    keys.iter()
        .filter(|key| key.policy.role == KeyRole::Companion && is_unregistered(facts, **key))
        .filter_map(|key| {
            // A companion that nobody has named could be for any baker that lacks one.
            let (baker, consensus) = match key.baker_address() {
                Some(baker) => lone_keys.get_key_value(&baker)?,
                None => lone_keys.first_key_value()?,
            };
            Some(unused_companion(key.hash, *baker, *consensus))
        })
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
    let diagnosis = format!(
        "The companion key {companion} is not registered, so your baker {baker} {consequence}"
    );
    let fix = format!(
        "Register it with the proof from `quorate key prove-possession {companion} --baker \
         {baker}`, or without `--baker` up to protocol 026; see {}.",
        manual::section("key-rotation", "Register a key manually")
    );

    // `Severity::Now` would suspend the monitoring pings, and so hide an outage of the baker.
    let problem = Problem::new(Code::CompanionUnregistered, Severity::Soon, diagnosis);
    problem
        .with_key(companion)
        .with_delegate(baker)
        .with_fix(fix)
}
