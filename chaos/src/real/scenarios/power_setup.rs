//! Power cuts during `init`, `cluster bootstrap` and `key enroll`. The same command must then
//! complete, or report that nothing is left to do.

use std::slice;
use std::time::Duration;

use checker::history::{Action, Event, OperatorReply};
use cli::dev::deadline::wait_for;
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
use crate::real::world::{STEP_TIMEOUT, World};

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
               the command succeeds.",
        needs: &[Requirement::Fuse],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(during_enroll(context)),
    },
];

/// Part of the message of `quorate init` if there is a node already.
const ALREADY_INITIALIZED: &str = "already contains a node";

/// Parts of the messages of a command whose node failed while it was handling a request.
const INTERRUPTED: [&str; 2] = ["may or may not have", "this node has stopped"];

/// How many power cuts to try per key. Even an idle leader syncs now and then, so a cut can come
/// before the command has reached the node.
const ENROLL_ATTEMPTS: usize = 4;

/// Longer than the interval between updates of the rollback guard.
const QUIET_PERIOD: Duration = Duration::from_millis(300);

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

    let mut was_interrupted = false;
    let fsyncs = [Fsync::Before(1), Fsync::After(1)].into_iter().cycle();
    for (key, fsync) in keys.iter().zip(fsyncs) {
        let command_id = context.journal.next_number();
        context.journal.record(Event::OperatorAsked {
            command: command_id,
            action: Action::Enroll(key.history_key()),
        });

        was_interrupted |= interrupt_enroll(context, key, fsync).await?;
        rerun_enroll(context.world()?, key).await?;
        context.journal.record(Event::OperatorReplied {
            command: command_id,
            reply: OperatorReply::Committed,
        });
        context.world_mut()?.wait_until_ready(&NODES).await?;
    }
    if !was_interrupted {
        return Err(ScenarioError::no_effect(
            "power cut during enroll",
            "every cut came before or after the command",
        ));
    }

    // The bakers start last, because their fsyncs would trigger each cut before the command's did.
    context.start_bakers(&keys)?;
    context.wait_for_signatures(2).await
}

/// Enrolls a key on a leader that loses power at `fsync`, and restarts that node. Returns whether a
/// cut interrupted one of the command's requests.
async fn interrupt_enroll(
    context: &mut ScenarioContext,
    key: &TestKey,
    fsync: Fsync,
) -> Result<bool, ScenarioError> {
    let name = "power cut during enroll";
    for _ in 0..ENROLL_ATTEMPTS {
        let world = context.world()?;
        let leader = world.leader().await?;
        let disk = context.disk(leader)?;
        wait_for_quiet_disk(&disk).await;

        arm_power_cut(&disk, fsync);
        let result = world.enroll(leader, slice::from_ref(key)).await;
        world
            .machine(leader)?
            .wait_for_power_cut(name, STEP_TIMEOUT)
            .await?;
        let cut = context.kill_after_cut(name, &[leader], monotonic_us())?;

        let survival = context.draw_survival();
        context.restore_power(cut, survival)?;
        context.world_mut()?.members().await?;

        let Err(error) = result else {
            // The followers committed the key without the leader's disk. Check it before the rerun,
            // which would hide its loss.
            wait_until_enrolled(context.world()?, key).await?;
            return Ok(false);
        };
        let message = error.to_string();
        if INTERRUPTED.iter().any(|part| message.contains(*part)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Waits briefly for a pause between fsyncs, so that the next one is likely to be the command's.
async fn wait_for_quiet_disk(disk: &lossyfs::Control) {
    for _ in 0..10 {
        let fsyncs = disk.stats().fsyncs;
        tokio::time::sleep(QUIET_PERIOD).await;
        if disk.stats().fsyncs == fsyncs {
            return;
        }
    }
}

/// Reruns `quorate key enroll`, and retries because leadership may still be changing.
async fn rerun_enroll(world: &World, key: &TestKey) -> Result<(), ScenarioError> {
    let leader = world.leader().await?;
    let enroll = || async {
        let result = world.enroll(leader, slice::from_ref(key)).await;
        result.map_err(|error| error.to_string())
    };
    wait_for("`key enroll` to complete", STEP_TIMEOUT, enroll).await?;
    wait_until_enrolled(world, key).await
}

/// Waits until every node reports the key as enrolled.
async fn wait_until_enrolled(world: &World, key: &TestKey) -> Result<(), ScenarioError> {
    let check = || async {
        for node in NODES {
            let (_, reports) = world.keys(node).await.map_err(|error| error.to_string())?;
            let is_enrolled = reports
                .iter()
                .any(|report| report.public_key == key.public_key && report.enrolled.is_some());
            if !is_enrolled {
                return Err(format!("node {node} lacks {}", key.public_key.hash()));
            }
        }
        Ok(())
    };
    Ok(wait_for("the key to be enrolled", STEP_TIMEOUT, check).await?)
}
