//! A rolling upgrade during random faults.
//!
//! This is an approximation: an old node runs the current code behind an `OldTransport`. The tests in
//! `tests/compatibility` run the released binaries.

mod wire;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rules::command::{BAKERS_FORMAT, FORMAT, OperatorCommand};
use tokio::time::sleep;

pub(super) use self::wire::OldTransport;
use super::dice::{Dice, RngStream};
use super::faults::crashes::crash_and_restart;
use super::features::Features;
use super::host::Crash;
use super::network::Machine;
use super::operator::Operator;
use super::world::World;

/// The nodes that start on an old version.
#[derive(Clone, Debug)]
pub struct Upgrade {
    /// Their machines.
    pub machines: BTreeSet<Machine>,
    /// The newest log format that they report.
    pub format: u16,
    /// Whether the last of them is never upgraded, so that the cluster must heal with mixed versions.
    pub is_abandoned: bool,
}

impl Upgrade {
    /// Returns `None` if every node starts on the current version.
    pub(super) fn draw(seed: u64, features: Features) -> Option<Self> {
        let mut dice = Dice::new(seed, RngStream::Upgrade, 0);
        if !dice.chance(400) {
            return None;
        }

        let machines = (0..3).map(|_| Machine(dice.between(1, 3))).collect();
        // Withholding the format, as 0.6.0 does, makes the rules for redundant bakers take effect during the run.
        let format = if features.redundant_bakers && dice.chance(600) {
            BAKERS_FORMAT - 1
        } else {
            BAKERS_FORMAT
        };
        // Healing relies on the rules for redundant bakers, and on device trials, which an old node can't request.
        let is_abandoned = format >= BAKERS_FORMAT && features.devices() == 0 && dice.chance(300);
        Some(Self {
            machines,
            format,
            is_abandoned,
        })
    }

    /// Restarts each old node on the current version, and then switches to the newest log format.
    pub(super) async fn run(self, world: Arc<World>) {
        let mut dice = Dice::new(world.plan.seed, RngStream::Upgrade, 1);
        for &machine in &self.machines {
            if self.is_abandoned && self.machines.last() == Some(&machine) {
                return world.coverage.count("upgrade: abandoned");
            }

            sleep(draw_pause(&world, &mut dice)).await;
            world.old_machines.lock().remove(&machine);
            crash_and_restart(&world, machine, Crash::Kill, dice.millis(1, 300));
            world.coverage.count("upgrade: node upgraded");
        }

        sleep(draw_pause(&world, &mut dice)).await;
        if let Err(refusal) = Operator::new(&world)
            .commit_with_retry(OperatorCommand::Format { format: FORMAT })
            .await
        {
            world.add_unexplained(format!(
                "log format {FORMAT} was refused after the upgrade: {refusal}"
            ));
        }
    }
}

/// Draws a pause that is short enough for every step to start before healing does.
fn draw_pause(world: &World, dice: &mut Dice) -> Duration {
    let span_ms = u64::try_from(world.plan.span.as_millis()).unwrap_or(u64::MAX);
    dice.millis(span_ms / 10, span_ms / 5)
}
