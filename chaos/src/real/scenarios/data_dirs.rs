//! Data directories that are wiped, restored from an older copy, or cloned.

use std::time::Duration;

use checker::history::Event;

use crate::real::audit;
use crate::real::context::ScenarioContext;
use crate::real::copies::{self, ClonedNode};
use crate::real::error::ScenarioError;
use crate::real::machine::DiskKind;
use crate::real::scenario::{LIMIT, Scenario};
use crate::real::world::{NODES, PATIENCE};
use node::run::audit::monotonic_us;

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "data directory wiped",
        text: "A data directory is emptied. The node does not start. When it is created again, the others do not accept \
                it, and it forms no majority with one of them (R9, R10).",
        needs: &[],
        must_fail: false,
        limit: LIMIT,
        run: |context| Box::pin(wiped(context)),
    },
    Scenario {
        name: "data directory restored from an older copy",
        text: "A data directory is replaced by an older copy. The other nodes notice it, and the node exits each time it \
                is started (R11).",
        needs: &[],
        must_fail: false,
        limit: LIMIT,
        run: |context| Box::pin(restored(context)),
    },
    Scenario {
        name: "data directory cloned",
        text: "A second node runs on a copy of a data directory, at the same time as the original and after it. The \
                others never accept the copy (R11).",
        needs: &[],
        must_fail: false,
        limit: LIMIT,
        run: |context| Box::pin(cloned(context)),
    },
];

/// How long to check that a cluster signs nothing.
const WATCHED: Duration = Duration::from_secs(2);

/// How long earlier requests may still be answered after the majority is lost.
const SETTLED: Duration = Duration::from_millis(500);

/// Nodes tell each other twice a second which entries they have. A loss of newer entries may go unnoticed.
const HELLOS: Duration = Duration::from_secs(1);

/// The exit codes of a node that the others do not trust.
const NOT_BELIEVED: [i32; 2] = [65, 66];

async fn wiped(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.cluster(DiskKind::Plain).await?;
    context.wait_for_signatures(3).await?;
    let node = context.one_of(&NODES)?;
    let began_us = monotonic_us();
    context.world_mut()?.kill(&[node])?;
    let data = context.world()?.machine(node)?.process().data_dir();
    let count = copies::empty(&data)?;
    context.journal.record(Event::OtherDisk { node });
    let code = ends(context, node, &[66]).await?;
    let proof = format!("{count} files were removed, and the node exited with {code}");
    let fault = context.fault(began_us, "data directory wiped", &[node], &proof);
    context.wait_for_signatures(3).await?;

    // A new node at the old address has another key. It must not form a majority with one other
    // node.
    context.world()?.quorate(node, &["init"]).await?;
    context.world()?.write_key_files(node)?;
    context.world_mut()?.start(&[node])?;
    context.world_mut()?.first_status(node).await?;
    without_a_majority(context, node, &[]).await?;
    context.world_mut()?.kill(&[node])?;
    context.lost.insert(node);
    context.fault_ended(fault);
    Ok(())
}

/// Kills one of the two other nodes, starts `besides`, and checks that nothing is signed.
async fn without_a_majority(
    context: &mut ScenarioContext,
    doubtful: u64,
    besides: &[u64],
) -> Result<(), ScenarioError> {
    let sound: Vec<u64> = NODES.into_iter().filter(|id| *id != doubtful).collect();
    let other = context.one_of(&sound)?;
    let began_us = monotonic_us();
    context.world_mut()?.kill(&[other])?;
    let name = "second node killed";
    let fault = context.fault(began_us, name, &[other], "its process is gone");
    context.world_mut()?.start(besides)?;
    tokio::time::sleep(SETTLED).await;
    let before = context.load()?.signed();
    tokio::time::sleep(WATCHED).await;
    let signed = context.load()?.signed().saturating_sub(before);
    if signed > 0 {
        return Err(ScenarioError::step(format!(
            "with only one complete node and node {doubtful}, {signed} messages were signed"
        )));
    }
    context.world_mut()?.start(&[other])?;
    context.world_mut()?.ready(&sound).await?;
    context.fault_ended(fault);
    context.wait_for_signatures(2).await
}

/// Starts a node that must exit with one of these codes.
async fn ends(
    context: &mut ScenarioContext,
    node: u64,
    codes: &[i32],
) -> Result<i32, ScenarioError> {
    context.world_mut()?.start(&[node])?;
    let code = context.world_mut()?.ended(node, PATIENCE).await?;
    let log = context.world()?.machine(node)?.process().log();
    match code {
        Some(code) if codes.contains(&code) => Ok(code),
        other => Err(ScenarioError::step(format!(
            "node {node} ended with {other:?} and not with one of {codes:?}: {}",
            copies::last_log_line(&log)
        ))),
    }
}

async fn restored(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.cluster(DiskKind::Plain).await?;
    let node = context.one_of(&NODES)?;
    let data = context.world()?.machine(node)?.process().data_dir();
    let older = context.directory().join("older");
    context.world_mut()?.kill(&[node])?;
    copies::copy(&data, &older)?;
    context.world_mut()?.start(&[node])?;
    context.world_mut()?.ready(&NODES).await?;
    context.wait_for_signatures(6).await?;
    tokio::time::sleep(HELLOS).await;

    let began_us = monotonic_us();
    context.world_mut()?.kill(&[node])?;
    copies::put(&older, &data)?;
    context.journal.record(Event::OtherDisk { node });
    let mut codes = Vec::new();
    for _ in 0..3 {
        codes.push(ends(context, node, &NOT_BELIEVED).await?);
        context.wait_for_signatures(2).await?;
        copies::forget_rejection(&older, &data)?;
    }
    let last_line = copies::last_log_line(&context.world()?.machine(node)?.process().log());
    let proof = format!("the node exited three times, with {codes:?}: {last_line}");
    let name = "data directory restored from an older copy";
    let fault = context.fault(began_us, name, &[node], &proof);
    // Once more, with only one other node that can reject it.
    without_a_majority(context, node, &[node]).await?;
    context.world_mut()?.ended(node, PATIENCE).await?;
    context.lost.insert(node);
    context.fault_ended(fault);
    Ok(())
}

async fn cloned(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.cluster(DiskKind::Plain).await?;
    let node = context.one_of(&NODES)?;
    context.world_mut()?.kill(&[node])?;
    let mut cloned = clone_node(context, node)?;
    let data = context.world()?.machine(node)?.process().data_dir();
    let copy = context.directory().join("copy");
    copies::copy(&data, &copy)?;
    context.world_mut()?.start(&[node])?;
    context.world_mut()?.ready(&NODES).await?;
    context.wait_for_signatures(3).await?;

    let mut proof = Vec::new();
    let began_us = monotonic_us();
    for round in ["beside the original", "again, counting one start more"] {
        let code = expect_rejection(&mut cloned).await?;
        let last_line = cloned.last_log_line();
        proof.push(format!("{round}, it exited with {code}: {last_line}"));
        copies::forget_rejection(&copy, &cloned.data_dir())?;
        context.world_mut()?.process_mut(node)?.check_running()?;
        context.wait_for_signatures(3).await?;
    }
    // Without the original, only the copy has this key, but it lacks committed entries.
    context.world_mut()?.kill(&[node])?;
    let code = expect_rejection(&mut cloned).await?;
    proof.push(format!(
        "without the original, it exited with {code}: {}",
        cloned.last_log_line()
    ));
    context.wait_for_signatures(2).await?;
    let fault = context.fault(
        began_us,
        "data directory cloned",
        &[node],
        &proof.join("; "),
    );
    context.world_mut()?.start(&[node])?;
    context.world_mut()?.ready(&[node]).await?;
    context.fault_ended(fault);
    record_clone(context, &cloned)
}

/// Creates a copy of a node that is not running.
fn clone_node(context: &ScenarioContext, node: u64) -> Result<ClonedNode, ScenarioError> {
    let machine = context.world()?.machine(node)?;
    let process = machine.process();
    let directory = context.directory().join("clone");
    ClonedNode::of(machine, &process.data_dir(), &directory, &process.program)
}

/// Starts the copy, which must exit because the others reject it.
async fn expect_rejection(cloned: &mut ClonedNode) -> Result<i32, ScenarioError> {
    let status = cloned.run(PATIENCE).await?;
    match status.code() {
        Some(code) if NOT_BELIEVED.contains(&code) => Ok(code),
        _ => Err(ScenarioError::step(format!(
            "the copy ended with {status}: {}",
            cloned.last_log_line()
        ))),
    }
}

/// Adds the votes and signatures of the copy to the history, because they count for its node.
/// Leaves out what is on its disk, because the checker expects one disk for each node.
fn record_clone(context: &ScenarioContext, cloned: &ClonedNode) -> Result<(), ScenarioError> {
    for line in audit::read(&cloned.audit())? {
        let counts = matches!(
            line.event,
            Event::Vote { .. }
                | Event::BecameLeader { .. }
                | Event::Signed { .. }
                | Event::Released { .. }
        );
        if counts {
            context.journal.record_at(line.at_us, line.event);
        }
    }
    Ok(())
}
