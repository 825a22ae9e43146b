//! Processes that are paused, or that get almost no processor time.

use std::time::Duration;

use checker::history::Event;
use cli::dev::deadline::wait_for;

use crate::real::context::ScenarioContext;
use crate::real::control_group::ControlGroup;
use crate::real::error::ScenarioError;
use crate::real::machine::DiskKind;
use crate::real::scenario::{LIMIT, Need, Scenario};
use crate::real::world::{NODES, PATIENCE};
use node::run::audit::monotonic_us;

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "leader paused for 5 s",
        text: "The leader is paused with SIGSTOP while it has requests. Another node signs for 5 s. Then the old leader \
                continues, and does not know yet that it is not the leader any longer (R13).",
        needs: &[],
        must_fail: false,
        limit: LIMIT,
        run: |context| Box::pin(paused(context)),
    },
    Scenario {
        name: "leader starved of CPU",
        text: "The leader gets 3 % of one processor. It becomes slow and loses the leadership, and nothing is signed twice.",
        needs: &[Need::Root],
        must_fail: false,
        limit: LIMIT,
        run: |context| Box::pin(starved(context)),
    },
];

/// How long the leader is paused at least.
const PAUSE: Duration = Duration::from_secs(5);

async fn paused(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.cluster(DiskKind::Plain).await?;
    for _ in 0..2 {
        context.wait_for_signatures(3).await?;
        let leader = context.world()?.leader().await?;
        let began_us = monotonic_us();
        context.world()?.machine(leader)?.pause().await?;
        tokio::time::sleep(PAUSE).await;
        let released = released_by_others(context, leader, began_us).await?;
        let proof = format!(
            "its process was in state T for {} s; the others released {released} signatures",
            monotonic_us().saturating_sub(began_us) / 1_000_000
        );
        let fault = context.fault(began_us, PAUSED, &[leader], &proof);
        context.world()?.machine(leader)?.resume()?;
        context.fault_ended(fault);
        context.world_mut()?.ready(&NODES).await?;
    }
    context.wait_for_signatures(2).await
}

const PAUSED: &str = "leader paused";

/// Waits until the other nodes have released signatures since `since_us`, and returns their number. All bakers may
/// wait for the paused node for a while, and the first new leader need not stay.
async fn released_by_others(
    context: &ScenarioContext,
    paused: u64,
    since_us: u64,
) -> Result<usize, ScenarioError> {
    let world = context.world()?;
    let look = || async {
        let lines = world.audits().map_err(|error| error.to_string())?;
        let released = lines.iter().filter(|line| {
            line.at_us > since_us
                && matches!(line.event, Event::Released { node, .. } if node != paused)
        });
        match released.count() {
            0 => Err("they released nothing".to_owned()),
            count => Ok(count),
        }
    };
    let released = wait_for("the other nodes to sign", PATIENCE, look).await;
    released.map_err(|error| ScenarioError::no_effect(PAUSED, error))
}

/// How long the leader may run in each period of 100 ms.
const SHARE_MS: u32 = 3;

/// How long the limit applies.
const STARVED: Duration = Duration::from_secs(4);

async fn starved(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.cluster(DiskKind::Plain).await?;
    for _ in 0..2 {
        context.wait_for_signatures(3).await?;
        let leader = context.world()?.leader().await?;
        let pid = context
            .world()?
            .machine(leader)?
            .process()
            .pid()
            .unwrap_or_default();
        let began_us = monotonic_us();
        let group = ControlGroup::of(pid, SHARE_MS)?;
        tokio::time::sleep(STARVED).await;
        let throttled = group.throttled()?;
        drop(group);
        if throttled.is_zero() {
            return Err(ScenarioError::no_effect(
                STARVED_NAME,
                "the kernel held it back at no time",
            ));
        }
        let proof = format!(
            "the kernel held its threads back for {} ms in {} s",
            throttled.as_millis(),
            STARVED.as_secs()
        );
        let fault = context.fault(began_us, STARVED_NAME, &[leader], &proof);
        context.fault_ended(fault);
        context.world_mut()?.ready(&NODES).await?;
    }
    context.wait_for_signatures(2).await
}

const STARVED_NAME: &str = "leader starved of CPU";
