//! Diagnoses a node that is joining, starting, stopping or removed.
//!
//! Such a node can't judge the rest of the cluster, so these problems replace the usual ones.

use super::other_signers::rival_problem;
use crate::phrasing::{join_with_and, peer_firewall_rule};
use crate::{Code, Facts, Problem, Severity};

pub(super) fn diagnose(facts: &Facts) -> Option<Problem> {
    let name = facts.own_name();
    let problem = |code, state: &str| Problem::new(code, Severity::Now, format!("{name} {state}"));

    // The usual advice for a missing quorum would treat a working cluster as lost.
    if let Some(removal) = &facts.removal {
        let reporter = removal.address.without_default_port();
        let state =
            format!("has no quorum, and the node at {reporter} reports that {name} was removed");
        return Some(problem(Code::Removed, &state).with_command(
            "This node cannot verify the report. If that machine is not yours, block it and \
             start your other nodes.\n\
             If it is yours, run `quorate status` there. If this node is no longer \
             listed, run here",
            "quorate erase",
        ));
    }

    if !facts.bootstrap_on.is_empty() {
        let fix = format!(
            "Run the same `quorate cluster bootstrap` command on {} too.",
            join_with_and(&facts.bootstrap_on)
        );
        return Some(problem(Code::Starting, "has no quorum yet").with_fix(fix));
    }

    if let Some(own) = facts.local_node() {
        if facts.is_stuck_joining() {
            let state = "is joining, but has not reached the leader";
            return Some(problem(Code::Starting, state).with_command(
                "The cluster itself may be healthy: run `quorate check` on an existing node. If \
                 the existing nodes have firewalls, run this on each",
                peer_firewall_rule(&own.address),
            ));
        }
        if own.draining {
            let advice = "Your load balancer will send requests to any remaining nodes.";
            return Some(problem(Code::Stopping, "is shutting down").with_fix(advice));
        }
    }

    if facts.is_connecting && !facts.has_leader() {
        return Some(
            problem(Code::Starting, "has just started").with_fix("Check again in a few seconds."),
        );
    }
    None
}

pub(super) fn no_cluster(facts: &Facts) -> Problem {
    if facts.joining {
        return Problem::new(
            Code::NoCluster,
            Severity::Now,
            "This node is waiting to be added to a cluster",
        )
        .with_command("On the node that invited it, run", "quorate invite");
    }
    if let Some(rival) = facts.rivals.first() {
        return rival_problem(rival, Severity::Now);
    }

    Problem::new(
        Code::NoCluster,
        Severity::Now,
        "This node is not in a cluster yet",
    )
    .with_command("If this is your first node, run", "quorate setup")
}
