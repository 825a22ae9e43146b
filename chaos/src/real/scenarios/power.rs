//! Power cuts of one, two and all machines, and at a chosen fsync.

use lossyfs::Survival;
use rand::RngExt as _;

use super::probe::Probe;
use crate::real::baker::Decision;
use crate::real::config::Settings;
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::{DiskKind, NODES};
use crate::real::network::{NEEDS_WITH_FUSE, Routing};
use crate::real::power::{Fsync, SURVIVAL_MODES};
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
    context.wait_for_recovery(&[node], survival).await?;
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
        context.wait_for_recovery(&NODES, survival).await?;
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

    for survival in [Survival::Drop, Survival::Torn, Survival::Random] {
        let cut = context.cut_power("power cut of all three", &NODES)?;

        context.restore_power(cut, survival)?;
        context.wait_for_recovery(&NODES, survival).await?;
        context.wait_for_signatures(SIGNATURES_PER_STEP).await?;
    }
    Ok(())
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
