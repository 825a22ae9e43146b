//! Disks whose fsync succeeds but stores nothing. Quorate survives one of them, but not two.

use checker::history::Event;
use cli::dev::process::WaitOutcome;
use lossyfs::Survival;
use node::run::audit::monotonic_us;

use super::probe::Probe;
use crate::real::baker::Decision;
use crate::real::config::Settings;
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::{DiskKind, NODES};
use crate::real::requirement::Requirement;
use crate::real::scenario::{SCENARIO_TIMEOUT, Scenario};

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "one lying disk",
        text: "The leader's disk ignores fsyncs and then loses power. The other nodes still have \
               every watermark, so they keep signing without double signing.",
        needs: &[Requirement::Fuse],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(one_lying_disk(context)),
    },
    Scenario {
        name: "two lying disks",
        text: "Two disks ignore fsyncs while the third node is down, and then lose power. A quorum \
               has lost its watermarks, so the checker must detect double signing.",
        needs: &[Requirement::Fuse],
        expects_violation: true,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(two_lying_disks(context)),
    },
];

/// The exit code of a node whose peers detect that it was rolled back.
const EXIT_REJECTED: i32 = 65;

async fn one_lying_disk(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.create_machines(DiskKind::Lossy, &Settings::default())?;
    let probe = Probe::create_cluster(context).await?;
    let liar = context.world()?.leader().await?;

    let began_us = start_lying(context, &[liar])?;
    probe.expect_decision(0, liar, Decision::Signed).await?;
    context.wait_for_signatures(4).await?;
    let proof = ignored_fsyncs_proof(context, &[liar])?;
    let fault = context.record_fault(began_us, "one lying disk", &[liar], &proof);

    let cut = context.cut_power("power cut of a lying disk", &[liar])?;
    context.wait_for_signatures(4).await?;

    // The disk has lost acknowledged writes, so it counts as a different disk from here on.
    context.journal.record(Event::OtherDisk { node: liar });
    context.restore_power(cut, Survival::Drop)?;
    context.disk(liar)?.set_fsync_ignored(false);
    wait_for_status_or_rejection(context, liar).await?;

    probe.expect_decision(1, liar, Decision::Refused).await?;
    context.wait_for_signatures(4).await?;
    context.record_fault_end(fault);

    // The node has to be replaced, because its peers remember the entries that it lost.
    context.lost.insert(liar);
    Ok(())
}

/// Waits until a node responds, or exits because its peers detected the rollback. The two race, and
/// either outcome is correct.
async fn wait_for_status_or_rejection(
    context: &mut ScenarioContext,
    node: u64,
) -> Result<(), ScenarioError> {
    let outcome = context
        .world_mut()?
        .status_or_exit(node, |_status| true)
        .await?;
    let WaitOutcome::Exited(status) = outcome else {
        return Ok(());
    };

    match status.code() {
        Some(EXIT_REJECTED) => Ok(()),
        code => Err(ScenarioError::step(format!(
            "node {node} exited with {code:?}"
        ))),
    }
}

async fn two_lying_disks(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.create_machines(DiskKind::Lossy, &Settings::default())?;
    let probe = Probe::create_cluster(context).await?;
    let (leader, followers) = context.world()?.leader_and_followers().await?;
    let liars = [leader, context.pick_node(&followers)?];
    let honest: Vec<u64> = NODES.into_iter().filter(|id| !liars.contains(id)).collect();

    let began_us = start_lying(context, &liars)?;
    context.world_mut()?.kill(&honest)?;
    probe.expect_decision(0, leader, Decision::Signed).await?;
    let proof = ignored_fsyncs_proof(context, &liars)?;
    let fault = context.record_fault(began_us, "two lying disks", &liars, &proof);

    let cut = context.cut_power("power cut of two lying disks", &liars)?;
    // Declare the disks replaced, so that the checker reports the double signature rather than the
    // lost watermarks and votes.
    for node in liars {
        context.journal.record(Event::OtherDisk { node });
    }
    context.restore_power(cut, Survival::Drop)?;
    context.world_mut()?.wait_until_ready(&liars).await?;

    probe.expect_decision(1, leader, Decision::Signed).await?;

    for id in liars {
        context.disk(id)?.set_fsync_ignored(false);
    }
    context.record_fault_end(fault);

    // The honest node stays down, because it would reject the other two as rolled back.
    context.lost.extend(honest);
    Ok(())
}

/// Makes the disks of `nodes` ignore fsyncs, and returns the time at which the fault began.
fn start_lying(context: &ScenarioContext, nodes: &[u64]) -> Result<u64, ScenarioError> {
    let began_us = monotonic_us();
    for id in nodes {
        context.disk(*id)?.set_fsync_ignored(true);
    }
    Ok(began_us)
}

/// Returns evidence that each disk ignored at least one fsync.
fn ignored_fsyncs_proof(context: &ScenarioContext, nodes: &[u64]) -> Result<String, ScenarioError> {
    let mut proof = Vec::new();
    for id in nodes {
        let count = context.disk(*id)?.stats().lies;
        if count == 0 {
            return Err(ScenarioError::no_effect(
                "lying disk",
                format!("node {id} never called fsync"),
            ));
        }
        proof.push(format!(
            "node {id}: {count} fsyncs succeeded but stored nothing"
        ));
    }
    Ok(proof.join("; "))
}
