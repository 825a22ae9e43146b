//! Points out signing policies that no command chooses by default.
//!
//! These are only notes, because the operator may have chosen them on purpose.

use crate::{Code, Facts, KeyView, Problem, Severity};

pub(super) fn diagnose(facts: &Facts) -> impl Iterator<Item = Problem> {
    facts.enabled_keys().filter_map(|key| {
        Some(Problem {
            is_advisory: true,
            ..open_key(facts, key)?.with_key(key.hash)
        })
    })
}

fn open_key(facts: &Facts, key: KeyView<'_>) -> Option<Problem> {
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
