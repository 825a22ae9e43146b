//! Finds the enrolled consensus and companion keys that their delegate has yet to register.
//!
//! The chain lists a delegate's keys, but can't say which delegate a key belongs to. We can
//! therefore compare a key only with the delegates that the cluster already knows.

use std::collections::BTreeSet;

use rules::state::KeyRole;
use tezos::{Curve, PublicKeyHash};

use crate::{Code, Delegate, DelegateKey, Facts, KeyFacts, Problem, Severity, manual};

/// Returns whether a key is still waiting to be registered.
pub(crate) fn is_unregistered(facts: &Facts, key: &KeyFacts) -> bool {
    // A key that has attested was registered, if perhaps by a delegate that we don't know.
    let has_delegate = key.delegate.is_some() || key.last_attestation_age_s().is_some();
    if !key.enabled || key.policy.role == KeyRole::Baker || has_delegate {
        return false;
    }

    let mut registered = delegates(facts, key)
        .flat_map(|delegate| &delegate.keys)
        .peekable();
    let has_compared = registered.peek().is_some()
        || on_same_chain(facts, key).any(|other| other.unlisted_by.is_some());
    has_compared && registered.all(|registered| registered.hash != key.hash)
}

pub(super) fn diagnose(facts: &Facts, key: &KeyFacts) -> Option<Problem> {
    if key.policy.role != KeyRole::Companion || !is_unregistered(facts, key) {
        return None;
    }

    let enabled = facts.enabled_keys().map(|key| key.hash).collect();
    delegates(facts, key)
        .find_map(|delegate| diagnose_unused_companion(key.hash, &delegate.keys, &enabled))
}

/// Reports a `companion` key that has never attested, if a delegate with these `registered` keys
/// needs it. A tz4 consensus key attests without DAL content unless it has a companion.
pub fn diagnose_unused_companion(
    companion: PublicKeyHash,
    registered: &[DelegateKey],
    enabled: &BTreeSet<PublicKeyHash>,
) -> Option<Problem> {
    let usable = || registered.iter().filter(|key| enabled.contains(&key.hash));
    if usable().any(|key| key.role == KeyRole::Companion) {
        return None;
    }

    let consensus = usable().find(|key| key.hash.curve() == Curve::Bls12_381)?;
    let consequence = match consensus.pending {
        Some(cycle) => format!("will lose its DAL rewards from cycle {cycle} on"),
        None => "is losing its DAL rewards".to_owned(),
    };
    let diagnosis =
        format!("The companion key {companion} is not registered, so your baker {consequence}");
    let fix = format!(
        "Run the `set companion key` command that was printed when you created the key. If you \
         no longer have it, see {}.",
        manual::section("key-rotation", "3. Register the keys")
    );

    // `Severity::Now` would suspend the monitoring pings, and so hide an outage of the baker.
    let problem = Problem::new(Code::CompanionUnregistered, Severity::Soon, diagnosis);
    Some(problem.with_key(companion).with_fix(fix))
}

pub(super) fn delegates<'a>(
    facts: &'a Facts,
    key: &KeyFacts,
) -> impl Iterator<Item = &'a Delegate> {
    on_same_chain(facts, key).filter_map(|other| other.delegate.as_ref())
}

/// Disabled keys don't count, because the chain monitor no longer refreshes their delegates.
fn on_same_chain<'a>(facts: &'a Facts, key: &KeyFacts) -> impl Iterator<Item = &'a KeyFacts> {
    facts
        .enabled_keys()
        .filter(|other| other.chain == key.chain)
}
