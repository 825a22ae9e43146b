//! Faults that target votes and leader changes.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::crashes::{crash_after_vote, crash_and_restart, draw_downtime, pause_for};
use super::{end_slow_disk, start_slow_disk};
use crate::sim::fault_point::FaultPoint;
use crate::sim::host::Crash;
use crate::sim::rng::SimRng;
use crate::sim::time::deadline_after;
use crate::sim::world::World;

/// Stops the leader, and cuts the power of each node that votes for the next one. The voters return
/// quickly, so that they may be asked to vote in the same term again.
pub fn voter_loses_power(world: &Arc<World>, mut rng: SimRng) {
    let Some(leader) = world.leader() else {
        return;
    };

    for machine in world.others(leader) {
        let Some(process) = world.process(machine) else {
            continue;
        };
        let downtime = rng.millis(1, 60);
        let world = Arc::downgrade(world);
        process.arm(FaultPoint::SendingVote, 1, move || {
            if let Some(world) = world.upgrade().filter(|world| !world.is_healing()) {
                world.coverage.count(FaultPoint::SendingVote.name());
                crash_after_vote(&world, machine, Crash::PowerCut, downtime);
            }
        });
    }

    let downtime = draw_downtime(&mut rng);
    if rng.chance(500) {
        crash_and_restart(world, leader, Crash::Kill, downtime);
    } else {
        pause_for(world, leader, downtime.max(Duration::from_millis(900)));
    }
}

/// Makes the leader's disk slow, so that only the followers store new entries, and then cuts its
/// power. It returns before an election starts.
pub fn leader_loses_tail(world: &Arc<World>, mut rng: SimRng) {
    let Some(leader) = world.leader() else {
        return;
    };
    let slow_us = rng.between(60_000, 300_000);
    let Some(slow) = start_slow_disk(world, leader, (slow_us, slow_us)) else {
        return;
    };
    let cut_after = rng.millis(30, 400);
    let downtime = rng.millis(1, 60);
    let kill_other = if rng.chance(300) {
        Some(rng.millis(1, 50))
    } else {
        None
    };

    let world = Arc::clone(world);
    tokio::spawn(async move {
        sleep(cut_after).await;
        end_slow_disk(&world, leader, slow);
        if world.is_healing() {
            return;
        }
        crash_and_restart(&world, leader, Crash::PowerCut, downtime);

        // Sometimes kill one of the nodes that have the entries too.
        if let Some(after) = kill_other {
            sleep(after).await;
            if !world.is_healing()
                && let Some(&other) = world.others(leader).first()
            {
                crash_and_restart(&world, other, Crash::Kill, downtime);
            }
        }
    });
}

/// Transfers the leadership, as an operator can.
pub fn transfer(world: &Arc<World>) {
    let Some(running) = world.leader().and_then(|leader| world.running(leader)) else {
        return;
    };

    let world = Arc::clone(world);
    let cluster = running.cluster.clone();
    let deadline = deadline_after(Duration::from_secs(2));
    let transfer = running
        .process
        .tasks()
        .spawn(async move { cluster.transfer_leadership(deadline).await });
    tokio::spawn(async move {
        if let Ok(Ok(Ok(_leader))) = running.process.unless_ended(transfer).await {
            world.coverage.count("event: leadership transferred");
        }
    });
}
