//! Tests failover by pausing this node and checking that the other nodes keep signing.
//!
//! A paused node is the hardest failure to detect, because its ports still accept connections.
//!
//! More serious severities compare as smaller.

mod pause;
mod replies;
mod tally;

use std::time::Duration;

use futures_util::StreamExt as _;
use node::exit::ExitError;
use status::{Code, NodeReport, Problem, Severity, Status, numbered_list};
use tezos::PublicKeyHash;
use tokio::time::{Instant, sleep};

use self::pause::PausedNode;
use self::replies::{Replies, Subscriptions};
use self::tally::{DURATION_MAX, Tally};
use super::next_steps::fault_tolerance;
use crate::Result;
use crate::local::machine::Machine;
use crate::ui::{Progress, Prompt, Style, Text, output, screen};

/// How long the resumed node can take to catch up.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(1);

/// How long the resumed node needs to receive current status messages from its peers.
const STATUS_REFRESH: Duration = Duration::from_secs(1);

/// How long to wait before reporting a lost key, because a device check may have timed out during
/// the pause.
const KEY_RECOVERY: Duration = Duration::from_secs(5);

pub(crate) async fn run(machine: &Machine, prompt: Prompt) -> Result<()> {
    let before = machine.status().await?;
    check_safe_to_pause(&before)?;
    let name = before.own_name();
    prompt.confirm(&format!(
        "This pauses {name} for three levels. If failover doesn't work, you will miss an \
         attestation, or a block if one is due."
    ))?;

    let Subscriptions { local, mut peers } = replies::subscribe(machine, &before).await?;
    output::paragraph("The drill starts after your baker's next attestation.");
    let attested_at = replies::next_attestation(machine, local, &mut peers).await?;

    // The cluster may have changed since the prompt. We don't wait for the status to settle,
    // because that would run into the next level.
    check_safe_to_pause(&machine.admin_client()?.status().await?)?;
    let roster = machine.admin_client()?.roster().await?;
    let Some(pid) = machine.pid()? else {
        return Err(ExitError::failed("this node has stopped"));
    };
    let paused = PausedNode::new(pid, DURATION_MAX)?;
    output::paragraph(&format!(
        "{name} is paused. Press Ctrl-C to resume it early."
    ));

    let start = Instant::now();
    let mut tally = Tally::new(&roster, attested_at.elapsed());
    let progress = Progress::countdown("Watching the other nodes", DURATION_MAX);
    let verdict = observe(&mut peers, &mut tally, start).await;

    // Resume the node first, because clearing the spinner can block on the terminal.
    drop(paused);
    let seconds = start.elapsed().as_secs();
    drop(progress);

    let after = wait_for_recovery(machine, &before).await?;
    let roster = machine.admin_client()?.roster().await?;
    let verdict = verdict.and_then(|()| tally.check_unobserved_levels(&roster));
    output::print(&Text::plain(format!(
        "{name} was paused for {seconds} seconds. {tally}"
    )));

    let outcome = conclude(verdict, &before, &after);
    machine
        .admin_client()?
        .record_drill(outcome.is_err())
        .await?;
    outcome?;

    output::print(&Text::new(Style::Success, format!("{name} has passed.")));
    output::print(&fault_tolerance(&after));

    let mut problems = after.problems();
    // A reader would take the notes for the drill's own findings.
    if !screen::new().is_piped() {
        problems.retain(Problem::is_warning_or_worse);
    }
    if !problems.is_empty() {
        output::paragraph(&format!("\n{}", numbered_list(&problems).trim_end()));
    }
    Ok(())
}

/// Checks that the cluster can tolerate a failure, and that nothing else is disrupting the baker.
fn check_safe_to_pause(status: &Status) -> Result<()> {
    if matches!(status.fault_tolerance, None | Some(0)) {
        return Err(ExitError::failed(
            "cannot run a drill while the cluster has no fault tolerance. Run: quorate status",
        ));
    }

    if status.is_migrating() {
        return Err(ExitError::failed(
            "cannot run a drill until your new keys are active. To see when, run: quorate status",
        ));
    }

    let mut problems = status.problems();
    problems.retain(|problem| {
        // This problem is `Soon` only if no load balancer has a second node to fail over to.
        let affects_failover = problem.code == Code::Balancer && problem.severity == Severity::Soon;
        problem.severity <= Severity::Now || affects_failover
    });
    if !problems.is_empty() {
        return Err(ExitError::failed(format!(
            "cannot run a drill until you fix the following:\n\n{}",
            numbered_list(&problems).trim_end()
        )));
    }
    Ok(())
}

/// Feeds the peers' replies to the tally until it reaches a verdict.
async fn observe(peers: &mut Replies, tally: &mut Tally, start: Instant) -> Result<(), String> {
    while let Some((peer, reply)) = peers.next().await {
        let Ok(reply) = reply else {
            return Err(format!("lost the connection to {peer}"));
        };
        if let Some(verdict) = tally.update(reply, start.elapsed()) {
            return verdict;
        }
    }
    Err("no other node is reachable".to_owned())
}

/// Waits until fault tolerance is restored. Gives up early if a node has lost a key, because
/// waiting won't repair a failed device.
async fn wait_for_recovery(machine: &Machine, before: &Status) -> Result<Status> {
    let _progress = Progress::start("Waiting for this node to catch up");
    let resumed_at = Instant::now();
    sleep(STATUS_REFRESH).await;

    let is_conclusive = |now: &Status| {
        let has_lost_key =
            resumed_at.elapsed() > KEY_RECOVERY && find_lost_key(before, now).is_some();
        has_lost_key || (now.fault_tolerance >= before.fault_tolerance && !now.settling)
    };
    machine
        .wait_for_status(RECOVERY_TIMEOUT, is_conclusive)
        .await
}

/// A drill passes if signing continued and the cluster has regained its fault tolerance.
fn conclude(verdict: Result<(), String>, before: &Status, after: &Status) -> Result<()> {
    let is_degraded = after.fault_tolerance < before.fault_tolerance;
    if is_degraded && let Some((node, key)) = find_lost_key(before, after) {
        let reason = verdict
            .err()
            .unwrap_or_else(|| "fault tolerance has dropped".to_owned());
        return Err(ExitError::failed(format!(
            "the drill has failed: {reason}.\n\
             {} can no longer sign with {key}. Run `quorate check` on that node.",
            node.name
        )));
    }

    if let Err(reason) = verdict {
        return Err(ExitError::failed(format!(
            "the drill has failed: {reason}.\n\
             Run `quorate check` on the baker host and on another node. If neither finds a \
             problem, a block may have been late, so try again."
        )));
    }

    if is_degraded {
        return Err(ExitError::failed(format!(
            "{} has resumed, but has not caught up. Run: quorate check",
            before.own_name()
        )));
    }
    Ok(())
}

/// Finds a key that a reachable node could sign with before the drill, but can't now.
fn find_lost_key<'a>(before: &Status, now: &'a Status) -> Option<(&'a NodeReport, PublicKeyHash)> {
    for node in now.nodes.iter().filter(|node| node.is_responsive()) {
        let Some(earlier) = before.nodes.iter().find(|earlier| earlier.id == node.id) else {
            continue;
        };

        for (key, could_sign) in &earlier.can_sign {
            if *could_sign && node.can_sign.get(key) == Some(&false) {
                return Some((node, *key));
            }
        }
    }
    None
}
