//! Pauses, kills and power cuts, after which the machine comes back on its own.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::{end_fault_after, start_fault};
use crate::sim::host::Crash;
use crate::sim::network::Machine;
use crate::sim::rng::SimRng;
use crate::sim::world::World;

/// Pauses a process, like SIGSTOP.
pub fn pause(world: &Arc<World>, machine: Machine, rng: &mut SimRng) {
    let time = if rng.chance(500) {
        rng.millis(50, 600)
    } else {
        rng.millis(600, 3_000)
    };
    pause_for(world, machine, time);
}

/// Pauses a process for `time`.
pub fn pause_for(world: &Arc<World>, machine: Machine, time: Duration) {
    let Some(process) = world.process(machine) else {
        return;
    };
    process.tasks().pause();
    let fault = start_fault(world, "pause", &[machine], "its tasks do not run");
    end_fault_after(world, fault, time, move |_world| process.tasks().resume());
}

pub fn crash_one(world: &Arc<World>, machine: Machine, crash: Crash, rng: &mut SimRng) {
    crash_and_restart(world, machine, crash, draw_downtime(rng));
}

/// Cuts the power of all machines but one, at the same time.
pub fn crash_all_but_one(world: &Arc<World>, spared: Machine, rng: &mut SimRng) {
    let name = "power cut of two";
    crash_together(world, &world.others(spared), Crash::PowerCut, name, rng);
}

/// Crashes all machines at the same time.
pub fn crash_all(world: &Arc<World>, crash: Crash, rng: &mut SimRng) {
    let name = match crash {
        Crash::Kill => "kill of all",
        Crash::PowerCut => "power cut of all",
    };
    crash_together(world, &world.machines(), crash, name, rng);
}

fn crash_together(
    world: &Arc<World>,
    machines: &[Machine],
    crash: Crash,
    name: &str,
    rng: &mut SimRng,
) {
    let fault = start_fault(world, name, machines, "the processes have ended");
    world.history.record_fault_end(fault);
    for machine in machines {
        crash_and_restart(world, *machine, crash, draw_downtime(rng));
    }
}

/// Crashes a machine and starts it again after `downtime`.
pub fn crash_and_restart(world: &Arc<World>, machine: Machine, crash: Crash, downtime: Duration) {
    let Some(host) = world.host(machine) else {
        return;
    };

    let was_running = host.crash(crash);
    if was_running {
        let name = match crash {
            Crash::Kill => "kill",
            Crash::PowerCut => "power cut",
        };
        let fault = start_fault(world, name, &[machine], "the process has ended");
        end_fault_after(world, fault, downtime, move |world| {
            world.start_later(machine, Duration::ZERO);
        });
    } else if crash == Crash::PowerCut {
        host.cut_power_while_down();
    }
}

/// Crashes a machine a millisecond from now, so that the vote that it has just cast is still sent.
pub fn crash_after_vote(world: &Arc<World>, machine: Machine, crash: Crash, downtime: Duration) {
    let world = Arc::clone(world);
    tokio::spawn(async move {
        sleep(Duration::from_millis(1)).await;
        if !world.is_healing() {
            crash_and_restart(&world, machine, crash, downtime);
        }
    });
}

/// Favors short downtimes, so that the old process's messages are still in flight at the restart.
pub fn draw_downtime(rng: &mut SimRng) -> Duration {
    match rng.between(0, 3) {
        0 | 1 => rng.millis(1, 150),
        2 => rng.millis(100, 900),
        _ => rng.millis(500, 2_500),
    }
}
