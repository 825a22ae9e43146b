//! Finds what would give one hacked node more than its shares.

use std::collections::BTreeMap;

use tezos::PublicKeyHash;

use crate::words::and;
use crate::{Code, Cost, Facts, Note, Problem};

pub(super) fn diagnose(facts: &Facts) -> Vec<Problem> {
    let whole = by_item(facts, |note| note.whole_keys.clone())
        .map(|(key, nodes)| whole_key(facts, key, &nodes));
    let retired = by_item(facts, |note| note.retired.clone()).map(|(key, nodes)| {
        let problem = Problem::new(
            Code::RetiredShare,
            Cost::Later,
            format!("On {nodes}, the share of {key} is of a retired split"),
        );
        problem.about(key).run(
            "Import the newest one there, or split the key again. Then run",
            "quorate key check",
        )
    });
    let extra = by_item(facts, |note| {
        note.extra_bakers
            .iter()
            .map(|(key, baker)| (*key, baker.to_string()))
            .collect()
    });
    let extra = extra.map(|((key, baker), nodes)| {
        let what = format!("On {nodes}, the share of {key} signs for {baker}, which is not its authorized key");
        Problem::new(Code::RequestKey, Cost::Later, what).about(key).run(
            "Whoever has that key and one node can sign twice. If your baker changes to it, finish that with `quorate key edit`.\n\
             Otherwise run there, with the key from the baker's machine",
            format!("quorate key trust {key} --authorized-key PUBLIC_KEY"),
        )
    });
    whole.chain(retired).chain(extra).collect()
}

/// Returns each item in the notes, with the names of the nodes that have it.
fn by_item<T: Ord>(
    facts: &Facts,
    items: impl Fn(&Note) -> Vec<T>,
) -> impl Iterator<Item = (T, String)> {
    let mut all = BTreeMap::<T, Vec<&str>>::new();
    for node in facts.nodes.iter().filter(|node| node.status.stays()) {
        items(&node.facts.note)
            .into_iter()
            .for_each(|item| all.entry(item).or_default().push(&node.name));
    }
    all.into_iter().map(|(item, nodes)| (item, and(nodes)))
}

fn whole_key(facts: &Facts, key: PublicKeyHash, nodes: &str) -> Problem {
    let what = format!("The whole key of {key} is on {nodes}, so one hacked node gets it");
    let (problem, delete) = (
        Problem::new(Code::WholeKey, Cost::Later, what).about(key),
        format!("quorate key delete {key}"),
    );
    match facts.enrolled.get(&key) {
        _ if facts.shared_keys.contains(&key) => {
            problem.run("It is shared. Keep a copy offline, then run there", delete)
        }
        Some(enrolled) if enrolled.enabled => Problem {
            cost: Cost::Little,
            ..problem
        }
        .next(
            "It is enabled. When your baker no longer needs it here, disable it, and look again.",
        ),
        Some(_) | None => problem.run(
            "It signs nothing here. Make sure that you have another copy, then run there",
            delete,
        ),
    }
}
