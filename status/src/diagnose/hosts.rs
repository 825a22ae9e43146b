//! Warns about the disk, network, power supply and clock of a node that is still working.
//!
//! Whatever gets worse when left alone is `Soon`. An operator may have accepted a slow disk or a
//! distant node, so those never alert.

use rules::health::{DiskHealth, Power};

use crate::phrasing::duration;
use crate::{Code, Facts, NodeReport, Problem, Severity};

pub(super) fn diagnose(facts: &Facts, node: &NodeReport) -> Vec<Problem> {
    let name = &node.name;
    let mut problems = Vec::from_iter(full_disk(node));
    problems.extend(slow_disk(node));
    problems.extend(
        facts
            .reachable_voters()
            .filter_map(|peer| latency(node, peer)),
    );

    if matches!(node.power, Power::Battery | Power::LowBattery) {
        let diagnosis = format!("{name} is running on battery power");
        problems.push(
            Problem::new(Code::Battery, Severity::Soon, diagnosis)
                .with_fix("Restore power before the battery runs out."),
        );
    }

    if let Some(seconds) = node.facts.clock_skew_s {
        let diagnosis = format!(
            "The clock on {name} differs from the other nodes by {}",
            duration(seconds)
        );
        problems.push(
            Problem::new(Code::Clock, Severity::Soon, diagnosis)
                .with_command(format!("On {name}, run"), "timedatectl set-ntp true"),
        );
    }

    problems
        .into_iter()
        .map(|problem| problem.with_node(node.id))
        .collect()
}

fn slow_disk(node: &NodeReport) -> Option<Problem> {
    if node.facts.disk != DiskHealth::Slow {
        return None;
    }

    let diagnosis = format!(
        "The disk on {} is slow: recent fsyncs took more than half the heartbeat interval",
        node.name
    );
    Some(
        Problem::new(Code::DiskSlow, Severity::Later, diagnosis).with_fix(
            "Use a faster disk, or raise heartbeat_ms and the timeouts that depend on it on \
         every node.",
        ),
    )
}

fn full_disk(node: &NodeReport) -> Option<Problem> {
    let name = &node.name;
    let state = match (node.facts.disk, node.facts.diagnostics.is_low_on_space) {
        (DiskHealth::Full, _) => "is full, and the node has no emergency reserve left",
        (DiskHealth::AlmostFull, _) | (_, true) => {
            "has less than 1 GiB free, or is running out of inodes"
        }
        (DiskHealth::Healthy | DiskHealth::Slow, false) => return None,
    };

    let fix = format!(
        "Free up space before the node shuts down. To see the usage, run this on \
         {name}"
    );
    Some(
        Problem::new(
            Code::DiskFull,
            Severity::Soon,
            format!("The disk on {name} {state}"),
        )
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
    Some(
        Problem::new(Code::TooFar, Severity::Later, diagnosis).with_fix(
            "Quorate supports up to 300 ms. Check the link for congestion, or move one of \
                 the nodes closer.",
        ),
    )
}
