//! Finds the nodes that do not do their part, and those that soon may not.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use rules::member::{DiskHealth, Power};
use rules::state::NodeStatus;
use tezos::printed::shell;

use crate::words::{NEEDS_DEVICE, and, capital, duration};
use crate::{Code, Cost, Facts, Fault, NodeReport, Problem, Role, Silence, Stuck};

/// A client counts as a load balancer after this number of health checks.
const CHECKS_MIN: u32 = 10;

pub(super) fn diagnose(facts: &Facts) -> Vec<Problem> {
    let storing = || facts.answering().filter(|node| node.facts.stuck.is_none());
    let works = storing().any(|node| node.role == Role::Leader)
        && storing().count() > facts.voters().count() / 2;
    let cost = match works {
        false => Cost::Now,
        true if facts.has_no_spare() => Cost::Soon,
        true => Cost::Later,
    };
    if facts.may_fail.is_none() {
        return vec![alone(facts)];
    }
    let (mut all, mut well) = (Vec::new(), Vec::new());
    // A node that leaves needs no repair.
    for node in facts
        .nodes
        .iter()
        .filter(|node| node.status.stays() && !facts.is_connecting)
    {
        match cause(facts, node, cost) {
            Some(problem) => all.push(problem),
            None if node.votes && !node.draining => well.push(node),
            None => {}
        }
    }
    if all.is_empty() && !works {
        let problem = Problem::new(
            Code::NoLeader,
            cost,
            "The nodes answer, but have no leader that stores entries",
        );
        all.push(problem.run(
            "An election takes a second. If this stays, run on each node",
            "journalctl -u quorate",
        ));
    } else if all.is_empty() && facts.has_no_spare() && !facts.settling && has_signers(facts) {
        let problem = Problem::new(Code::NoSpare, cost, "No node may fail");
        all.push(match *Vec::from_iter(facts.voters().filter(|node| !node.votes_only)) {
            [only] => problem.next(format!(
                "Only {} has keys. Give a second node a keystore too. For a device, run `quorate setup --signer ADDRESS` there.",
                only.name
            )),
            _ => problem
                .run("Keep all nodes running. To see whether a key or a share is missing, run", "quorate key check"),
        });
    }
    all.extend(balancers(facts, &well));
    all.extend(facts.answering().flat_map(|node| risks(facts, node)));
    all
}

/// Returns whether each enabled key has a node that can sign with it. The others have their own problem.
fn has_signers(facts: &Facts) -> bool {
    facts
        .enrolled
        .values()
        .all(|key| !key.enabled || can_sign(facts, key.hash))
}

pub(super) fn can_sign(facts: &Facts, key: tezos::PublicKeyHash) -> bool {
    facts.settling
        || facts
            .answering()
            .any(|node| node.can_sign.get(&key) != Some(&false))
}

/// Says why this node reaches no majority.
fn alone(facts: &Facts) -> Problem {
    if let Some(moved) = facts.own().and_then(|own| moved(own, Cost::Now)) {
        return moved;
    }
    let silent: Vec<_> = facts
        .voters()
        .filter(|node| !node.answers() || node.untrusted_because.is_some())
        .collect();
    let old: Vec<_> = silent
        .iter()
        .filter(|node| node.silence == Some(Silence::OtherVersion))
        .collect();
    if !old.is_empty() {
        let what = format!(
            "The version on {} cannot talk to that on {}",
            and(old.iter().map(|it| &it.name)),
            facts.own_name()
        );
        let next = "Stop all nodes, install the newest version on each, and start them all. Nothing is lost.";
        return Problem::new(Code::OtherVersion, Cost::Now, what).next(next);
    }
    let what = format!(
        "{} reaches no majority: {} are missing",
        facts.own_name(),
        and(silent.iter().map(|it| it.describe()))
    );
    let problem = Problem::new(Code::NoMajority, Cost::Now, what);

    // The remedies go from the safest to the most dangerous. A recovery is never offered as the command to copy.
    let other_causes = "\
        Look at them first, because they may still sign. Start those that are off, and check the network.\n\
        If this node was replaced, or its cluster was recovered elsewhere, switch this node off, or you could get slashed.\n\
        Only if the others are lost for good, use `quorate recover` here, as the last resort.";
    if !facts.address_changed {
        return problem.next(other_causes);
    }
    problem.next(format!(
        "This node has moved since it joined. If the others have too, run `quorate setup` on each node, and it asks\n\
         where they are now. In a script, follow it with `quorate cluster address NAME ADDRESS`.\n{other_causes}"
    ))
}

fn moved(node: &NodeReport, cost: Cost) -> Option<Problem> {
    let what = format!(
        "{} has a new address, and the others still call {}",
        node.name,
        node.address.short()
    );
    let problem = Problem::new(Code::NewAddress, cost, what)
        .run(format!("On {}, run", node.name), "quorate setup");
    node.facts
        .note
        .faults
        .contains(&Fault::AddressGone)
        .then_some(problem)
}

/// Returns the first reason why a node would not help if another one failed.
fn cause(facts: &Facts, node: &NodeReport, cost: Cost) -> Option<Problem> {
    let name = &node.name;
    let problem =
        |code, what: &str| Problem::new(code, cost, format!("{} {what}", node.describe()));
    let keep = "Keep the other nodes running.";
    let by_peers = facts.nodes.iter().filter(|_| facts.me == Some(node.id));
    let distrust = by_peers
        .filter(|it| it.answers())
        .find_map(|it| it.facts.distrusts_us.as_ref());
    if let Some(why) = node.untrusted_because.as_ref().or(distrust) {
        let problem = problem(Code::NotTrusted, &format!("is not trusted: {why}"));
        return Some(problem.run(
            format!("{keep} If this stays, run on {name}"),
            "quorate check",
        ));
    }
    if !node.answers() {
        return Some(silent(facts, node, cost));
    }
    let cut = facts
        .answering()
        .filter(|from| node.votes && from.facts.unreachable.contains(&node.id));
    let cut = and(cut.map(|from| &from.name));
    let lacks = node.lacks().filter(|key| can_sign(facts, *key)).count();
    let is_outdated = facts
        .answering()
        .any(|other| other.formats.iter().max() > node.formats.iter().max());
    Some(match node.facts.stuck.filter(|_| node.votes) {
        _ if let Some(moved) = moved(node, cost) => moved,
        Some(Stuck::Disk) => problem(
            Code::DiskHangs,
            "answers, but its disk or its audit file hangs",
        )
        .run(format!("{keep} On {name}, run"), "dmesg"),
        _ if !cut.is_empty() => {
            let what = format!(
                "{cut} cannot reach {name} at {}, although it runs",
                node.address
            );
            Problem::new(Code::LinkCut, cost, what).next(format!(
                "{keep} Check the firewalls for this port, and the MTU. If {name} has a new address, run `quorate setup` there."
            ))
        }
        Some(Stuck::Behind) if node.role != Role::Leader && is_outdated => problem(
            Code::NodeBehind,
            "is behind, and runs an older version that may be unable to read the log",
        )
        .next(format!(
            "{keep} Upgrade {name} to the version that they run."
        )),
        // A leader is behind if the others are.
        Some(Stuck::Behind) if node.role != Role::Leader => {
            problem(Code::NodeBehind, "answers, but is behind with its entries").run(
                format!("{keep} If it does not catch up, run on {name}"),
                "journalctl -u quorate",
            )
        }
        _ if lacks > 0 => {
            let problem = problem(
                Code::KeyMissing,
                &format!("cannot sign with {lacks} of {} keys", node.can_sign.len()),
            );
            match node.facts.note.faults.iter().find(|fault| matches!(fault, Fault::Keystore { .. })) {
                Some(fault) => problem.next(format!("It says: {fault}")),
                None if node.lacks().any(|key| node.device_keys.contains(&key)) => {
                    problem.run("To see why, run", "quorate key check")
                }
                None if node.lacks().any(|key| facts.is_in_device(&key)) => {
                    problem.next(format!("{}.", capital(NEEDS_DEVICE)))
                }
                None => problem.run(
                    "`quorate key check` says why. If it lacks a key that is not shared, run on a node that has it",
                    "quorate key send",
                ),
            }
        }
        _ => return None,
    })
}

fn silent(facts: &Facts, node: &NodeReport, cost: Cost) -> Problem {
    let name = &node.name;
    let problem = |code, what| Problem::new(code, cost, format!("{} {what}", node.describe()));
    let invite = if node.votes {
        "quorate invite".to_owned()
    } else {
        format!("quorate invite {name}")
    };
    match node.silence {
        // Its last hello has said so, and it cannot start at the old address.
        None if let Some(moved) = moved(node, cost) => {
            let next = format!(
                "If it is lost for good, run `{invite}` on a node that works. {}",
                moved.next
            );
            moved.next(next)
        }
        Some(Silence::OtherVersion) => problem(
            Code::OtherVersion,
            "runs a version that cannot talk to the others",
        )
        .next("Install the newest version there, and restart it."),
        Some(Silence::Stranger) if node.status == NodeStatus::Joining => {
            problem(Code::NodeSilent, "does not know this cluster").next(unknown_to(facts, node))
        }
        Some(Silence::Stranger | Silence::OtherNode) => problem(
            Code::NodeSilent,
            "does not answer; another node has its address",
        )
        .run(
            format!(
                "If {name} was installed again, it must be replaced. On a node that works, run"
            ),
            invite,
        ),
        None => {
            let why = node
                .error
                .as_ref()
                .map(|error| format!("The last call failed: {error}.\n"))
                .unwrap_or_default();
            let next = "Start its machine, and run `quorate check` there. If it is lost for good, run on a node that works";
            problem(Code::NodeSilent, "does not answer").run(format!("{why}{next}"), invite)
        }
    }
}

/// Says what to do if a node was added, but does not know any member that it could ask.
pub fn unknown_to(facts: &Facts, node: &NodeReport) -> String {
    format!(
        "Run `quorate init --again --join {}` there, then `quorate cluster replace {} MEMBER` here, with the line that it prints.",
        shell(&facts.member),
        node.id
    )
}

/// Returns each host that regularly sends health checks, with the IDs of the nodes that receive them.
pub(crate) fn load_balancers(nodes: &[&NodeReport]) -> BTreeMap<IpAddr, BTreeSet<u64>> {
    let checked_by = |host: &IpAddr| {
        nodes
            .iter()
            .filter(|node| node.facts.note.checks.contains_key(host))
            .map(|node| node.id)
            .collect()
    };
    let checks = nodes.iter().flat_map(|node| &node.facts.note.checks);
    checks
        .filter(|(_, count)| **count >= CHECKS_MIN)
        .map(|(host, _)| (*host, checked_by(host)))
        .collect()
}

/// Names the nodes that a load balancer does not check. Only for clusters of `quorate setup`: elsewhere, each node
/// may have a separate checker, such as a kubelet.
fn balancers(facts: &Facts, nodes: &[&NodeReport]) -> Vec<Problem> {
    let Some(connect) = &facts.connect else {
        return Vec::new();
    };
    let balancers = load_balancers(nodes);
    // The others may be monitors.
    let has_spare = balancers.values().any(|known| known.len() > 1);
    let problems = balancers.iter().filter_map(|(balancer, known)| {
        let unknown: Vec<_> = nodes.iter().filter(|node| !known.contains(&node.id)).collect();
        let what = format!("The load balancer {balancer} does not know {}", and(unknown.iter().map(|it| &it.name)));
        let problem = Problem::new(Code::Balancer, if has_spare { Cost::Later } else { Cost::Soon }, what);
        let next = "Your baker stops if the other nodes fail. To update it, and to test the firewalls, run there";
        (!unknown.is_empty()).then(|| problem.run(next, connect))
    });
    problems.collect()
}

/// Returns what can stop a node that still works.
fn risks(facts: &Facts, node: &NodeReport) -> Vec<Problem> {
    let name = &node.name;
    let later = |code, what| Problem::new(code, Cost::Later, what);
    let full = |what| {
        later(Code::DiskFull, format!("The disk of {name} {what}")).run(
            format!("Make room before the node stops. To see its blocks and inodes, run on {name}"),
            "df -h; df -i",
        )
    };
    let mut all = Vec::from_iter(match node.facts.disk {
        DiskHealth::Healthy => None,
        DiskHealth::AlmostFull => Some(full("has less than 1 GiB, or hardly any inodes left")),
        DiskHealth::Full => Some(full("is full, so it does not lead")),
        DiskHealth::Slow => Some(
            later(
                Code::DiskSlow,
                format!("The disk of {name} is slow: its last fsyncs took more than half a heartbeat"),
            )
            .next("Use a faster disk, or raise heartbeat_ms and the times that depend on it on every node."),
        ),
    });
    for other in facts
        .answering()
        .filter(|other| node.facts.note.far.contains(&other.id))
    {
        // Both ends measure it.
        if node.id < other.id || !other.facts.note.far.contains(&node.id) {
            let ms = node.facts.note.trips_ms.get(&other.id).unwrap_or(&0);
            let what = format!(
                "The round trip from {name} to {} takes {ms} ms, so requests can fail",
                other.name
            );
            all.push(later(Code::TooFar, what).next("Quorate is made for up to 300 ms."));
        }
    }
    if matches!(node.power, Power::Battery | Power::LowBattery) {
        all.push(
            later(Code::Battery, format!("{name} runs on a battery"))
                .next("It stops when that is empty."),
        );
    }
    all.extend(node.facts.clock_off_s.map(|seconds| {
        later(
            Code::Clock,
            format!(
                "The clock of {name} differs from all others by {}",
                duration(seconds)
            ),
        )
        .run(format!("On {name}, run"), "timedatectl set-ntp true")
    }));
    all
}
