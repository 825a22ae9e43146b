//! Explains the days during which the cluster has only new keys, and the baker still depends on
//! its previous signer.

use rules::state::KeyRole;

use super::activation::describe_activation;
use super::registration::is_unregistered;
use crate::{Code, Facts, KeyFacts, Problem, Severity};

pub(super) fn diagnose(facts: &Facts) -> Option<Problem> {
    // If a key has been stopped, advice to keep another signer running could be dangerous.
    let is_in_use = |key: &KeyFacts| {
        let is_active = key.is_expected_to_bake() && !is_unregistered(facts, key);
        is_active || !key.last_signed.is_empty() || key.other_signer.is_some()
    };
    if facts.enrolled.values().any(is_in_use) {
        return None;
    }

    let consensus_keys = || {
        facts
            .enabled_keys()
            .filter(|key| key.policy.role != KeyRole::Companion)
    };
    if let Some(when) = consensus_keys().find_map(|key| describe_activation(facts, key)) {
        let diagnosis = format!("Your baker switches to its new keys {when}");
        if let Some(command) = missing_connect_command(facts) {
            let diagnosis = format!("{diagnosis}, but no load balancer is connected");
            return Some(
                Problem::new(Code::Migrating, Severity::Later, diagnosis).with_command(
                    "Keep your current signer running until then. Unless you have connected your \
                     baker in another way, run this on its host",
                    command,
                ),
            );
        }

        return Some(Problem::new(Code::Migrating, Severity::Nothing, diagnosis).with_fix(
            "Keep your current signer running until then. Afterward, `quorate check` on the baker \
             host says when you can turn it off.",
        ));
    }

    // An unlisted key with watermarks is more likely to be a retired one.
    if !consensus_keys().any(|key| is_unregistered(facts, key) && !key.has_watermarks) {
        return None;
    }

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
    Some(
        Problem::new(Code::Migrating, Severity::Nothing, diagnosis).with_command(
            format!(
                "Keep your current signer running. A registration takes a minute to show here. To \
                 see the remaining steps, {run}"
            ),
            command,
        ),
    )
}

/// The baker sends no requests during the wait, so only its load balancer shows that it is ready.
fn missing_connect_command(facts: &Facts) -> Option<&str> {
    let has_health_checks = facts
        .nodes
        .iter()
        .any(|node| !node.facts.diagnostics.health_checks.is_empty());
    facts
        .connect_command
        .as_deref()
        .filter(|_| !has_health_checks)
}
