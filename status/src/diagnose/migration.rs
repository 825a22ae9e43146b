//! Explains the days during which the cluster has only new keys, and the baker still depends on
//! its previous signer.

use rules::state::KeyRole;

use super::activation::describe_activation;
use super::registration::is_unregistered;
use crate::{Code, Facts, Problem, Severity};

pub(super) fn diagnose(facts: &Facts) -> Option<Problem> {
    let is_baking = facts
        .enabled_keys()
        .any(|key| key.is_expected_to_bake() && !is_unregistered(facts, key));
    if is_baking {
        return None;
    }

    let consensus_keys = || {
        facts
            .enabled_keys()
            .filter(|key| key.policy.role != KeyRole::Companion)
    };
    if let Some(when) = consensus_keys().find_map(|key| describe_activation(facts, key)) {
        let diagnosis = format!("Your baker switches to its new keys {when}");
        return Some(Problem::new(Code::Migrating, Severity::Nothing, diagnosis).with_fix(
            "Keep your current signer running until then. Afterward, `quorate check` on the baker \
             host says when you can turn it off.",
        ));
    }

    if !consensus_keys().any(|key| is_unregistered(facts, key)) {
        return None;
    }
    let diagnosis = "Your new keys are not registered on the chain yet";
    Some(Problem::new(Code::Migrating, Severity::Nothing, diagnosis).with_command(
        "Keep your current signer running. A registration takes a minute to show here. To see the \
         remaining steps, run",
        "quorate setup",
    ))
}
