//! Disks that fail: a failed fsync, and a full disk.

use std::time::Duration;

use lossyfs::Survival;
use rand::RngExt as _;

use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::DiskKind;
use crate::real::scenario::{LIMIT, Need, Scenario};
use crate::real::world::PATIENCE;
use node::run::audit::monotonic_us;

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "failed fsync",
        text: "An fsync of the leader and then one of a follower fails and loses its data. The process exits with 74, and \
                the others keep signing. The node restarts with what is in its page cache, and then its power is cut.",
        needs: &[Need::Fuse],
        must_fail: false,
        limit: LIMIT,
        run: |context| Box::pin(failed_fsync(context)),
    },
    Scenario {
        name: "full disk",
        text: "The leader's disk becomes full. It transfers the leadership, and exits with 74 when a write fails. When \
                there is space again, it returns.",
        needs: &[Need::Fuse],
        must_fail: false,
        limit: LIMIT,
        run: |context| Box::pin(full_disk(context)),
    },
];

/// The exit code after a disk error (`EX_IOERR`).
const EXIT_IO: Option<i32> = Some(74);

/// Signatures with every key between two steps.
const BETWEEN: usize = 4;

const EIO: &str = "failed fsync";

async fn failed_fsync(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.cluster(DiskKind::Lossy).await?;
    for round in 0..2 {
        let (leader, followers) = context.world()?.roles().await?;
        let node = match round {
            0 => leader,
            _ => context.one_of(&followers)?,
        };
        let disk = context.world()?.machine(node)?.disk()?;
        let before = disk.stats();
        disk.eio_at_fsync(context.random.random_range(1..30));
        let code = context.world_mut()?.ended(node, PATIENCE).await?;
        let began_us = monotonic_us();
        let after = disk.stats();
        let proof = format!(
            "{} fsyncs failed and lost {} bytes, and the node exited with {code:?}",
            after.eios.saturating_sub(before.eios),
            after
                .eio_dropped_bytes
                .saturating_sub(before.eio_dropped_bytes)
        );
        if after.eios == before.eios {
            return Err(ScenarioError::no_effect(EIO, &proof));
        }
        if code != EXIT_IO {
            return Err(ScenarioError::step(format!("node {node}: {proof}")));
        }
        let fault = context.fault(began_us, EIO, &[node], &proof);
        context.wait_for_signatures(BETWEEN).await?;
        // It reads the lost data from its page cache, which the kernel has marked as written.
        context.world_mut()?.start(&[node])?;
        context.world_mut()?.ready(&[node]).await?;
        context.fault_ended(fault);
        context.wait_for_signatures(BETWEEN).await?;
        let cut = context.cut_power("power cut after a failed fsync", &[node])?;
        context.restore_power(cut, Survival::Drop)?;
        context.world_mut()?.ready(&[node]).await?;
        context.wait_for_signatures(BETWEEN).await?;
    }
    Ok(())
}

const FULL: &str = "full disk";

/// Less space than a node wants, but enough for a few seconds.
const LITTLE: u64 = 4 << 20;

async fn full_disk(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.cluster(DiskKind::Lossy).await?;
    let node = context.world()?.leader().await?;
    let disk = context.world()?.machine(node)?.disk()?;
    let began_us = monotonic_us();
    disk.enospc_after(LITTLE);
    other_leader(context, node).await?;
    context.wait_for_signatures(BETWEEN).await?;
    disk.enospc_after(0);

    // The node overwrites its rollback guard in place and has reserved space for its log, so it
    // may not need a new block until its next snapshot, thousands of entries later.
    let next_snapshot = Duration::from_secs(360);
    cli::dev::deadline::wait_for("a write that needs space", next_snapshot, || async {
        match disk.stats().enospcs {
            0 => Err("every write has succeeded".to_owned()),
            _ => Ok(()),
        }
    })
    .await
    .map_err(|error| ScenarioError::no_effect(FULL, error))?;

    let code = context.world_mut()?.ended(node, PATIENCE).await?;
    let refused = disk.stats().enospcs;
    let proof = format!(
        "with 4 MiB left, it transferred the leadership; then {refused} writes failed, and it exited \
         with {code:?}"
    );
    if code != EXIT_IO {
        return Err(ScenarioError::step(format!("node {node}: {proof}")));
    }
    let fault = context.fault(began_us, FULL, &[node], &proof);
    context.wait_for_signatures(BETWEEN).await?;
    disk.space();
    context.fault_ended(fault);
    context.world_mut()?.start(&[node])?;
    context.world_mut()?.ready(&[node]).await?;
    context.wait_for_signatures(BETWEEN).await
}

/// Waits until another node is the leader.
async fn other_leader(context: &ScenarioContext, old: u64) -> Result<(), ScenarioError> {
    let moved = cli::dev::deadline::wait_for("a leader with space", PATIENCE, || async {
        match context.world() {
            Ok(world) => match world.leader().await {
                Ok(leader) if leader != old => Ok(()),
                Ok(leader) => Err(format!("node {leader} is still the leader")),
                Err(error) => Err(error.to_string()),
            },
            Err(error) => Err(error.to_string()),
        }
    });
    moved
        .await
        .map_err(|error| ScenarioError::no_effect(FULL, error))
}
