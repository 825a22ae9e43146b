//! Disks that are slow or hang.

use std::time::Duration;

use cli::dev::deadline::wait_for;
use lossyfs::FsyncDelay;
use node::run::audit::monotonic_us;
use rules::NodeId;
use status::Code;

use crate::real::config::Settings;
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::{DiskKind, NODES};
use crate::real::requirement::Requirement;
use crate::real::scenario::{SCENARIO_TIMEOUT, Scenario};
use crate::real::world::STEP_TIMEOUT;

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "slow disk on one node",
        text: "Every fsync takes 300 ms, first on the leader and then on a follower. The other two \
               nodes keep signing.",
        needs: &[Requirement::Fuse],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(one_slow_disk(context)),
    },
    Scenario {
        name: "slow disk on two nodes",
        text: "On two nodes, fsyncs take 25 ms and occasionally 150 ms. Every quorum includes a \
               slow node, so the cluster keeps signing with higher latency.",
        needs: &[Requirement::Fuse],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(two_slow_disks(context)),
    },
    Scenario {
        name: "frozen disk",
        text: "The disk that holds a node's data and audit file hangs, first on the leader and \
               then on a follower. The other two nodes keep signing and report a fault tolerance \
               of zero.",
        needs: &[Requirement::Fuse],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(frozen_disk(context)),
    },
];

/// How many signatures to wait for with each key, during and after a fault.
const SIGNATURES_PER_STEP: usize = 6;

/// Three heartbeats, so that this disk cannot keep up.
const DEGRADED: FsyncDelay = FsyncDelay::Fixed(Duration::from_millis(300));

/// A disk that other programs use too. Some of its fsyncs take longer than a heartbeat.
const BUSY: FsyncDelay = FsyncDelay::Stalls {
    usual: Duration::from_millis(25),
    rare: Duration::from_millis(150),
    per_mille: 50,
};

async fn one_slow_disk(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.start_cluster(DiskKind::Lossy).await?;

    let leader = context.world()?.leader().await?;
    sign_with_slow_disks(context, "slow disk of the leader", &[leader], DEGRADED).await?;

    let (_, followers) = context.world()?.leader_and_followers().await?;
    let follower = context.pick_node(&followers)?;
    sign_with_slow_disks(context, "slow disk of a follower", &[follower], DEGRADED).await
}

async fn two_slow_disks(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.start_cluster(DiskKind::Lossy).await?;

    let (leader, followers) = context.world()?.leader_and_followers().await?;
    let nodes = [leader, context.pick_node(&followers)?];
    sign_with_slow_disks(context, "slow disks of two", &nodes, BUSY).await
}

async fn frozen_disk(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.create_machines(DiskKind::Lossy, &Settings::default())?;
    context.world()?.init().await?;
    for machine in context.world()?.machines() {
        let audit = machine.audit();
        let on_disk = machine.process().data_dir().join("audit.jsonl");
        std::os::unix::fs::symlink(on_disk, &audit).map_err(ScenarioError::file(&audit))?;
    }
    context.start_and_bootstrap().await?;

    let leader = context.world()?.leader().await?;
    hang_disk(context, "frozen disk of the leader", leader).await?;

    let (_, followers) = context.world()?.leader_and_followers().await?;
    let follower = context.pick_node(&followers)?;
    hang_disk(context, "frozen disk of a follower", follower).await
}

/// Hangs a node's disk until a peer reports it and signing has continued, then waits for recovery.
async fn hang_disk(context: &ScenarioContext, name: &str, node: u64) -> Result<(), ScenarioError> {
    let began_us = monotonic_us();
    let disk = context.disk(node)?;
    let peer = if node == 1 { 2 } else { 1 };

    // Release the disk before propagating an error, so that the node isn't left blocked on it.
    disk.hang(SCENARIO_TIMEOUT);
    let result = async {
        wait_for_fault_tolerance(context, peer, node, 0).await?;
        context.wait_for_signatures(SIGNATURES_PER_STEP).await
    }
    .await;
    disk.hang(Duration::ZERO);
    result?;

    let proof = "the node was not ready, and the status reported its disk";
    let fault = context.record_fault(began_us, name, &[node], proof);
    context.record_fault_end(fault);

    for observer in NODES {
        wait_for_fault_tolerance(context, observer, node, 1).await?;
    }
    Ok(())
}

/// Waits until `observer` reports the `expected` fault tolerance. If that is zero, `node` must also
/// be out of service: reported as hanging, live but not ready, and not the leader.
async fn wait_for_fault_tolerance(
    context: &ScenarioContext,
    observer: u64,
    node: u64,
    expected: usize,
) -> Result<(), ScenarioError> {
    let world = context.world()?;
    let attempt = || async {
        let status = world.status(observer).await?;
        let is_reported = status.problems().iter().any(|problem| {
            problem.code == Code::DiskHangs && problem.diagnosis.starts_with(&format!("n{node} "))
        });
        let is_live = world.passes_health_check(node, "livez").await?;
        let is_ready = world.passes_health_check(node, "readyz").await?;
        let has_other_leader = status.leader.is_some_and(|leader| leader != NodeId(node));

        let is_out_of_service = is_reported && is_live && !is_ready && has_other_leader;
        if status.fault_tolerance == Some(expected) && (expected > 0 || is_out_of_service) {
            return Ok(());
        }
        Err(ScenarioError::step(format!(
            "live: {is_live}, ready: {is_ready}; {status:?}"
        )))
    };

    let goal = format!("a fault tolerance of {expected}");
    let check = || async { attempt().await.map_err(|error| error.to_string()) };
    Ok(wait_for(&goal, STEP_TIMEOUT, check).await?)
}

/// Waits for signatures while these disks are slow, and again after that.
async fn sign_with_slow_disks(
    context: &ScenarioContext,
    name: &str,
    nodes: &[u64],
    delay: FsyncDelay,
) -> Result<(), ScenarioError> {
    let began_us = monotonic_us();
    let mut disks = Vec::new();
    for id in nodes {
        let disk = context.disk(*id)?;
        disk.set_fsync_delay(delay);
        disks.push((id, disk.stats(), disk));
    }
    context.wait_for_signatures(SIGNATURES_PER_STEP).await?;

    let mut proof = Vec::new();
    for (id, before, disk) in disks {
        disk.set_fsync_delay(FsyncDelay::Not);

        let after = disk.stats();
        let count = after.slowed.saturating_sub(before.slowed);
        let took = Duration::from_micros(after.slowed_us.saturating_sub(before.slowed_us));
        if count == 0 {
            return Err(ScenarioError::no_effect(
                name,
                format!("node {id} never called fsync"),
            ));
        }
        proof.push(format!(
            "node {id}: {count} fsyncs took {} ms longer",
            took.as_millis()
        ));
    }

    let fault = context.record_fault(began_us, name, nodes, &proof.join("; "));
    context.record_fault_end(fault);
    context.wait_for_signatures(SIGNATURES_PER_STEP).await
}
