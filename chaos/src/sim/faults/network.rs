//! Partitions, packet loss and network delays.

use std::sync::Arc;
use std::time::Duration;

use super::{end_fault_after, start_fault};
use crate::sim::network::{LinkConditions, Machine};
use crate::sim::rng::SimRng;
use crate::sim::world::World;

/// Cuts one direction between two machines, and sometimes also to the third.
pub fn one_way(world: &Arc<World>, machine: Machine, rng: &mut SimRng) {
    let other = *rng.choose(&world.others(machine)).unwrap_or(&machine);
    let (from, to) = if rng.chance(500) {
        (machine, other)
    } else {
        (other, machine)
    };

    let cut_both = rng.chance(300);
    world.network.cut(from, to);
    let third = world.others(from).into_iter().find(|third| *third != to);
    if cut_both && let Some(third) = third {
        world.network.cut(from, third);
    }

    let fault = start_fault(world, "one-way cut", &[from, to], "messages are lost");
    end_fault_after(world, fault, draw_duration(rng), move |world| {
        world.network.reconnect_from(from);
    });
}

/// Cuts all links of a machine.
pub fn isolate(world: &Arc<World>, machine: Machine, rng: &mut SimRng) {
    isolate_for(world, machine, draw_duration(rng));
}

/// Isolates a machine for long enough that, with a short log, it needs a snapshot to catch up.
pub fn isolate_until_purged(world: &Arc<World>, machine: Machine, rng: &mut SimRng) {
    isolate_for(world, machine, rng.millis(1_200, 2_500));
}

/// Cuts all links of a machine for `time`.
pub fn isolate_for(world: &Arc<World>, machine: Machine, time: Duration) {
    world.network.isolate(machine);
    let fault = start_fault(world, "isolated node", &[machine], "messages are lost");
    end_fault_after(world, fault, time, move |world| {
        world.network.reconnect(machine);
    });
}

/// Makes all links drop and duplicate many messages.
pub fn lossy(world: &Arc<World>, rng: &mut SimRng) {
    let usual = world.plan.conditions;
    world.network.set_conditions(LinkConditions {
        lost_per_mille: rng.between(50, 300),
        duplicated_per_mille: rng.between(20, 200),
        ..usual
    });

    let fault = start_fault(
        world,
        "lossy network",
        &world.machines(),
        "messages are lost",
    );
    end_fault_after(world, fault, draw_duration(rng), move |world| {
        world.network.set_conditions(usual);
    });
}

/// Delays and reorders all messages of a machine.
pub fn slow(world: &Arc<World>, machine: Machine, rng: &mut SimRng) {
    let conditions = LinkConditions {
        delay_us: (1_000, rng.between(20_000, 120_000)),
        ..world.plan.conditions
    };
    world.network.set_conditions_from(machine, Some(conditions));

    let fault = start_fault(world, "slow network", &[machine], "messages take longer");
    end_fault_after(world, fault, draw_duration(rng), move |world| {
        world.network.set_conditions_from(machine, None);
    });
}

fn draw_duration(rng: &mut SimRng) -> Duration {
    if rng.chance(600) {
        rng.millis(100, 900)
    } else {
        rng.millis(900, 2_500)
    }
}
