//! Crashes and restarts that are timed to expose durability bugs.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::crashes::{crash_after_vote, crash_and_restart, draw_downtime, pause_for};
use super::{end_slow_disk, request_next_round, start_fault, start_slow_disk};
use crate::sim::fault_point::FaultPoint;
use crate::sim::host::Crash;
use crate::sim::network::Machine;
use crate::sim::rng::SimRng;
use crate::sim::world::World;

/// Kills a process, restarts it, and then cuts the power. The new process reads unsynced writes of
/// the old one. It must not treat them as durable.
pub fn kill_then_cut(world: &Arc<World>, machine: Machine, mut rng: SimRng) {
    let Some(host) = world.host(machine) else {
        return;
    };
    let was_running = host.crash(Crash::Kill);
    if !was_running {
        return;
    }
    let fault = start_fault(world, "kill", &[machine], "the process has ended");
    world.history.record_fault_end(fault);

    let restart = rng.millis(1, 80);
    let cut = rng.millis(5, 2_000);
    let downtime = draw_downtime(&mut rng);
    world.start_later(machine, restart);

    let world = Arc::clone(world);
    tokio::spawn(async move {
        sleep(restart.saturating_add(cut)).await;
        if !world.is_healing() {
            crash_and_restart(&world, machine, Crash::PowerCut, downtime);
        }
    });
}

/// Makes a disk slow, and then cuts the power, so that many writes are lost.
pub fn slow_then_cut(world: &Arc<World>, machine: Machine, mut rng: SimRng) {
    let slow_us = rng.between(60_000, 250_000);
    let Some(slow) = start_slow_disk(world, machine, (slow_us, slow_us)) else {
        return;
    };
    let cut = rng.millis(100, 900);
    let downtime = draw_downtime(&mut rng);

    let world = Arc::clone(world);
    tokio::spawn(async move {
        sleep(cut).await;
        if !world.is_healing() {
            end_slow_disk(&world, machine, slow);
            crash_and_restart(&world, machine, Crash::PowerCut, downtime);
        }
    });
}

/// Kills a follower while the newest entry is only in its page cache and on the leader's disk. The
/// other follower is isolated. The killed node reads the entry after its restart, and then loses
/// power.
pub async fn restart_on_page_cache(world: &Arc<World>, mut rng: SimRng) {
    let quiet = Duration::from_millis(400);
    let before_kill = rng.millis(1, 60);
    // A peer that didn't see the old process exit distrusts the new one for a second.
    let restart = rng.millis(1_050, 1_300);
    let downtime = draw_downtime(&mut rng);
    let before_cut = restart.saturating_add(rng.millis(600, 1_000));
    let slow_us = rng.between(2_500_000, 3_000_000);

    if !world.wait_for_leader(Duration::from_secs(1)).await {
        return;
    }
    world.pause_bakers(quiet.saturating_mul(2).saturating_add(before_cut));
    sleep(quiet).await;

    let Some(leader) = world.leader() else {
        return;
    };
    let mut followers = world.others(leader);
    if rng.chance(500) {
        followers.reverse();
    }
    let [isolated, killed] = followers[..] else {
        return;
    };
    let Some(host) = world.host(killed) else {
        return;
    };

    world.network.isolate(isolated);
    let isolation = start_fault(world, "isolated node", &[isolated], "messages are lost");
    // An fsync outlasts this entire fault, so the entry can't become durable by accident.
    let slow = start_slow_disk(world, killed, (slow_us, slow_us));
    request_next_round(world, leader);
    for _wait in 0..30 {
        if host.disk.unsynced() > 0 {
            break;
        }
        sleep(Duration::from_millis(10)).await;
    }

    sleep(before_kill).await;
    crash_and_restart(world, killed, Crash::Kill, restart);
    sleep(before_cut).await;

    if let Some(slow) = slow {
        end_slow_disk(world, killed, slow);
    }
    world.network.reconnect(isolated);
    world.history.record_fault_end(isolation);
    crash_and_restart(world, killed, Crash::PowerCut, downtime);
}

/// Crashes or pauses a process at a fault point.
pub fn at_fault_point(world: &Arc<World>, machine: Machine, point: FaultPoint, mut rng: SimRng) {
    let Some(process) = world.process(machine) else {
        return;
    };

    let passes = rng.between(1, 12);
    let crash = if rng.chance(600) {
        Crash::PowerCut
    } else {
        Crash::Kill
    };
    let downtime = draw_downtime(&mut rng);
    let pause = if rng.chance(200) {
        Some(rng.millis(300, 2_000))
    } else {
        None
    };

    let world = Arc::downgrade(world);
    process.arm(point, passes, move || {
        let Some(world) = world.upgrade().filter(|world| !world.is_healing()) else {
            return;
        };
        world.coverage.count(point.name());
        match pause {
            Some(time) => pause_for(&world, machine, time),
            None if point == FaultPoint::SendingVote => {
                crash_after_vote(&world, machine, crash, downtime);
            }
            None => crash_and_restart(&world, machine, crash, downtime),
        }
    });
}

/// Shuts a node down as an operator does, and starts it again.
pub fn drain(world: &Arc<World>, machine: Machine, mut rng: SimRng) {
    let Some(host) = world.host(machine).filter(|host| host.running().is_some()) else {
        return;
    };
    let was_leader = host.is_leader();
    let fault = start_fault(world, "drain and restart", &[machine], "exit code 0");
    let downtime = draw_downtime(&mut rng);

    let world = Arc::clone(world);
    tokio::spawn(async move {
        let has_exited = host.drain().await;
        if has_exited {
            if was_leader {
                world.coverage.count("event: leadership transferred");
            }
            world.start_later(machine, downtime);
        }
        world.history.record_fault_end(fault);
    });
}
