//! Disks that fail: a failed fsync, and a full disk.

use std::time::Duration;

use lossyfs::Survival;
use node::run::audit::monotonic_us;
use rand::RngExt as _;

use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::DiskKind;
use crate::real::requirement::Requirement;
use crate::real::scenario::{SCENARIO_TIMEOUT, Scenario};
use crate::real::world::STEP_TIMEOUT;

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "failed fsync",
        text: "An fsync fails and loses its data, first on the leader and then on a follower. The \
               node exits with code 74 while the others keep signing. It restarts from its page \
               cache, and then loses power.",
        needs: &[Requirement::Fuse],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(failed_fsync(context)),
    },
    Scenario {
        name: "full disk",
        text: "The leader's disk fills up. The node transfers leadership, exits with code 74 when \
               a write fails, and recovers once there is space again.",
        needs: &[Requirement::Fuse],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(full_disk(context)),
    },
];

/// The exit code after a disk error (`EX_IOERR`).
const EXIT_IO: Option<i32> = Some(74);

/// How many signatures to wait for with each key between steps.
const SIGNATURES_PER_STEP: usize = 4;

const FAILED_FSYNC_FAULT: &str = "failed fsync";

async fn failed_fsync(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.start_cluster(DiskKind::Lossy).await?;

    for round in 0..2 {
        let (leader, followers) = context.world()?.leader_and_followers().await?;
        let node = if round == 0 {
            leader
        } else {
            context.pick_node(&followers)?
        };

        let disk = context.disk(node)?;
        let before = disk.stats();
        disk.eio_at_fsync(context.random.random_range(1..30));
        let code = context
            .world_mut()?
            .wait_for_exit(node, STEP_TIMEOUT)
            .await?;
        let began_us = monotonic_us();

        let after = disk.stats();
        let failures = after.eios.saturating_sub(before.eios);
        let lost_bytes = after
            .eio_dropped_bytes
            .saturating_sub(before.eio_dropped_bytes);
        let proof = format!(
            "{failures} fsyncs failed and lost {lost_bytes} bytes; the node exited with {code:?}"
        );
        if failures == 0 {
            return Err(ScenarioError::no_effect(FAILED_FSYNC_FAULT, &proof));
        }
        if code != EXIT_IO {
            return Err(ScenarioError::step(format!("node {node}: {proof}")));
        }
        let fault = context.record_fault(began_us, FAILED_FSYNC_FAULT, &[node], &proof);
        context.wait_for_signatures(SIGNATURES_PER_STEP).await?;

        // The node can still read the lost data, because the kernel keeps those pages as clean.
        context.world_mut()?.start(&[node])?;
        context.world_mut()?.wait_until_ready(&[node]).await?;
        context.record_fault_end(fault);
        context.wait_for_signatures(SIGNATURES_PER_STEP).await?;

        let cut = context.cut_power("power cut after a failed fsync", &[node])?;
        context.restore_power(cut, Survival::Drop)?;
        context.world_mut()?.wait_until_ready(&[node]).await?;
        context.wait_for_signatures(SIGNATURES_PER_STEP).await?;
    }
    Ok(())
}

const FULL_DISK_FAULT: &str = "full disk";

/// Less space than a node wants, but enough for a few seconds.
const LOW_SPACE_BYTES: u64 = 4 << 20;

async fn full_disk(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.start_cluster(DiskKind::Lossy).await?;
    let node = context.world()?.leader().await?;
    let disk = context.world()?.machine(node)?.disk()?;
    let began_us = monotonic_us();
    disk.enospc_after(LOW_SPACE_BYTES);
    wait_for_new_leader(context, node).await?;
    context.wait_for_signatures(SIGNATURES_PER_STEP).await?;
    disk.enospc_after(0);

    // The node overwrites its rollback guard in place and has reserved space for its log, so it
    // may not need a new block until its next snapshot, thousands of entries later.
    let next_snapshot = Duration::from_mins(6);
    cli::dev::deadline::wait_for("a write that needs space", next_snapshot, || async {
        match disk.stats().enospcs {
            0 => Err("every write has succeeded".to_owned()),
            _ => Ok(()),
        }
    })
    .await
    .map_err(|error| ScenarioError::no_effect(FULL_DISK_FAULT, error))?;

    let code = context
        .world_mut()?
        .wait_for_exit(node, STEP_TIMEOUT)
        .await?;
    let refused = disk.stats().enospcs;
    let proof = format!(
        "with 4 MiB left, it transferred the leadership; then {refused} writes failed, and it exited \
         with {code:?}"
    );
    if code != EXIT_IO {
        return Err(ScenarioError::step(format!("node {node}: {proof}")));
    }
    let fault = context.record_fault(began_us, FULL_DISK_FAULT, &[node], &proof);
    context.wait_for_signatures(SIGNATURES_PER_STEP).await?;
    disk.clear_space_limit();
    context.record_fault_end(fault);
    context.world_mut()?.start(&[node])?;
    context.world_mut()?.wait_until_ready(&[node]).await?;
    context.wait_for_signatures(SIGNATURES_PER_STEP).await
}

/// Waits until another node is the leader.
async fn wait_for_new_leader(context: &ScenarioContext, old: u64) -> Result<(), ScenarioError> {
    let world = context.world()?;
    let check = || async {
        let leader = world.leader().await.map_err(|error| error.to_string())?;
        if leader == old {
            return Err(format!("node {leader} is still the leader"));
        }
        Ok(())
    };

    cli::dev::deadline::wait_for("a leader with free space", STEP_TIMEOUT, check)
        .await
        .map_err(|error| ScenarioError::no_effect(FULL_DISK_FAULT, error))
}
