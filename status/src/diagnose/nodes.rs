//! Diagnoses a lost quorum, and nodes that don't count toward fault tolerance.
//!
//! The fault tolerance is `None` without a quorum. In the facts, `settling` means that nodes are
//! still connecting or checking a new key. A `draining` node is shutting down, and a `votes_only`
//! node has no keystore.

use rules::state::NodeStatus;
use tezos::sanitize::shell_quote;

use super::{balancers, hosts};
use crate::phrasing::{
    MISSING_ADDRESS_ADVICE, NEEDS_DEVICE_ADVICE, capitalize, explain_withheld_keys, join_with_and,
    join_with_or,
};
use crate::{
    Code, Facts, Fault, NodeReport, Problem, Role, Severity, StuckReason, UnreachableReason,
};

const KEEP_RUNNING: &str = "Keep the other nodes running.";

pub(super) fn diagnose(facts: &Facts) -> Vec<Problem> {
    if facts.fault_tolerance.is_none() {
        return vec![no_quorum(facts)];
    }

    // The severity of a node failure depends on what is left of the cluster.
    let can_commit = can_commit(facts);
    let severity = if !can_commit {
        Severity::Now
    } else if facts.has_lost_fault_tolerance() {
        Severity::Soon
    } else {
        Severity::Later
    };

    let mut problems = Vec::new();
    let mut healthy = Vec::new();
    // Right after startup, peers that have yet to accept this node would appear to have failed.
    if !facts.is_connecting {
        // A node that is being removed doesn't need repair.
        for node in facts
            .nodes
            .iter()
            .filter(|node| node.status.is_in_target_membership())
        {
            match root_cause(facts, node, severity) {
                Some(problem) => problems.push(problem.with_node(node.id)),
                None if node.votes && !node.draining => healthy.push(node),
                None => {}
            }
        }
    }

    // A missing leader or lost fault tolerance is only a symptom if a node's problem explains it.
    if problems.is_empty() {
        if can_commit {
            problems.extend(no_fault_tolerance(facts));
        } else {
            problems.push(no_leader());
        }
    }

    problems.extend(balancers::diagnose(facts, &healthy));
    for node in facts.reachable_voters() {
        problems.extend(hosts::diagnose(facts, node));
    }
    problems
}

/// Returns whether the leader and a majority of the voters are making progress. Reaching a quorum
/// isn't enough, because a stuck node responds without storing or applying entries.
fn can_commit(facts: &Facts) -> bool {
    let working: Vec<_> = facts
        .reachable_voters()
        .filter(|node| node.facts.stuck.is_none())
        .collect();
    working.iter().any(|node| node.role == Role::Leader)
        && working.len() > facts.voters().count() / 2
}

fn no_leader() -> Problem {
    let diagnosis = "The nodes are reachable, but have no working leader";
    Problem::new(Code::NoLeader, Severity::Now, diagnosis).with_command(
        "An election normally takes about a second. If this persists, read each node's log",
        "journalctl -u quorate",
    )
}

fn no_fault_tolerance(facts: &Facts) -> Option<Problem> {
    // A key that no node can use is reported separately, and so is damaged data.
    let are_keys_usable = facts.enabled_keys().all(|key| facts.can_sign(key.hash));
    let is_any_damaged = facts.voters().any(|node| node.damaged);
    if !facts.has_lost_fault_tolerance() || facts.settling || !are_keys_usable || is_any_damaged {
        return None;
    }

    let problem = Problem::new(
        Code::NoSpare,
        Severity::Soon,
        "The cluster cannot tolerate a node failure",
    );
    let signers: Vec<_> = facts.voters().filter(|node| !node.votes_only).collect();
    if let [only] = signers.as_slice() {
        return Some(problem.with_fix(format!(
            "Only {} has keys. Give a second node a keystore too. For a device, run `quorate \
             setup --signer ADDRESS` there.",
            only.name
        )));
    }
    Some(problem.with_command(
        "Keep all nodes running. To see whether a key or a share is missing, run",
        "quorate key check",
    ))
}

fn no_quorum(facts: &Facts) -> Problem {
    if let Some(problem) = facts
        .local_node()
        .and_then(|own| address_missing(own, Severity::Now))
    {
        return problem;
    }

    let own_name = facts.own_name();
    let missing: Vec<_> = facts
        .voters()
        .filter(|node| !node.is_responsive() || node.untrusted_because.is_some())
        .collect();
    let incompatible: Vec<_> = missing
        .iter()
        .filter(|node| node.unreachable_reason == Some(UnreachableReason::OtherVersion))
        .map(|node| &node.name)
        .collect();
    if !incompatible.is_empty() {
        let diagnosis = format!(
            "The version on {} is incompatible with the version on {own_name}",
            join_with_and(incompatible)
        );
        return Problem::new(Code::OtherVersion, Severity::Now, diagnosis).with_fix(
            "Install the newest version on every node, then stop them all, and start them again. \
             If the others are still signing, that causes a pause, so avoid your next block. No data \
             will be lost.",
        );
    }

    let missing = join_with_or(missing.iter().map(|node| node.describe()));
    let diagnosis = format!("No quorum: {own_name} cannot reach {missing}");

    // The fixes go from safest to most dangerous. Recovery is never offered as a command to copy.
    let mut fix = String::new();
    if facts.address_changed {
        fix.push_str(
            "This node's address has changed since it joined. If the others have moved \
             too, run `quorate setup` on each node to enter the new addresses. In a script, \
             follow it with `quorate cluster address NAME ADDRESS`.\n",
        );
    }
    fix.push_str(
        "Check those nodes first, because they may still be signing. Start any that \
         are down, and check the network.\n\
         If this node was replaced, or its cluster was recovered elsewhere, switch this node \
         off, or you could get slashed.\n\
         As a last resort, and only if the others are permanently lost, run `quorate recover` \
         here.",
    );
    Problem::new(Code::NoMajority, Severity::Now, diagnosis).with_fix(fix)
}

/// Returns the most fundamental reason why a node couldn't take over if another one failed.
///
/// Each check relies on the earlier ones: an untrusted or unreachable node's reports can't be taken
/// as current, a changed address also looks like a cut link, and a node's keys are of no use until
/// it replicates the log.
fn root_cause(facts: &Facts, node: &NodeReport, severity: Severity) -> Option<Problem> {
    // Such a node isn't trusted either, but only needs an upgrade.
    if node.unreachable_reason == Some(UnreachableReason::OtherVersion) {
        return Some(unreachable(facts, node, severity));
    }
    if let Some(reason) = distrust_reason(facts, node) {
        let state = format!("is not trusted: {reason}");
        let fix = format!(
            "{KEEP_RUNNING} If the problem persists, run this on {}",
            node.name
        );
        return Some(
            node_problem(node, Code::NotTrusted, severity, &state)
                .with_command(fix, "quorate check"),
        );
    }
    if !node.is_responsive() {
        return Some(unreachable(facts, node, severity));
    }

    address_missing(node, severity)
        .or_else(|| not_replicating(facts, node, severity))
        .or_else(|| missing_keys(facts, node, severity))
}

fn distrust_reason<'a>(facts: &'a Facts, node: &'a NodeReport) -> Option<&'a String> {
    if node.untrusted_because.is_some() || facts.me != Some(node.id) {
        return node.untrusted_because.as_ref();
    }

    // Only its peers can tell this node that it isn't trusted.
    facts
        .nodes
        .iter()
        .filter(|peer| peer.is_responsive())
        .find_map(|peer| peer.facts.distrust_reason.as_ref())
}

fn address_missing(node: &NodeReport, severity: Severity) -> Option<Problem> {
    if !node.faults().contains(&Fault::AddressGone) {
        return None;
    }

    let name = &node.name;
    let diagnosis = format!(
        "{name} no longer has the address {}, which the other nodes connect to",
        node.address.without_default_port()
    );
    let fix = format!("{MISSING_ADDRESS_ADVICE}, run this on {name}");
    Some(Problem::new(Code::NewAddress, severity, diagnosis).with_command(fix, "quorate setup"))
}

fn not_replicating(facts: &Facts, node: &NodeReport, severity: Severity) -> Option<Problem> {
    if !node.votes {
        return None;
    }

    let name = &node.name;
    if node.facts.stuck == Some(StuckReason::Disk) {
        let state = "is reachable, but writes to its disk or audit file are hanging";
        let fix = format!("{KEEP_RUNNING} On {name}, run");
        return Some(
            node_problem(node, Code::DiskHangs, severity, state).with_command(fix, "dmesg"),
        );
    }

    let cut_off: Vec<_> = facts
        .reachable_voters()
        .filter(|peer| peer.facts.unreachable.contains(&node.id))
        .map(|peer| &peer.name)
        .collect();
    if !cut_off.is_empty() {
        let diagnosis = format!(
            "{} cannot reach {name} at {}, although it is running",
            join_with_and(cut_off),
            node.address
        );
        return Some(Problem::new(Code::LinkCut, severity, diagnosis).with_fix(format!(
            "{KEEP_RUNNING} Check the firewalls for this port, and the MTU. If {name} has a new \
             address, run `quorate setup` there."
        )));
    }

    // A leader only falls behind because its followers do, so they are the ones to report.
    if node.facts.stuck != Some(StuckReason::Behind) || node.role == Role::Leader {
        return None;
    }

    Some(fallen_behind(node, severity))
}

fn fallen_behind(node: &NodeReport, severity: Severity) -> Problem {
    let name = &node.name;
    let state = "is reachable, but has fallen behind the leader";
    let fix = format!("{KEEP_RUNNING} If it does not catch up, read the log on {name}");
    node_problem(node, Code::NodeBehind, severity, state).with_command(fix, "journalctl -u quorate")
}

fn missing_keys(facts: &Facts, node: &NodeReport, severity: Severity) -> Option<Problem> {
    // A key that no node can use is the key's problem rather than this node's.
    let missing = node
        .unusable_keys()
        .filter(|key| facts.can_sign(*key))
        .count();
    if missing == 0 {
        return None;
    }

    let state = format!("cannot sign with {missing} of {} keys", node.can_sign.len());
    let problem = node_problem(node, Code::KeyMissing, severity, &state);

    if let Some(fault) = node.keystore_fault() {
        return Some(problem.with_fix(format!("The node reports: {fault}")));
    }
    if node
        .unusable_keys()
        .any(|key| node.device_keys.contains(&key))
    {
        return Some(problem.with_command("To see why, run", "quorate key check"));
    }
    if node.unusable_keys().any(|key| facts.is_in_device(&key)) {
        return Some(problem.with_fix(format!("{}.", capitalize(NEEDS_DEVICE_ADVICE))));
    }
    if node.role_undecided {
        return Some(problem.with_fix(explain_withheld_keys(&node.name)));
    }
    Some(problem.with_command(
        "`quorate key check` shows why. To copy a missing key (other than a threshold key), run \
         this on a node that has it",
        "quorate key send",
    ))
}

fn unreachable(facts: &Facts, node: &NodeReport, severity: Severity) -> Problem {
    let name = &node.name;
    // A node that doesn't vote yet may belong to an unfinished invitation, which `quorate invite`
    // would keep waiting for unless it is given a name.
    let invite = if node.votes {
        "quorate invite".to_owned()
    } else {
        format!("quorate invite {name}")
    };

    match node.unreachable_reason {
        Some(UnreachableReason::OtherVersion) => node_problem(
            node,
            Code::OtherVersion,
            severity,
            "is running an incompatible version",
        )
        .with_fix("Install the newest version there, and restart it."),
        Some(UnreachableReason::Stranger) if node.status == NodeStatus::Joining => node_problem(
            node,
            Code::NodeSilent,
            severity,
            "does not know this cluster",
        )
        .with_fix(unknown_members_fix(facts, node)),
        Some(UnreachableReason::Stranger | UnreachableReason::OtherNode) => {
            let state = "is unreachable, and a different node is using its address";
            let fix = format!(
                "If {name} was reinstalled, it must rejoin as a replacement. On a healthy node, run"
            );
            node_problem(node, Code::NodeSilent, severity, state).with_command(fix, invite)
        }
        // The node reported this in its last status message, and can't restart without the address.
        None if let Some(problem) = address_missing(node, severity) => {
            let fix = format!(
                "If {name} is permanently lost, run `{invite}` on a healthy node.\n{}",
                problem.fix
            );
            problem.with_fix(fix)
        }
        None => {
            let fix = no_response_fix(node);
            node_problem(node, Code::NodeSilent, severity, "is unreachable")
                .with_command(fix, invite)
        }
    }
}

/// Returns the advice for a node whose address gives no response. The invite command follows it.
fn no_response_fix(node: &NodeReport) -> String {
    let mut fix = String::new();
    if let Some(error) = &node.error {
        let cause = error.split(" (os error").next().unwrap_or(error);
        fix.push_str(&format!("Last error: {cause}.\n"));
    }
    fix.push_str("Start its machine, and run `quorate check` there. ");
    fix.push_str("If it is permanently lost, replace it by running this on a healthy node");
    fix
}

/// Returns the fix for a node that was added to the cluster but knows none of its members.
pub fn unknown_members_fix(facts: &Facts, node: &NodeReport) -> String {
    format!(
        "Run `quorate init --again --join {}` there, then `quorate cluster replace {} MEMBER` \
         here, using the member string that `init` prints.",
        shell_quote(&facts.member),
        node.id
    )
}

fn node_problem(node: &NodeReport, code: Code, severity: Severity, state: &str) -> Problem {
    Problem::new(code, severity, format!("{} {state}", node.describe()))
}
