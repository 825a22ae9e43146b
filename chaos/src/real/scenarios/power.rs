//! Power cuts of one, two and all machines, and at a chosen fsync.

use cli::dev::deadline::wait_for;
use lossyfs::Survival;
use node::run::audit::monotonic_us;
use rand::RngExt as _;

use super::probe::Probe;
use crate::real::baker::Decision;
use crate::real::config::Settings;
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::{DiskKind, NODES};
use crate::real::network::{NEEDS_WITH_FUSE, Routing};
use crate::real::power::{FSYNC_TIMEOUT, Fsync, PowerCut, SURVIVAL_MODES, arm_power_cut};
use crate::real::scenario::{SCENARIO_TIMEOUT, Scenario};

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "power cut of the leader",
        text: "The leader's machine loses power under load, four times. Its disk loses all, some, \
               or random parts of the unsynced writes.",
        needs: NEEDS_WITH_FUSE,
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(cut_leader(context)),
    },
    Scenario {
        name: "power cut of a follower",
        text: "A follower's machine loses power under load, once for each of the four ways to lose \
               unsynced writes.",
        needs: NEEDS_WITH_FUSE,
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(cut_follower(context)),
    },
    Scenario {
        name: "power cut of two",
        text: "Two machines lose power at the same time. Nothing is signed until one of them \
               recovers.",
        needs: NEEDS_WITH_FUSE,
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(cut_two(context)),
    },
    Scenario {
        name: "power cut of all three",
        text: "All machines lose power under load, three times. The disks lose unsynced writes in \
               a different way each time.",
        needs: NEEDS_WITH_FUSE,
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(cut_all(context)),
    },
    Scenario {
        name: "power cuts during a joint boot",
        text: "All machines lose power under load, and then four more times while they boot. Each \
               disk keeps random parts of its unsynced writes. All of this happens twice.",
        needs: NEEDS_WITH_FUSE,
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(cut_all_during_boot(context)),
    },
    Scenario {
        name: "power cut at a chosen fsync",
        text: "A machine loses power just before or after a chosen fsync, for several fsyncs of \
               the leader and a follower.",
        needs: NEEDS_WITH_FUSE,
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(cut_at_fsync(context)),
    },
];

/// How many signatures to wait for with each key between steps.
const SIGNATURES_PER_STEP: usize = 6;

/// Enough fsyncs for a node to open its database, compact it and vote.
const BOOT_FSYNCS: u64 = 50;

async fn cut_leader(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context
        .start_power_cut_cluster(&Settings::default())
        .await?;

    for survival in SURVIVAL_MODES {
        let leader = context.world()?.leader().await?;
        power_cycle(context, "power cut of the leader", leader, survival).await?;
    }
    Ok(())
}

async fn cut_follower(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context
        .start_power_cut_cluster(&Settings::default())
        .await?;

    for survival in SURVIVAL_MODES {
        let (_, followers) = context.world()?.leader_and_followers().await?;
        let follower = context.pick_node(&followers)?;
        power_cycle(context, "power cut of a follower", follower, survival).await?;
    }
    Ok(())
}

/// Cuts one node's power, checks that the others keep signing, and waits for the node to recover.
async fn power_cycle(
    context: &mut ScenarioContext,
    name: &str,
    node: u64,
    survival: Survival,
) -> Result<(), ScenarioError> {
    let cut = context.cut_power(name, &[node])?;
    context.wait_for_signatures(SIGNATURES_PER_STEP).await?;

    context.restore_power(cut, survival)?;
    context.world_mut()?.wait_until_ready(&[node]).await?;
    context.wait_for_signatures(SIGNATURES_PER_STEP).await
}

async fn cut_two(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.create_machines(DiskKind::Lossy, &Settings::default())?;
    context.connect(Routing::Direct)?;
    let mut probe = Probe::create_cluster(context).await?;

    for (number, survival) in SURVIVAL_MODES.into_iter().enumerate() {
        let (leader, followers) = context.world()?.leader_and_followers().await?;
        let cut = if number.is_multiple_of(2) {
            let nodes = [leader, context.pick_node(&followers)?];
            context.cut_power("power cut of the leader and a follower", &nodes)?
        } else {
            context.cut_power("power cut of both followers", &followers)?
        };

        // The load can still receive signatures that were committed before the cut, so only a new
        // message shows whether the last node signs on its own.
        let running = context.world()?.running();
        let &[survivor] = running.as_slice() else {
            return Err(ScenarioError::step(format!(
                "expected one running node, but found {running:?}"
            )));
        };
        if probe.is_signed_by(0, survivor).await? {
            return Err(ScenarioError::step(format!(
                "node {survivor} signed without a quorum"
            )));
        }

        context.restore_power(cut, survival)?;
        context.world_mut()?.wait_until_ready(&NODES).await?;
        context.wait_for_signatures(SIGNATURES_PER_STEP).await?;

        // The same message succeeds now, so it wasn't the message that kept the node from signing.
        probe.expect_decision(0, survivor, Decision::Signed).await?;
        probe
            .expect_decision(1, survivor, Decision::Refused)
            .await?;
        probe.next_round();
    }
    Ok(())
}

async fn cut_all(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context
        .start_power_cut_cluster(&Settings::default())
        .await?;

    for survival in [Survival::Drop, Survival::Torn, Survival::Journaled] {
        let cut = context.cut_power("power cut of all three", &NODES)?;

        context.restore_power(cut, survival)?;
        context.world_mut()?.wait_until_ready(&NODES).await?;
        context.wait_for_signatures(SIGNATURES_PER_STEP).await?;
    }
    Ok(())
}

async fn cut_all_during_boot(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context
        .start_power_cut_cluster(&Settings::default())
        .await?;

    for _ in 0..2 {
        let mut cut = context.cut_power("power cut of all three", &NODES)?;
        for _ in 0..4 {
            context.restore_disks(cut, Survival::Journaled)?;
            cut = boot_until_next_cut(context).await?;
        }

        context.restore_power(cut, Survival::Journaled)?;
        context.world_mut()?.wait_until_ready(&NODES).await?;
        context.wait_for_signatures(SIGNATURES_PER_STEP).await?;
    }
    Ok(())
}

/// Starts all nodes, and cuts their power when one of them reaches a random fsync. None gets past
/// that fsync, so they tend to be interrupted at the same step.
async fn boot_until_next_cut(context: &mut ScenarioContext) -> Result<PowerCut, ScenarioError> {
    let fsync = Fsync::Before(context.random.random_range(1..=BOOT_FSYNCS));
    let mut disks = Vec::new();
    for node in NODES {
        let disk = context.disk(node)?;
        arm_power_cut(&disk, fsync);
        disks.push(disk);
    }
    context.world_mut()?.start(&NODES)?;

    let is_cut = || async {
        if disks.iter().any(|disk| disk.stats().is_cut) {
            return Ok(());
        }
        Err(format!("no node has reached {fsync:?}"))
    };
    wait_for("the power cut", FSYNC_TIMEOUT, is_cut).await?;

    for disk in &disks {
        disk.cut_power();
    }
    context.kill_after_cut("power cut during a joint boot", &NODES, monotonic_us())
}

async fn cut_at_fsync(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context
        .start_power_cut_cluster(&Settings::default())
        .await?;

    for number in 0..6 {
        let (leader, followers) = context.world()?.leader_and_followers().await?;
        let n = context.random.random_range(1..60);
        let (name, fsync) = match number % 2 {
            0 => ("power cut before a chosen fsync", Fsync::Before(n)),
            _ => ("power cut after a chosen fsync", Fsync::After(n)),
        };
        let node = if number % 3 == 2 {
            context.pick_node(&followers)?
        } else {
            leader
        };

        let cut = context.cut_power_at(name, node, fsync).await?;
        context.wait_for_signatures(2).await?;

        context.restore_power(cut, Survival::Drop)?;
        context.world_mut()?.wait_until_ready(&[node]).await?;
        context.wait_for_signatures(2).await?;
    }
    Ok(())
}
