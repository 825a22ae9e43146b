//! Reports the pending keys that no baker is known to be ready for.
//!
//! A baker sends no request for a key until it is active, and a repair after that costs rewards.
//! Only the baker host can tell beforehand, so `quorate check` there reports what it has found.

use std::collections::BTreeMap;

use crate::indexed_facts::IndexedFacts;
use crate::phrasing::join_with_and;
use crate::{Activation, Code, KeyView, Problem, Severity};

/// Returns one problem for each group of keys that become active together.
pub(super) fn diagnose(facts: &IndexedFacts<'_>) -> Vec<Problem> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for key in facts.enabled_keys().filter(|key| !key.is_baker_ready) {
        if let Some(activation) = key.activation() {
            groups.entry(activation).or_default().push(key);
        }
    }

    groups
        .iter()
        .filter_map(|(activation, keys)| not_ready(facts, *activation, keys))
        .collect()
}

fn not_ready(
    facts: &IndexedFacts<'_>,
    activation: Activation,
    keys: &[KeyView<'_>],
) -> Option<Problem> {
    let Activation { delegate, cycle } = activation;
    let first = keys.first()?;

    // A Mainnet cycle lasts a day. If the current one is unknown, it could be the last.
    let has_time = first
        .cycle()
        .is_some_and(|current| cycle.saturating_sub(current.number) > 1);
    let severity = if has_time {
        Severity::Later
    } else {
        Severity::Soon
    };

    let diagnosis = format!(
        "Your baker {delegate} needs {} from cycle {cycle} on, and is not known to be ready",
        join_with_and(keys.iter().map(|key| key.hash))
    );
    let connect = facts
        .connect_command
        .as_deref()
        .unwrap_or("quorate connect ADDRESS");
    let fix = format!(
        "Baking stops then unless your baker has loaded its new keys. If you haven't added them to \
         its wallet, run `{connect}` on the baker host. Otherwise, run this there, adding the URL \
         of your load balancer if you manage it yourself"
    );
    Some(
        Problem::new(Code::BakerNotReady, severity, diagnosis)
            .with_key(first.hash)
            .with_command(fix, "quorate check"),
    )
}
