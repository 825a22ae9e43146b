//! Explains the days during which the cluster has only new keys, and the baker still depends on
//! its previous signer.

use rules::state::KeyRole;

use super::activation::describe_activation;
use super::registration::is_unregistered;
use crate::indexed_facts::IndexedFacts;
use crate::{Code, Delegate, Facts, KeyView, Phase, Problem, Severity};

/// The first half of the advice in [`Phase::Unknown`].
pub(super) const IF_KEYS_ARE_NEW: &str = "If this cluster's keys are new, keep your current signer \
    running, and pass the directory of their offline copy to `quorate key rotate DIR` for the \
    remaining steps.";

/// Returns the phase of a delegate's migration to the enabled keys.
pub(super) fn phase(facts: &Facts, delegate: &Delegate) -> Phase {
    // This runs for every delegate, so avoid visiting all keys if its own ones decide.
    let mut listed = delegate.keys.clone();
    listed.retain(|registered| {
        let key = facts.enrolled.get(&registered.hash);
        key.is_some_and(|key| key.enabled && key.to_own_key().is_some())
    });
    if let Some(phase) = Phase::of_listed(&listed) {
        return phase;
    }

    let may_be_its_own = |key: &KeyView<'_>| {
        key.baker_address()
            .is_none_or(|baker| baker == delegate.address)
    };
    let ours = facts.enabled_keys().filter(may_be_its_own);
    let ours = Vec::from_iter(ours.filter_map(|key| key.to_own_key()));
    Phase::of(&ours, delegate.address, &delegate.keys)
}

pub(super) fn diagnose(facts: &IndexedFacts<'_>) -> Option<Problem> {
    // This problem describes the whole cluster, so no key may be baking for any delegate. And if
    // one has been stopped, advice to keep another signer running could be dangerous.
    let is_in_use = |key: KeyView<'_>| {
        let is_active =
            key.is_expected_to_bake() && !is_unregistered(facts, key) && key.activation().is_none();
        is_active || !key.last_signed.is_empty() || key.other_signer.is_some()
    };
    if facts.all_keys().any(is_in_use) {
        return None;
    }

    let delegate = &facts.enabled_keys().find_map(KeyView::baker)?.registration;
    match phase(facts, delegate) {
        Phase::Unregistered => Some(unregistered(facts)),
        // The companion key is registered first, so it can be the only pending one.
        Phase::Pending => pending(facts).or_else(|| Some(unregistered(facts))),
        Phase::Active => None,
        Phase::Unknown => facts
            .enabled_keys()
            .any(|key| is_unregistered(facts, key))
            .then(new_or_retired),
    }
}

fn pending(facts: &IndexedFacts<'_>) -> Option<Problem> {
    let when = facts
        .enabled_keys()
        .filter(|key| key.policy.role != KeyRole::Companion)
        .find_map(|key| describe_activation(key))?;

    let diagnosis = format!("Your baker switches to its new keys {when}");
    Some(
        Problem::new(Code::Migrating, Severity::Nothing, diagnosis).with_fix(
            "Keep your current signer running until then. Afterward, `quorate check` on the baker \
         host says when you can turn it off.",
        ),
    )
}

fn new_or_retired() -> Problem {
    let diagnosis = "None of this cluster's keys is registered for your baker";
    Problem::new(Code::NotAsked, Severity::Little, diagnosis).with_command(
        format!(
            "{IF_KEYS_ARE_NEW} If they are retired, this names the keys that have replaced them"
        ),
        "quorate check",
    )
}

fn unregistered(facts: &Facts) -> Problem {
    // On a single node, `setup` would first wait for two more.
    let (run, command) = if facts.nodes.len() == 1 {
        (
            "run this with the directory of their offline copy",
            "quorate key rotate DIR",
        )
    } else {
        ("run", "quorate setup")
    };
    let diagnosis = "Your new keys are not registered on the chain yet";
    Problem::new(Code::Migrating, Severity::Nothing, diagnosis).with_command(
        format!(
            "Keep your current signer running. A registration takes a minute to show here. To \
             see the remaining steps, {run}"
        ),
        command,
    )
}
