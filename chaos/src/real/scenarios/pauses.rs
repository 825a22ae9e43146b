//! Leaders that are paused or starved of CPU time.

use std::time::Duration;

use checker::history::Event;
use cli::dev::deadline::wait_for;
use node::run::audit::monotonic_us;

use crate::real::context::ScenarioContext;
use crate::real::control_group::ControlGroup;
use crate::real::error::ScenarioError;
use crate::real::machine::{DiskKind, NODES};
use crate::real::requirement::Requirement;
use crate::real::scenario::{SCENARIO_TIMEOUT, Scenario};
use crate::real::world::STEP_TIMEOUT;

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "leader paused for 5 s",
        text: "The leader is paused with SIGSTOP while requests are in flight, and another node \
               signs for 5 s. The old leader then resumes, unaware that it has been replaced \
               (R13).",
        needs: &[],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(pause_leader(context)),
    },
    Scenario {
        name: "leader starved of CPU",
        text: "The leader is limited to 3% of one CPU. It slows down and loses leadership, without \
               double signing.",
        needs: &[Requirement::Root],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(starve_leader(context)),
    },
];

const MIN_PAUSE: Duration = Duration::from_secs(5);

async fn pause_leader(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.start_cluster(DiskKind::Plain).await?;

    for _ in 0..2 {
        context.wait_for_signatures(3).await?;
        let leader = context.world()?.leader().await?;

        let began_us = monotonic_us();
        context.world()?.machine(leader)?.pause().await?;
        tokio::time::sleep(MIN_PAUSE).await;

        let released = wait_for_peers_to_sign(context, leader, began_us).await?;
        let proof = format!(
            "its process was in state T for {} s; the others released {released} signatures",
            monotonic_us().saturating_sub(began_us) / 1_000_000
        );
        let fault = context.record_fault(began_us, PAUSE_FAULT, &[leader], &proof);

        context.world()?.machine(leader)?.resume()?;
        context.record_fault_end(fault);
        context.world_mut()?.wait_until_ready(&NODES).await?;
    }

    context.wait_for_signatures(2).await
}

const PAUSE_FAULT: &str = "leader paused";

/// Waits until the other nodes have released signatures since `since_us`, and returns how many.
/// This can take a while, because every baker may be blocked on the paused node, and leadership may
/// change more than once.
async fn wait_for_peers_to_sign(
    context: &ScenarioContext,
    paused: u64,
    since_us: u64,
) -> Result<usize, ScenarioError> {
    let world = context.world()?;
    let check = || async {
        let lines = world.audit_events().map_err(|error| error.to_string())?;
        let released = lines.iter().filter(|line| {
            line.at_us > since_us
                && matches!(line.event, Event::Released { node, .. } if node != paused)
        });
        match released.count() {
            0 => Err("they released nothing".to_owned()),
            count => Ok(count),
        }
    };

    let released = wait_for("the other nodes to sign", STEP_TIMEOUT, check).await;
    released.map_err(|error| ScenarioError::no_effect(PAUSE_FAULT, error))
}

/// How long the leader may run in each period of 100 ms.
const CPU_QUOTA_MS: u32 = 3;

const STARVATION_TIME: Duration = Duration::from_secs(4);

async fn starve_leader(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.start_cluster(DiskKind::Plain).await?;

    for _ in 0..2 {
        context.wait_for_signatures(3).await?;
        let leader = context.world()?.leader().await?;
        let pid = context.process(leader)?.pid().unwrap_or_default();

        let began_us = monotonic_us();
        let group = ControlGroup::limit(pid, CPU_QUOTA_MS)?;
        tokio::time::sleep(STARVATION_TIME).await;
        let throttled = group.throttled()?;
        drop(group);

        if throttled.is_zero() {
            return Err(ScenarioError::no_effect(
                STARVATION_FAULT,
                "the process was never throttled",
            ));
        }
        let proof = format!(
            "the kernel throttled its threads for {} ms in {} s",
            throttled.as_millis(),
            STARVATION_TIME.as_secs()
        );
        let fault = context.record_fault(began_us, STARVATION_FAULT, &[leader], &proof);
        context.record_fault_end(fault);
        context.world_mut()?.wait_until_ready(&NODES).await?;
    }

    context.wait_for_signatures(2).await
}

const STARVATION_FAULT: &str = "leader starved of CPU";
