//! Power cuts at moments that are hard to handle: after a restart on unsynced writes, during a
//! snapshot, and while a former leader returns.

use std::time::Duration;

use cli::dev::deadline::Deadline;
use lossyfs::{FsyncDelay, Survival};
use node::run::audit::monotonic_us;
use raft_store::disk;
use rand::RngExt as _;

use crate::real::config::Settings;
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::NODES;
use crate::real::network::NEEDS_WITH_FUSE;
use crate::real::scenario::{SCENARIO_TIMEOUT, Scenario};
use crate::real::world::STEP_TIMEOUT;

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "killed, restarted, then power cut",
        text: "A killed node leaves unsynced writes in the page cache, reads them after \
               restarting, and then loses power. It must have synced them before acknowledging \
               anything.",
        needs: NEEDS_WITH_FUSE,
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(after_a_restart(context)),
    },
    Scenario {
        name: "power cut during a snapshot",
        text: "Machines lose power while they write a snapshot and purge the log.",
        needs: NEEDS_WITH_FUSE,
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(during_a_snapshot(context)),
    },
    Scenario {
        name: "power cut during a leader's return",
        text: "A killed leader restarts. While it's catching up, either it or the new leader loses \
               power.",
        needs: NEEDS_WITH_FUSE,
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(during_catch_up(context)),
    },
];

async fn after_a_restart(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context
        .start_power_cut_cluster(&Settings::default())
        .await?;

    for round in 0..4 {
        let (leader, followers) = context.world()?.leader_and_followers().await?;
        let mut nodes = vec![leader];
        if round % 2 == 1 {
            nodes.push(context.pick_node(&followers)?);
        }

        let began_us = monotonic_us();
        context.world_mut()?.kill(&nodes)?;
        let proof = unsynced_writes_proof(context, &nodes)?;
        let name = "killed and restarted on unsynced bytes";
        let fault = context.record_fault(began_us, name, &nodes, &proof);

        context.world_mut()?.start(&nodes)?;
        // Hit different moments between the start of the process and its first acknowledgment.
        let wait = Duration::from_millis(context.random.random_range(0..600));
        tokio::time::sleep(wait).await;
        context.record_fault_end(fault);

        let cut = context.cut_power("power cut after a restart", &NODES)?;
        context.restore_power(cut, Survival::Drop)?;
        context.world_mut()?.wait_until_ready(&NODES).await?;
        context.wait_for_signatures(4).await?;
    }
    Ok(())
}

/// Returns the proof that these machines have unsynced writes.
fn unsynced_writes_proof(
    context: &ScenarioContext,
    nodes: &[u64],
) -> Result<String, ScenarioError> {
    let mut proof = Vec::new();
    for id in nodes {
        let stats = context.disk(*id)?.stats();
        if stats.pending_ops == 0 {
            return Err(ScenarioError::no_effect(
                "killed and restarted on unsynced bytes",
                format!("node {id} had no unsynced writes"),
            ));
        }
        proof.push(format!(
            "node {id}: {} writes ({} bytes) only in the page cache",
            stats.pending_ops, stats.pending_bytes
        ));
    }
    Ok(proof.join("; "))
}

/// Results in a snapshot every few seconds.
const SNAPSHOT_EVERY: u64 = 150;

/// The duration of an fsync on the machine that writes the snapshot.
const FSYNC_DELAY: Duration = Duration::from_millis(20);

const SNAPSHOT_FAULT: &str = "power cut during a snapshot";

async fn during_a_snapshot(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    let settings = Settings {
        lines: vec![format!("snapshots.every_entries = {SNAPSHOT_EVERY}")],
        ..Settings::default()
    };
    context.start_power_cut_cluster(&settings).await?;

    for survival in [
        Survival::Drop,
        Survival::Torn,
        Survival::Prefix,
        Survival::Journaled,
    ] {
        let node = context.pick_node(&NODES)?;
        wait_for_a_snapshot(context, node).await?;
        let cut = context.cut_power(SNAPSHOT_FAULT, &[node])?;
        context.disk(node)?.set_fsync_delay(FsyncDelay::Not);
        context.wait_for_signatures(2).await?;

        context.restore_power(cut, survival)?;
        context.world_mut()?.wait_until_ready(&[node]).await?;
        context.wait_for_signatures(4).await?;
    }
    Ok(())
}

/// Waits until a node is writing a snapshot. Slow fsyncs leave enough time to cut the power.
async fn wait_for_a_snapshot(context: &ScenarioContext, node: u64) -> Result<(), ScenarioError> {
    let machine = context.world()?.machine(node)?;
    let staged = disk::staging_path(&machine.process().data_dir().join("snapshot"));
    machine
        .disk()?
        .set_fsync_delay(FsyncDelay::Fixed(FSYNC_DELAY));

    // The staged file is short-lived, so this polls more often than `wait_for`.
    let deadline = Deadline::after(STEP_TIMEOUT);
    while !staged.exists() {
        if deadline.has_expired() {
            return Err(ScenarioError::no_effect(
                SNAPSHOT_FAULT,
                format!("{} was never seen", staged.display()),
            ));
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}

async fn during_catch_up(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context
        .start_power_cut_cluster(&Settings::default())
        .await?;

    for round in 0..4 {
        let old_leader = context.world()?.leader().await?;
        let began_us = monotonic_us();
        context.world_mut()?.kill(&[old_leader])?;
        let fault = context.record_fault(
            began_us,
            "leader killed",
            &[old_leader],
            "its process is gone",
        );
        context.wait_for_signatures(2).await?;

        context.world_mut()?.start(&[old_leader])?;
        let new = context.world_mut()?.first_status(old_leader).await?.leader;
        context.record_fault_end(fault);

        let target = match new {
            Some(new) if round % 2 == 1 => new.0,
            _ => old_leader,
        };
        let wait = Duration::from_millis(context.random.random_range(0..200));
        tokio::time::sleep(wait).await;
        let cut = context.cut_power("power cut during a leader's return", &[target])?;

        let survival = context.draw_survival();
        context.restore_power(cut, survival)?;
        context.world_mut()?.wait_until_ready(&NODES).await?;
        context.wait_for_signatures(3).await?;
    }
    Ok(())
}
