//! Data directories that are wiped, restored from an older copy, or cloned.

use std::time::Duration;

use checker::history::Event;
use node::run::audit::monotonic_us;

use crate::real::audit;
use crate::real::context::ScenarioContext;
use crate::real::copies::{self, ClonedNode};
use crate::real::error::ScenarioError;
use crate::real::machine::{DiskKind, NODES};
use crate::real::scenario::{SCENARIO_TIMEOUT, Scenario};
use crate::real::world::STEP_TIMEOUT;

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "data directory wiped",
        text: "A node refuses to start after its data directory is wiped. Once it's initialized \
               again, its peers reject it, and it can't form a quorum with either of them (R9, \
               R10).",
        needs: &[],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(wiped(context)),
    },
    Scenario {
        name: "data directory restored from an older copy",
        text: "A data directory is replaced with an older copy. The peers detect the rollback, and \
               the node exits every time it's started (R11).",
        needs: &[],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(restored(context)),
    },
    Scenario {
        name: "data directory cloned",
        text: "A clone runs on a copy of a data directory, first alongside the original and then \
               without it. The peers never accept the clone (R11).",
        needs: &[],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(cloned(context)),
    },
];

/// How long to check that a cluster signs nothing.
const OBSERVATION_TIME: Duration = Duration::from_secs(2);

/// How long in-flight requests may still complete after quorum is lost.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// Nodes report their log position to their peers twice a second. The loss of entries that haven't
/// been reported yet can go unnoticed.
const PEER_STATUS_DELAY: Duration = Duration::from_secs(1);

/// The exit codes of a node that its peers reject.
const REJECTED_EXIT_CODES: [i32; 2] = [65, 66];

async fn wiped(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.start_cluster(DiskKind::Plain).await?;
    context.wait_for_signatures(3).await?;

    let node = context.pick_node(&NODES)?;
    let began_us = monotonic_us();
    context.world_mut()?.kill(&[node])?;
    let data = context.process(node)?.data_dir();
    let count = copies::clear(&data)?;
    context.journal.record(Event::OtherDisk { node });

    let code = start_and_expect_exit(context, node, &[66]).await?;
    let proof = format!("{count} files were removed, and the node exited with {code}");
    let fault = context.record_fault(began_us, "data directory wiped", &[node], &proof);
    context.wait_for_signatures(3).await?;

    // The new node has the old address but a different identity key, so it must not count toward a
    // quorum.
    context.world()?.quorate(node, &["init"]).await?;
    context.world()?.write_key_files(node)?;
    context.world_mut()?.start(&[node])?;
    context.world_mut()?.first_status(node).await?;
    expect_no_quorum(context, node, &[]).await?;

    context.world_mut()?.kill(&[node])?;
    context.lost.insert(node);
    context.record_fault_end(fault);
    Ok(())
}

/// Kills one of `suspect`'s peers, starts the nodes in `to_start`, and checks that nothing is
/// signed.
async fn expect_no_quorum(
    context: &mut ScenarioContext,
    suspect: u64,
    to_start: &[u64],
) -> Result<(), ScenarioError> {
    let healthy: Vec<u64> = NODES.into_iter().filter(|id| *id != suspect).collect();
    let other = context.pick_node(&healthy)?;

    let began_us = monotonic_us();
    context.world_mut()?.kill(&[other])?;
    let name = "second node killed";
    let fault = context.record_fault(began_us, name, &[other], "its process is gone");
    context.world_mut()?.start(to_start)?;

    tokio::time::sleep(SETTLE_TIME).await;
    let before = context.load()?.signed();
    tokio::time::sleep(OBSERVATION_TIME).await;
    let signed = context.load()?.signed().saturating_sub(before);
    if signed > 0 {
        return Err(ScenarioError::step(format!(
            "with only one healthy node and node {suspect}, {signed} messages were signed"
        )));
    }

    context.world_mut()?.start(&[other])?;
    context.world_mut()?.wait_until_ready(&healthy).await?;
    context.record_fault_end(fault);
    context.wait_for_signatures(2).await
}

/// Starts a node that must exit with one of these codes.
async fn start_and_expect_exit(
    context: &mut ScenarioContext,
    node: u64,
    codes: &[i32],
) -> Result<i32, ScenarioError> {
    context.world_mut()?.start(&[node])?;
    let code = context
        .world_mut()?
        .wait_for_exit(node, STEP_TIMEOUT)
        .await?;

    let log = context.process(node)?.log();
    match code {
        Some(code) if codes.contains(&code) => Ok(code),
        other => Err(ScenarioError::step(format!(
            "node {node} exited with {other:?} instead of one of {codes:?}: {}",
            copies::last_log_line(&log)
        ))),
    }
}

async fn restored(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.start_cluster(DiskKind::Plain).await?;

    let node = context.pick_node(&NODES)?;
    let data = context.process(node)?.data_dir();
    let older = context.directory().join("older");

    context.world_mut()?.kill(&[node])?;
    copies::copy(&data, &older)?;

    context.world_mut()?.start(&[node])?;
    context.world_mut()?.wait_until_ready(&NODES).await?;
    context.wait_for_signatures(6).await?;
    tokio::time::sleep(PEER_STATUS_DELAY).await;

    let began_us = monotonic_us();
    context.world_mut()?.kill(&[node])?;
    copies::restore(&older, &data)?;
    context.journal.record(Event::OtherDisk { node });

    let mut codes = Vec::new();
    for _ in 0..3 {
        codes.push(start_and_expect_exit(context, node, &REJECTED_EXIT_CODES).await?);
        context.wait_for_signatures(2).await?;
        copies::forget_rejection(&older, &data)?;
    }

    let last_line = copies::last_log_line(&context.process(node)?.log());
    let proof = format!("the node exited three times, with {codes:?}: {last_line}");
    let name = "data directory restored from an older copy";
    let fault = context.record_fault(began_us, name, &[node], &proof);

    // Once more, with only one other node that can reject it.
    expect_no_quorum(context, node, &[node]).await?;
    context
        .world_mut()?
        .wait_for_exit(node, STEP_TIMEOUT)
        .await?;
    context.lost.insert(node);
    context.record_fault_end(fault);
    Ok(())
}

async fn cloned(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.start_cluster(DiskKind::Plain).await?;

    let node = context.pick_node(&NODES)?;
    context.world_mut()?.kill(&[node])?;
    let mut cloned = clone_node(context, node)?;
    let data = context.process(node)?.data_dir();
    let copy = context.directory().join("copy");
    copies::copy(&data, &copy)?;

    context.world_mut()?.start(&[node])?;
    context.world_mut()?.wait_until_ready(&NODES).await?;
    context.wait_for_signatures(3).await?;

    let mut proof = Vec::new();
    let began_us = monotonic_us();
    for round in ["alongside the original", "with a higher start count"] {
        let code = expect_rejection(&mut cloned).await?;
        let last_line = cloned.last_log_line();
        proof.push(format!("{round}, it exited with {code}: {last_line}"));
        copies::forget_rejection(&copy, &cloned.data_dir())?;
        context.world_mut()?.process_mut(node)?.check_running()?;
        context.wait_for_signatures(3).await?;
    }

    // Without the original, only the clone has this identity key, but it lacks committed entries.
    context.world_mut()?.kill(&[node])?;
    let code = expect_rejection(&mut cloned).await?;
    proof.push(format!(
        "without the original, it exited with {code}: {}",
        cloned.last_log_line()
    ));
    context.wait_for_signatures(2).await?;
    let fault = context.record_fault(
        began_us,
        "data directory cloned",
        &[node],
        &proof.join("; "),
    );

    context.world_mut()?.start(&[node])?;
    context.world_mut()?.wait_until_ready(&[node]).await?;
    context.record_fault_end(fault);
    record_clone(context, &cloned)
}

/// Clones a node, which must be stopped.
fn clone_node(context: &ScenarioContext, node: u64) -> Result<ClonedNode, ScenarioError> {
    let machine = context.world()?.machine(node)?;
    let process = machine.process();
    let directory = context.directory().join("clone");
    ClonedNode::new(machine, &process.data_dir(), &directory, &process.program)
}

/// Starts the copy, which must exit because the others reject it.
async fn expect_rejection(cloned: &mut ClonedNode) -> Result<i32, ScenarioError> {
    let status = cloned.run(STEP_TIMEOUT).await?;
    match status.code() {
        Some(code) if REJECTED_EXIT_CODES.contains(&code) => Ok(code),
        _ => Err(ScenarioError::step(format!(
            "the clone exited with {status}: {}",
            cloned.last_log_line()
        ))),
    }
}

/// Adds the clone's votes and signatures to the history, where they count as the original's. Disk
/// events are omitted, because the checker expects one disk per node.
fn record_clone(context: &ScenarioContext, cloned: &ClonedNode) -> Result<(), ScenarioError> {
    for line in audit::read(&cloned.audit())? {
        let is_relevant = matches!(
            line.event,
            Event::Vote { .. }
                | Event::BecameLeader { .. }
                | Event::Signed { .. }
                | Event::Released { .. }
        );
        if is_relevant {
            context.journal.record_at(line.at_us, line.event);
        }
    }
    Ok(())
}
