//! Power cuts during `init`, `cluster bootstrap` and `key enroll`. The same command must then
//! complete, or report that nothing is left to do.

use checker::history::{Action, Event, OperatorReply};
use lossyfs::Survival;
use node::run::audit::monotonic_us;
use rand::RngExt as _;

use crate::real::config::Settings;
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::{DiskKind, NODES};
use crate::real::power::{Fsync, arm_power_cut};
use crate::real::requirement::Requirement;
use crate::real::scenario::{SCENARIO_TIMEOUT, Scenario};
use crate::real::test_keys::TestKey;
use crate::real::world::STEP_TIMEOUT;

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "power cut during init",
        text: "A machine loses power at each of several fsyncs of `quorate init`. Rerunning the \
               command either succeeds or reports that the node already exists.",
        needs: &[Requirement::Fuse],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(during_init(context)),
    },
    Scenario {
        name: "power cut during bootstrap",
        text: "A node loses power at an fsync of `quorate cluster bootstrap`. Rerunning the \
               command succeeds, and all nodes end up in the same cluster.",
        needs: &[Requirement::Fuse],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(during_bootstrap(context)),
    },
    Scenario {
        name: "power cut during enroll",
        text: "For each key, the leader loses power at an fsync of `quorate key enroll`. Rerunning \
               the command either succeeds or reports that the key is already enrolled.",
        needs: &[Requirement::Fuse],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(during_enroll(context)),
    },
];

/// Part of the message of `quorate init` if there is a node already.
const ALREADY_INITIALIZED: &str = "already contains a node";

async fn during_init(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    let mut n = 1;
    let mut before = true;

    loop {
        context.create_machines(DiskKind::Lossy, &Settings::default())?;
        let fsync = if before {
            Fsync::Before(n)
        } else {
            Fsync::After(n)
        };
        let disk = context.disk(1)?;
        arm_power_cut(&disk, fsync);
        let first_output = context.world()?.quorate(1, &["init"]).await;

        if disk.power_cut().is_none() {
            // There are fewer than `n` fsyncs: the command completed, so its node must survive.
            disk.cut_power();
            let cut = context.kill_after_cut("power cut after init", &[1], monotonic_us())?;
            context.restore_disks(cut, Survival::Drop)?;
            rerun_init(context, Some(first_output?)).await?;
            break;
        }

        let cut = context.kill_after_cut("power cut during init", &[1], monotonic_us())?;

        let survival = context.draw_survival();
        context.restore_disks(cut, survival)?;
        rerun_init(context, first_output.ok()).await?;

        before = !before;
        n = n.saturating_add(context.random.random_range(1..4));
    }

    if n < 8 {
        return Err(ScenarioError::step(format!(
            "`quorate init` had fewer than {n} fsyncs"
        )));
    }

    // The node that survived the power cuts joins a cluster.
    for id in [2, 3] {
        context.world()?.quorate(id, &["init"]).await?;
        context.world()?.write_key_files(id)?;
    }
    context.start_and_bootstrap().await
}

/// Reruns `quorate init` and checks that the node starts. If the first run completed, the node must
/// still have the identity in `first_output`.
async fn rerun_init(
    context: &mut ScenarioContext,
    first_output: Option<String>,
) -> Result<(), ScenarioError> {
    match context.world()?.quorate(1, &["init"]).await {
        Ok(_) if first_output.is_none() => {}
        Ok(output) => {
            return Err(ScenarioError::step(format!(
                "init printed {first_output:?} before the power cut, but {output:?} after it"
            )));
        }
        Err(error) if error.to_string().contains(ALREADY_INITIALIZED) => {}
        Err(error) => {
            return Err(ScenarioError::step(format!(
                "init failed after the power cut: {error}"
            )));
        }
    }

    context.world()?.write_key_files(1)?;
    context.world_mut()?.start(&[1])?;
    let member = context.world_mut()?.first_status(1).await?.facts.member;
    context.world_mut()?.kill(&[1])?;

    match first_output {
        Some(first_output) if first_output != member => Err(ScenarioError::step(format!(
            "init printed {first_output:?}, and the node is {member:?}"
        ))),
        _ => Ok(()),
    }
}

async fn during_bootstrap(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    for round in 0..4 {
        context.create_machines(DiskKind::Lossy, &Settings::default())?;
        let world = context.world_mut()?;
        world.init().await?;
        world.start(&NODES)?;
        let members = world.members().await?;

        let target = context.pick_node(&NODES)?;
        let n = context.random.random_range(1..9);
        let fsync = if round % 2 == 0 {
            Fsync::Before(n)
        } else {
            Fsync::After(n)
        };

        arm_power_cut(&context.disk(target)?, fsync);
        for id in NODES {
            // This may fail on the node that loses power, and on the others without a leader.
            drop(context.process(id)?.bootstrap(&members).await);
        }

        let machine = context.world()?.machine(target)?;
        machine
            .wait_for_power_cut("power cut during bootstrap", STEP_TIMEOUT)
            .await?;
        let cut =
            context.kill_after_cut("power cut during bootstrap", &[target], monotonic_us())?;

        let survival = context.draw_survival();
        context.restore_power(cut, survival)?;
        context.world_mut()?.members().await?;
        for id in NODES {
            context.process(id)?.bootstrap(&members).await?;
        }
        context.world()?.leader().await?;
    }

    // The last cluster must work.
    context.enroll_and_bake().await
}

async fn during_enroll(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    let keys = context.test_keys();
    context.create_machines(DiskKind::Lossy, &Settings::default())?;
    let world = context.world_mut()?;
    world.init().await?;
    world.start(&NODES)?;
    world.bootstrap().await?;
    context.record_run_start(&[]);

    for (round, key) in keys.iter().enumerate() {
        let leader = context.world()?.leader().await?;
        let n = context.random.random_range(1..4);
        let fsync = if round % 2 == 0 {
            Fsync::Before(n)
        } else {
            Fsync::After(n)
        };

        let command_id = context.journal.next_number();
        context.journal.record(Event::OperatorAsked {
            command: command_id,
            action: Action::Enroll(key.history_key()),
        });

        arm_power_cut(&context.disk(leader)?, fsync);
        let first = context
            .world()?
            .enroll(leader, std::slice::from_ref(key))
            .await;
        context
            .world()?
            .machine(leader)?
            .wait_for_power_cut("power cut during enroll", STEP_TIMEOUT)
            .await?;
        let cut = context.kill_after_cut("power cut during enroll", &[leader], monotonic_us())?;

        let survival = context.draw_survival();
        context.restore_power(cut, survival)?;
        context.world_mut()?.members().await?;
        context.world()?.leader().await?;

        let second = context
            .world()?
            .enroll(leader, std::slice::from_ref(key))
            .await;
        expect_enrolled(context, key, leader, &first, &second).await?;
        context.journal.record(Event::OperatorReplied {
            command: command_id,
            reply: OperatorReply::Committed,
        });

        context.world_mut()?.wait_until_ready(&NODES).await?;
        context.start_bakers(std::slice::from_ref(key))?;
        context.wait_for_signatures(2).await?;
    }
    Ok(())
}

/// Checks that the key is enrolled after the second command.
async fn expect_enrolled(
    context: &ScenarioContext,
    key: &TestKey,
    node: u64,
    first: &Result<(), ScenarioError>,
    second: &Result<(), ScenarioError>,
) -> Result<(), ScenarioError> {
    let (_, reports) = context.world()?.keys(node).await?;
    let enrolled = reports
        .iter()
        .find(|report| report.public_key == key.public_key)
        .and_then(|report| report.enrolled.as_ref());
    if enrolled.is_some() {
        return Ok(());
    }

    Err(ScenarioError::step(format!(
        "{} is not enrolled; the first command returned {first:?}, the second {second:?}",
        key.public_key.hash()
    )))
}
