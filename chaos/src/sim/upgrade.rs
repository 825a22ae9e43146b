//! A rolling upgrade during random faults.
//!
//! This is an approximation: an old node runs the current code behind an `OldTransport`. The tests
//! in `tests/compatibility` run the released binaries.

use std::sync::Arc;
use std::time::Duration;

use rules::command::{FORMAT, OperatorCommand};
use tokio::time::sleep;

use super::faults::crashes::crash_and_restart;
use super::host::Crash;
use super::operator::Operator;
use super::plan::Upgrade;
use super::rng::{RngStream, SimRng};
use super::world::World;

/// Restarts each old node on the current version, and then switches to the newest log format.
pub(super) async fn run(world: Arc<World>, upgrade: Upgrade) {
    let mut rng = SimRng::new(world.plan.seed, RngStream::Upgrade, 1);
    for &machine in &upgrade.machines {
        if upgrade.is_abandoned && upgrade.machines.last() == Some(&machine) {
            return world.coverage.count("upgrade: abandoned");
        }

        sleep(draw_pause(&world, &mut rng)).await;
        world.old_version_machines.lock().remove(&machine);
        crash_and_restart(&world, machine, Crash::Kill, rng.millis(1, 300));
        world.coverage.count("upgrade: node upgraded");
    }

    sleep(draw_pause(&world, &mut rng)).await;
    let command = OperatorCommand::Format { format: FORMAT };
    if let Err(refusal) = Operator::new(&world).commit_with_retry(command).await {
        world.add_unexplained(format!(
            "log format {FORMAT} was refused after the upgrade: {refusal}"
        ));
    }
}

/// Draws a pause that is short enough for every step to start before healing does.
fn draw_pause(world: &World, rng: &mut SimRng) -> Duration {
    let span_ms = u64::try_from(world.plan.fault_duration.as_millis()).unwrap_or(u64::MAX);
    rng.millis(span_ms / 10, span_ms / 5)
}
