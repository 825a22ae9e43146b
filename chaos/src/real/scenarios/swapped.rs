//! Two nodes get each other's data directory, while they are stopped and while they are running.

use std::fs;
use std::time::Duration;

use cli::dev::deadline::wait_for;
use cli::dev::process::WaitOutcome;
use node::run::audit::monotonic_us;

use crate::real::context::ScenarioContext;
use crate::real::copies;
use crate::real::error::ScenarioError;
use crate::real::machine::{DiskKind, NODES};
use crate::real::scenario::{SCENARIO_TIMEOUT, Scenario};
use crate::real::world::STEP_TIMEOUT;

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "data directories swapped while stopped",
        text: "Two nodes start on each other's data directory, which swaps their addresses, and \
               the third node finds them there. All nodes work once the directories are swapped \
               back.",
        needs: &[],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(while_stopped(context)),
    },
    Scenario {
        name: "data directories swapped while running",
        text: "The data directories of two running nodes are swapped. A node that restarts finds \
               its directory locked, and must not trust the other node's rollback guard.",
        needs: &[],
        expects_violation: false,
        limit: SCENARIO_TIMEOUT,
        run: |context| Box::pin(while_running(context)),
    },
];

/// How long nodes run on the wrong data directory.
const SWAP_DURATION: Duration = Duration::from_secs(3);

/// Draws one node that is left alone, and returns it and the two others.
fn choose_pair(context: &mut ScenarioContext) -> Result<(u64, [u64; 2]), ScenarioError> {
    let third = context.pick_node(&NODES)?;
    let pair: Vec<u64> = NODES.into_iter().filter(|id| *id != third).collect();
    match *pair.as_slice() {
        [one, other] => Ok((third, [one, other])),
        _ => Err(ScenarioError::step("there are not three nodes")),
    }
}

fn swap(context: &ScenarioContext, [one, other]: [u64; 2]) -> Result<(), ScenarioError> {
    copies::swap(
        &context.process(one)?.data_dir(),
        &context.process(other)?.data_dir(),
    )
}

async fn while_stopped(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.start_cluster(DiskKind::Plain).await?;
    let (third, pair) = choose_pair(context)?;
    let before = addresses(context, third, pair)
        .await
        .map_err(ScenarioError::step)?;

    let began_us = monotonic_us();
    context.world_mut()?.kill(&pair)?;
    swap(context, pair)?;
    context.world_mut()?.start(&pair)?;

    let name = "data directories swapped while stopped";
    let check = || async {
        let now = addresses(context, third, pair).await?;
        if now.iter().eq(before.iter().rev()) {
            return Ok(now);
        }
        Err(format!("node {third} reports {now:?}"))
    };
    let moved = wait_for("two nodes to swap their addresses", STEP_TIMEOUT, check)
        .await
        .map_err(|error| ScenarioError::no_effect(name, error))?;
    tokio::time::sleep(SWAP_DURATION).await;

    context.world_mut()?.kill(&pair)?;
    swap(context, pair)?;
    let fault = context.record_fault(
        began_us,
        name,
        &pair,
        &format!("node {third} finds them at {moved:?}"),
    );

    context.world_mut()?.start(&pair)?;
    context.world_mut()?.wait_until_ready(&NODES).await?;
    context.record_fault_end(fault);
    context.wait_for_signatures(3).await
}

/// Returns the addresses that `third` has for the nodes in `pair`.
async fn addresses(
    context: &ScenarioContext,
    third: u64,
    pair: [u64; 2],
) -> Result<Vec<String>, String> {
    let world = context.world().map_err(|error| error.to_string())?;
    let status = world
        .status(third)
        .await
        .map_err(|error| error.to_string())?;

    let nodes = status
        .facts
        .nodes
        .into_iter()
        .filter(|node| pair.contains(&node.id.0));
    Ok(nodes.map(|node| node.address.to_string()).collect())
}

async fn while_running(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.start_cluster(DiskKind::Plain).await?;
    let (_, pair) = choose_pair(context)?;
    let [killed, running] = pair;

    let began_us = monotonic_us();
    swap_between_writes(context, pair).await?;
    // Within two seconds, both nodes reload their key files, and each correctly refuses to use the
    // other's share. The threshold keys can therefore only sign again once the directories are
    // back.
    context
        .load()?
        .wait_for_keys(|key| !key.is_threshold(), 3, STEP_TIMEOUT)
        .await?;

    // The data directory at its path belongs to the other node, which has locked it.
    context.world_mut()?.kill(&[killed])?;
    context.world_mut()?.start(&[killed])?;
    let code = context
        .world_mut()?
        .wait_for_exit(killed, STEP_TIMEOUT)
        .await?;
    let log = context.process(killed)?.log();
    if code != Some(74) {
        let last_line = copies::last_log_line(&log);
        let instead = format!("it exited with {code:?}: {last_line}");
        let fault = "data directories swapped while running".to_owned();
        return Err(ScenarioError::NoEffect { fault, instead });
    }
    let mut proof = format!(
        "node {killed} found the data directory of node {running}: {}",
        copies::last_log_line(&log)
    );

    swap_between_writes(context, pair).await?;
    wait_for_guard_write(context, running).await?;
    context.wait_for_signatures(2).await?;

    // This is its own data directory, but with the rollback guard of the other node.
    context.world_mut()?.start(&[killed])?;
    let exit_code = wait_for_join_or_refusal(context, killed).await?;
    if let Some(code) = exit_code {
        proof.push_str(&format!(
            "; back on its own, it exited with {code}: {}",
            copies::last_log_line(&log)
        ));
        context.lost.insert(killed);
    }

    let name = "data directories swapped while running";
    let fault = context.record_fault(began_us, name, &pair, &proof);

    context.world_mut()?.kill(&[running])?;
    context.world_mut()?.start(&[running])?;
    let survivors = context.surviving_nodes();
    context.world_mut()?.wait_until_ready(&survivors).await?;
    context.record_fault_end(fault);
    context.wait_for_signatures(2).await
}

/// Swaps the directories at a moment when neither node is replacing a file. Otherwise, the node
/// would exit because its staged file had disappeared.
async fn swap_between_writes(
    context: &ScenarioContext,
    pair: [u64; 2],
) -> Result<(), ScenarioError> {
    let world = context.world()?;
    let running = world.running();
    let running = pair.into_iter().filter(|id| running.contains(id));
    let machines = running
        .map(|id| world.machine(id))
        .collect::<Result<Vec<_>, _>>()?;

    let attempt = || async {
        let mut is_writing = false;
        for machine in &machines {
            machine.pause().await?;
            let files = copies::files(&machine.process().data_dir())?;
            is_writing |= files
                .iter()
                .any(|file| file.extension().is_some_and(|extension| extension == "new"));
        }

        let swapped = if is_writing {
            Err(ScenarioError::step("a node is writing a file"))
        } else {
            swap(context, pair)
        };

        for machine in &machines {
            machine.resume()?;
        }
        swapped
    };

    let check = || async { attempt().await.map_err(|error| error.to_string()) };
    Ok(wait_for("a moment between two writes", STEP_TIMEOUT, check).await?)
}

/// Waits until a running node has written its rollback guard again.
async fn wait_for_guard_write(context: &ScenarioContext, node: u64) -> Result<(), ScenarioError> {
    let guard = context.process(node)?.data_dir().join("rollback-guard");
    let before = fs::read(&guard).map_err(ScenarioError::file(&guard))?;

    let check = || async {
        let now = fs::read(&guard).map_err(|error| error.to_string())?;
        if now == before {
            return Err("it has not changed".to_owned());
        }
        Ok(())
    };
    Ok(wait_for("a guard to be written", STEP_TIMEOUT, check).await?)
}

/// Returns the exit code of a node that was just started; `None` if it joins the cluster.
async fn wait_for_join_or_refusal(
    context: &mut ScenarioContext,
    node: u64,
) -> Result<Option<i32>, ScenarioError> {
    let outcome = context
        .world_mut()?
        .status_or_exit(node, |status| status.leader.is_some())
        .await?;
    let WaitOutcome::Exited(status) = outcome else {
        return Ok(None);
    };

    match status.code() {
        code @ Some(65 | 66) => Ok(code),
        other => Err(ScenarioError::step(format!(
            "node {node} exited with {other:?}"
        ))),
    }
}
