//! Warns about the disk, network, power supply and clock of a node that is still working.

use rules::health::{DiskHealth, Power};

use crate::phrasing::duration;
use crate::{Code, Facts, NodeReport, Problem, Severity};

pub(super) fn diagnose(facts: &Facts, node: &NodeReport) -> Vec<Problem> {
    let name = &node.name;
    let mut problems = Vec::from_iter(disk(node));
    problems.extend(
        facts
            .reachable_voters()
            .filter_map(|peer| latency(node, peer)),
    );

    if matches!(node.power, Power::Battery | Power::LowBattery) {
        let diagnosis = format!("{name} is running on battery power");
        problems.push(
            warning(Code::Battery, diagnosis)
                .with_fix("Restore power before the battery runs out."),
        );
    }

    if let Some(seconds) = node.facts.clock_skew_s {
        let diagnosis = format!(
            "The clock on {name} differs from the other nodes by {}",
            duration(seconds)
        );
        problems.push(
            warning(Code::Clock, diagnosis)
                .with_command(format!("On {name}, run"), "timedatectl set-ntp true"),
        );
    }
    problems
}

fn disk(node: &NodeReport) -> Option<Problem> {
    let name = &node.name;
    let state = match node.facts.disk {
        DiskHealth::Healthy => return None,
        DiskHealth::Slow => {
            let diagnosis = format!(
                "The disk on {name} is slow: recent fsyncs took more than half the heartbeat \
                 interval"
            );
            return Some(warning(Code::DiskSlow, diagnosis).with_fix(
                "Use a faster disk, or raise heartbeat_ms and the timeouts that depend on it on \
                 every node.",
            ));
        }
        DiskHealth::AlmostFull => "has less than 1 GiB free, or is running out of inodes",
        DiskHealth::Full => "is full, so the node cannot be the leader",
    };

    let fix = format!(
        "Free up space before the node shuts down. To see the usage, run this on \
         {name}"
    );
    Some(
        warning(Code::DiskFull, format!("The disk on {name} {state}"))
            .with_command(fix, "df -h; df -i"),
    )
}

/// Reports a slow link.
fn latency(node: &NodeReport, peer: &NodeReport) -> Option<Problem> {
    // Both ends measure the link. If they agree, only the one with the lower ID reports it.
    let peer_reports =
        peer.id <= node.id && peer.facts.diagnostics.high_latency_peers.contains(&node.id);
    if !node.facts.diagnostics.high_latency_peers.contains(&peer.id) || peer_reports {
        return None;
    }

    let rtt_ms = node
        .facts
        .diagnostics
        .round_trips_ms
        .get(&peer.id)
        .unwrap_or(&0);
    let diagnosis = format!(
        "The round trip from {} to {} takes {rtt_ms} ms, so requests can fail",
        node.name, peer.name
    );
    Some(warning(Code::TooFar, diagnosis).with_fix(
        "Quorate supports up to 300 ms. Check the link for congestion, or move one of \
                 the nodes closer.",
    ))
}

fn warning(code: Code, diagnosis: String) -> Problem {
    Problem::new(code, Severity::Later, diagnosis)
}
