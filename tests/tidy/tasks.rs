//! Keeps `node` from starting a long-running task whose panic nobody would notice.

use std::collections::BTreeMap;

use crate::source::modules;

/// The ways to start a task without `node::tasks::Tasks`.
const SPAWNERS: [&str; 5] = [
    "JoinSet::",
    "runtime.spawn(",
    "runtime::spawn",
    "task::spawn(",
    "tokio::spawn",
];

/// The modules that use one of them, and how often. Each of their tasks serves one request or one
/// connection, so a panic fails only that (R45), unless a watched task propagates it.
const SHORT_LIVED: [(&str, usize); 11] = [
    ("api::body", 1),
    ("cluster::gossip", 1),
    ("facts::file_check", 1),
    ("http", 1),
    ("keys::device", 1),
    ("keys::device::signer", 1),
    ("peers::accept", 1),
    ("peers::connection::client", 1),
    ("peers::peer_client", 1),
    ("sign", 1),
    ("sign::threshold", 1),
];

#[test]
fn only_short_lived_tasks_are_spawned_directly() {
    let mut found = BTreeMap::new();
    for module in modules("node") {
        let uses = SPAWNERS
            .iter()
            .flat_map(|spawner| module.code.matches(spawner))
            .count();
        if uses > 0 {
            found.insert(module.path.join("::"), uses);
        }
    }

    let allowed = SHORT_LIVED.map(|(module, uses)| (module.to_owned(), uses));
    assert_eq!(
        found,
        allowed.into(),
        "start a long-running task with `Tasks::spawn`, or list a short-lived one here"
    );
}
