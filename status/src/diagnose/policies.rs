//! Points out signing policies that no command chooses by default.
//!
//! These are only notes, because the operator may have chosen them on purpose.

use rules::policy::can_bake_safely;
use rules::state::Chains;
use tezos::Kind;

use crate::phrasing::{explain_tz3_risk, rotation_command};
use crate::{Code, Facts, KeyFacts, Problem, Severity};

pub(super) fn diagnose(facts: &Facts) -> impl Iterator<Item = Problem> {
    facts.enabled_keys().flat_map(|key| {
        let notes = [open_key(facts, key), tz3_bakes(facts, key)];
        notes.into_iter().flatten().map(|note| Problem {
            is_advisory: true,
            ..note.with_key(key.hash)
        })
    })
}

fn open_key(facts: &Facts, key: &KeyFacts) -> Option<Problem> {
    let hash = key.hash;
    // The shares of a threshold key authenticate each request themselves.
    let is_protected = facts.is_loopback_only || facts.shared_keys.contains(&hash);
    if is_protected || !key.policy.authorized_keys.is_empty() {
        return None;
    }

    let diagnosis = format!("Anyone who can reach a node can request signatures for {hash}");
    Some(
        Problem::new(Code::OpenKey, Severity::Nothing, diagnosis).with_command(
            "One such request can cost your baker many levels. Create an authorized key with \
             `quorate connect --request-key` on the baker host, and then require it on a node",
            format!("quorate key edit {hash} --authorized-key PUBLIC_KEY"),
        ),
    )
}

fn tz3_bakes(facts: &Facts, key: &KeyFacts) -> Option<Problem> {
    let hash = key.hash;
    let bakes = key.is_expected_to_bake() && key.policy.kinds.contains(&Kind::Block);
    // This is how `quorate dev` enrolls its keys, which have no stake.
    let is_experiment = facts.is_loopback_only && matches!(key.policy.chains, Chains::Any { .. });
    if can_bake_safely(hash) || !bakes || is_experiment {
        return None;
    }

    Some(
        Problem::new(Code::Tz3Bakes, Severity::Nothing, explain_tz3_risk(hash)).with_command(
            format!(
                "Once another key bakes for you, run `quorate key edit {hash} --remove-kind \
                 block`. To create one, with its offline copy in DIR, run this on a node"
            ),
            rotation_command(key.baker().map(|baker| baker.address)),
        ),
    )
}
