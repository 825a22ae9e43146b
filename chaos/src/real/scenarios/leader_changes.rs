//! Measures signing downtime when the leader crashes and when it shuts down gracefully.

use std::time::Duration;

use node::run::audit::monotonic_us;
use rustix::process::Signal;

use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::DiskKind;
use crate::real::scenario::{SCENARIO_TIMEOUT, Scenario};
use crate::results::{KILL_LEADER, TRANSFER};

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "kill -9 of the leader",
        text: "The leader is killed 20 times under load, to measure the signing downtime.",
        needs: &[],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(kill_leader(context)),
    },
    Scenario {
        name: "planned leadership transfer",
        text: "The leader is shut down with SIGTERM 20 times under load, to measure the signing \
               downtime. No request is lost.",
        needs: &[],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(terminate_leader(context)),
    },
];

/// Enough samples to show a distribution.
const SAMPLES: usize = 20;

/// How many signatures to wait for with each key between steps.
const SIGNATURES_PER_STEP: usize = 8;

/// A node waits for the load balancer (1 s), transfers the leadership and finishes its requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

async fn kill_leader(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.start_cluster(DiskKind::Plain).await?;
    context.measure(1).await?;

    for _ in 0..SAMPLES {
        context.wait_for_signatures(SIGNATURES_PER_STEP).await?;
        let leader = context.world()?.leader().await?;

        let began_us = monotonic_us();
        context.world_mut()?.kill(&[leader])?;
        let fault = context.record_fault(began_us, KILL_LEADER, &[leader], "its process is gone");

        context.wait_for_signatures(SIGNATURES_PER_STEP).await?;
        let new_leader = context.world()?.leader().await?;
        if new_leader == leader {
            return Err(ScenarioError::no_effect(
                KILL_LEADER,
                format!("node {leader} is still the leader"),
            ));
        }

        context.record_fault_end(fault);
        context.world_mut()?.start(&[leader])?;
        context.world_mut()?.wait_until_ready(&[leader]).await?;
    }
    Ok(())
}

async fn terminate_leader(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.start_cluster(DiskKind::Plain).await?;

    for _ in 0..SAMPLES {
        context.wait_for_signatures(SIGNATURES_PER_STEP).await?;
        let leader = context.world()?.leader().await?;

        let began_us = monotonic_us();
        context.process(leader)?.signal(Signal::TERM)?;
        let code = context
            .world_mut()?
            .wait_for_exit(leader, DRAIN_TIMEOUT)
            .await?;
        let fault = context.record_fault(
            began_us,
            TRANSFER,
            &[leader],
            "SIGTERM was sent, and it exited 0",
        );
        context.wait_for_signatures(SIGNATURES_PER_STEP).await?;
        if code != Some(0) {
            let text = format!("node {leader} exited with {code:?} after SIGTERM");
            return Err(ScenarioError::step(text));
        }

        context.record_fault_end(fault);
        context.world_mut()?.start(&[leader])?;
        context.world_mut()?.wait_until_ready(&[leader]).await?;
    }
    Ok(())
}
