//! Finds what is missing or wrong in how the nodes are set up.

use std::collections::BTreeMap;

use crate::words::and;
use crate::{Code, Cost, Facts, Fault, NodeReport, Problem};

/// The age in seconds above which a backup is too old.
const BACKUP_S: u64 = 2 * 86_400;

pub(super) fn diagnose(facts: &Facts) -> Vec<Problem> {
    let mut all = faults(facts);
    let differences = differences(facts);
    let is_named = |name| {
        facts
            .answering()
            .any(|node| node.facts.note.faults.iter().any(|it| is_setting(it, name)))
    };
    // Earlier versions do not say what they have.
    let nobody_has = |name| {
        facts.answering().all(|node| {
            node.facts
                .note
                .settings
                .get(name)
                .is_some_and(String::is_empty)
        })
    };
    if let Some(why) = facts
        .not_watched
        .as_ref()
        .filter(|_| !is_named("octez_node") && !differences.contains_key("octez_node"))
    {
        let problem = |cost| {
            Problem::new(
                Code::NotWatched,
                cost,
                format!("Nobody looks for another signer: {why}"),
            )
        };
        all.push(match nobody_has("octez_node") {
            true => problem(Cost::Little).run(
                "On one node after the other, run",
                "quorate setup --octez-node ADDRESS",
            ),
            false => problem(Cost::Later),
        });
    }
    all.extend(differences.into_values().chain(versions(facts)));
    if facts.nodes.len() == 1 {
        let problem = Problem::new(
            Code::OneNode,
            Cost::Little,
            format!(
                "If {} fails, your baker gets no signature",
                facts.own_name()
            ),
        );
        let command = if facts.connect.is_some() {
            "quorate setup"
        } else {
            "quorate invite"
        };
        all.push(problem.run("For two more machines, run", command));
    }
    if facts.backup_age_s.is_none_or(|age_s| age_s > BACKUP_S) {
        let command = if facts.is_service {
            "systemctl start quorate-backup"
        } else {
            "quorate watermarks export --out DIR"
        };
        let what = "There is no recent backup for the day when all nodes are lost";
        all.push(Problem::new(Code::NoBackup, Cost::Little, what).run("Run", command));
    }
    if nobody_has("heartbeat_url") && !facts.answering().any(|node| node.facts.note.is_scraped) {
        all.push(
            Problem::new(
                Code::NoAlert,
                Cost::Nothing,
                "No alert is set up, so nothing tells you when the baking stops",
            )
            .run(
                "Create a check at healthchecks.io (see watching.md). On one node after the other, run",
                "quorate setup --heartbeat-url URL",
            ),
        );
    }
    all
}

fn is_setting(fault: &Fault, setting: &str) -> bool {
    matches!(fault, Fault::Setting { name, .. } if name == setting)
}

/// Lists what the parts of the nodes report, each once for all nodes that have it.
fn faults(facts: &Facts) -> Vec<Problem> {
    let mut all = BTreeMap::<&Fault, Vec<&str>>::new();
    for node in facts.nodes.iter().filter(|node| node.answers()) {
        // These are the cause of another problem, and stand there.
        let lacks_key = node.lacks().next().is_some();
        let is_cause = |fault: &Fault| {
            *fault == Fault::AddressGone || lacks_key && matches!(fault, Fault::Keystore { .. })
        };
        for fault in node
            .facts
            .note
            .faults
            .iter()
            .filter(|fault| !is_cause(fault))
        {
            all.entry(fault).or_default().push(&node.name);
        }
    }
    all.into_iter()
        .map(|(one, nodes)| fault(one, &nodes))
        .collect()
}

pub(super) fn fault(fault: &Fault, nodes: &[&str]) -> Problem {
    let problem = |code, cost| Problem::new(code, cost, format!("On {}, {fault}", and(nodes)));
    match fault {
        Fault::Certificate { hours: ..=24, .. } => problem(Code::Certificate, Cost::Now),
        Fault::Certificate { .. } => problem(Code::Certificate, Cost::Later),
        Fault::Setting { name, .. } => {
            let effect = if name == "octez_node" {
                " While such a node leads, nobody looks for another signer."
            } else {
                ""
            };
            problem(Code::Setting, Cost::Later).next(format!(
                "Correct it in node.toml, or start what it names.{effect}"
            ))
        }
        Fault::OpenSigner { error } => Problem::new(
            Code::Setting,
            Cost::Later,
            format!("On {}, a baker can go around Quorate", and(nodes)),
        )
        .next(error),
        Fault::Keystore { .. } | Fault::AddressGone | Fault::Other => {
            problem(Code::Setting, Cost::Later)
        }
    }
}

/// Returns a problem for each setting that must be the same on all nodes, and is not.
fn differences(facts: &Facts) -> BTreeMap<&str, Problem> {
    let mut settings = BTreeMap::<&str, BTreeMap<&str, Vec<&str>>>::new();
    for node in facts.answering() {
        for (name, value) in &node.facts.note.settings {
            settings
                .entry(name)
                .or_default()
                .entry(value)
                .or_default()
                .push(&node.name);
        }
    }
    let problems = settings.into_iter().filter(|(_, values)| values.len() > 1).map(|(name, values)| {
        let what = match values.get("") {
            Some(nodes) => format!("The setting {name} is missing on {}, but not on all nodes", and(nodes)),
            None => format!("The setting {name} differs: {}", values.values().map(and).collect::<Vec<_>>().join(" against ")),
        };
        let next = "It matters when the leader changes. Write the same into node.toml on every node, and restart one at a \
                    time, each when the status says that a node may fail.";
        (name, Problem::new(Code::SettingsDiffer, Cost::Later, what).next(next))
    });
    problems.collect()
}

fn versions(facts: &Facts) -> Option<Problem> {
    let version = |node: &NodeReport| {
        node.version
            .as_ref()?
            .split('.')
            .map(|part| part.parse().ok())
            .collect::<Option<Vec<u64>>>()
    };
    let newest = facts.nodes.iter().filter_map(version).max();
    let outdated = facts
        .nodes
        .iter()
        .filter(|node| version(node).is_some_and(|its| Some(its) != newest));
    // The leader last, because it must transfer leadership first.
    let next = outdated.min_by_key(|node| facts.leader == Some(node.id))?;
    let problem = Problem::new(
        Code::VersionsDiffer,
        Cost::Later,
        "The nodes run different versions",
    );
    // A restart would stop all signing if no node may fail.
    (facts.may_fail > Some(0)).then(|| {
        problem.next(format!(
            "Install the newest one on {} next, and restart it.",
            next.name
        ))
    })
}
