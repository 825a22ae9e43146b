//! Tells the operator what they are about to confirm, where a command's options don't show it.

use node::admin::objections::diagnosis;
use rules::change::{Effect, Evidence, Objection, first_open_level, handover};
use tezos::PublicKeyHash;

use crate::ui::output;

/// Warns about the objections that an option or the operator's confirmation overrides.
pub(super) fn warn_about_overrides(overridden: &[(PublicKeyHash, Objection)]) {
    for (key, objection) in overridden {
        output::danger(&diagnosis(*key, *objection));
    }
}

pub(super) fn warn_if_handover_is_unverifiable(effect: &Effect, evidence: &Evidence) {
    if handover::is_unverifiable(effect, evidence) {
        output::danger(&format!(
            "this lifts the safety stop of {}, because the imported watermarks are newer. Without \
             `octez_node` for its chain, Quorate cannot confirm that another signer has used the \
             key, or that it has stopped",
            effect.key
        ));
    }
}

/// Prints the first level that is really in force, wherever the policy names a lower one.
pub(super) fn show_first_levels(effect: &Effect) {
    for chain in effect.chains() {
        let in_policy = effect.after.policy.chains.first_level(chain);
        let is_changed = effect
            .before
            .as_ref()
            .is_none_or(|before| before.policy.chains.first_level(chain) != in_policy);

        if (is_changed || effect.enables())
            && let Some(level) = first_open_level(&effect.after, chain)
            && in_policy < Some(level)
        {
            output::paragraph(&format!(
                "On {chain}, {} can sign only from level {level}, because its high watermarks \
                 close the levels below it.",
                effect.key
            ));
        }
    }
}
