//! Disks that are slow or fail, and disks that are wiped, restored from a backup or cloned.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use raft_store::identity::{ClusterState, NodeKey};
use raft_store::memory::{DiskImage, MemoryDisk};
use raft_store::types::LogId;
use tokio::time::sleep;

use super::crashes::crash_and_restart;
use super::network::isolate_for;
use super::{end_fault_after, end_slow_disk, request_next_round, start_fault, start_slow_disk};
use crate::sim::host::{Crash, Host};
use crate::sim::network::Machine;
use crate::sim::rng::SimRng;
use crate::sim::world::World;

/// Makes the fsyncs of a machine slow.
pub fn slow(world: &Arc<World>, machine: Machine, rng: &mut SimRng) {
    let Some(host) = world.host(machine) else {
        return;
    };

    let low = rng.between(20_000, 200_000);
    host.sim_disk.set_fsync_time((low, low.saturating_mul(2)));
    let fault = start_fault(world, "slow disk", &[machine], "its fsyncs take longer");
    end_fault_after(world, fault, rng.millis(200, 2_500), move |world| {
        host.sim_disk.set_fsync_time(world.plan.fsync_us);
    });
}

/// Makes the next fsync of a machine fail and lose its data.
pub fn failing_fsync(world: &Arc<World>, machine: Machine, rng: &mut SimRng) {
    let Some(host) = world.host(machine) else {
        return;
    };

    host.sim_disk.fail_next_fsync(true);
    let fault = start_fault(world, "failing fsync", &[machine], "exit code 74");
    end_fault_after(world, fault, rng.millis(300, 1_500), move |_world| {
        host.sim_disk.fail_next_fsync(false);
    });
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Replacement {
    Wiped,
    /// Wiped, and then initialized and bootstrapped again.
    Recreated,
    Restored,
    /// A clone runs alongside the original.
    CloneBeside,
    /// An outdated clone starts after the original has stopped.
    CloneAfter,
}

/// Wipes, restores or clones a machine's disk. This happens only once per run, and only when the
/// peers have enough information to detect it, because Quorate guarantees no more than that.
///
/// To make a missed detection harmful, one follower first loses its unsynced entries, which leaves
/// them only on the replaced disk and one other node. That node is then isolated. If the follower
/// trusted the replaced disk, the two would form a quorum without those entries.
pub async fn replace(world: &Arc<World>, machine: Machine, mut rng: SimRng) {
    let kinds = [
        (1, Replacement::Wiped),
        (5, Replacement::Recreated),
        (4, Replacement::Restored),
        (4, Replacement::CloneBeside),
        (4, Replacement::CloneAfter),
    ];
    let kind = *rng
        .choose_weighted(&kinds)
        .unwrap_or(&Replacement::Restored);
    let Some(host) = world.host(machine).filter(|host| host.running().is_some()) else {
        return;
    };

    match kind {
        Replacement::Wiped | Replacement::Recreated => {
            wipe(world, &host, kind == Replacement::Recreated, &mut rng).await
        }
        Replacement::Restored => restore(world, &host, &mut rng).await,
        Replacement::CloneBeside => clone_beside(world, &host, &mut rng).await,
        Replacement::CloneAfter => clone_after(world, &host, &mut rng).await,
    }
}

async fn wipe(world: &Arc<World>, host: &Arc<Host>, recreated: bool, rng: &mut SimRng) {
    sleep(rng.millis(1_200, 2_000)).await;
    let behind = leave_behind(world, host.machine, rng).await;

    host.mark_disk_replaced();
    host.crash(Crash::PowerCut);
    let before = host.disk.durable_log();
    host.disk.wipe();
    record_replacement(world, host, &before);
    let proof = "the data directory is empty";
    start_fault(world, "disk wiped", &[host.machine], proof);

    isolate_complete_node(world, host.machine, behind);
    if recreated {
        recreate(world, host, rng).await;
    }
    sleep(rng.millis(10, 500)).await;
    host.start();
    sleep(AFTERMATH).await;
}

/// Creates the node again and adds it to the cluster, as an operator would: mostly with its old key
/// from a backup, which the others accept, and sometimes with a new one.
async fn recreate(world: &Arc<World>, host: &Arc<Host>, rng: &mut SimRng) {
    let new_key = NodeKey::from_seed(&rng.bytes());
    let key = if rng.chance(800) {
        Ok(host.key.clone())
    } else {
        new_key
    };
    let Ok(key) = key else { return };
    let created = host.disk.create_node(key, ClusterState::None).is_ok();
    if !created {
        return;
    }

    host.start();
    for _wait in 0..100 {
        if host.running().is_some() {
            break;
        }
        sleep(Duration::from_millis(10)).await;
    }

    let Some(running) = host.running() else {
        return;
    };
    let members: Vec<_> = world.hosts().iter().map(|host| host.member()).collect();
    let cluster = running.cluster.clone();
    running
        .process
        .run(async move { cluster.bootstrap(&members).await })
        .await;
}

async fn restore(world: &Arc<World>, host: &Arc<Host>, rng: &mut SimRng) {
    let image = outdated_image(host, rng).await;
    let behind = leave_behind(world, host.machine, rng).await;

    host.mark_disk_replaced();
    host.crash(Crash::PowerCut);
    roll_back(world, host, image);
    let proof = "its log is shorter than it was";
    start_fault(world, "disk restored", &[host.machine], proof);

    isolate_complete_node(world, host.machine, behind);
    sleep(rng.millis(1, 100)).await;
    host.start();
    sleep(AFTERMATH).await;
}

/// Restores a VM snapshot that was taken as the node started. The snapshot includes memory, so the
/// node comes back with the same boot counter and nonce.
pub async fn restore_with_memory(world: &Arc<World>, host: &Arc<Host>, rng: &mut SimRng) {
    host.crash(Crash::Kill);
    let image = host.disk.image();
    host.start();
    sleep(rng.millis(3_500, 4_500)).await;

    host.mark_disk_replaced();
    host.crash(Crash::PowerCut);
    roll_back(world, host, image);
    start_fault(
        world,
        "restored with memory",
        &[host.machine],
        "it has its old boot",
    );

    host.reuse_boot_nonce();
    host.start();
    sleep(AFTERMATH).await;
}

/// Starts a clone of a running node on a new machine. It usually takes the original's address, as
/// when an operator migrates a node and forgets to stop the old one.
async fn clone_beside(world: &Arc<World>, host: &Arc<Host>, rng: &mut SimRng) {
    let disk = MemoryDisk::new();
    disk.set_image(host.disk.image());
    // Without this delay, the clone's log is current and only its boot gives it away.
    if rng.chance(400) {
        sleep(rng.millis(0, 1_500)).await;
    }

    let address = if rng.chance(700) {
        Some(host.address())
    } else {
        None
    };
    let copy = Host::new(
        &world.environment,
        host.machine.copy(),
        address,
        host.key.clone(),
        disk,
    );
    if let Some(node) = host.node() {
        world.set_node(copy.machine, node);
    }

    copy.mark_disk_replaced();
    // The others may reject either of the two, depending on which one counts a new boot.
    host.mark_disk_replaced();
    world.add(Arc::clone(&copy));

    let proof = "two processes have the same key";
    start_fault(world, "clone beside", &[host.machine], proof);
    copy.start();
    sleep(AFTERMATH).await;
}

/// Replaces a machine by an older copy of its disk, at the same address.
async fn clone_after(world: &Arc<World>, host: &Arc<Host>, rng: &mut SimRng) {
    let image = outdated_image(host, rng).await;
    let behind = leave_behind(world, host.machine, rng).await;

    host.mark_disk_replaced();
    host.crash(Crash::Kill);
    roll_back(world, host, image);
    let proof = "an older copy was started instead";
    start_fault(world, "clone after", &[host.machine], proof);

    isolate_complete_node(world, host.machine, behind);
    sleep(rng.millis(1, 300)).await;
    host.start();
    sleep(AFTERMATH).await;
}

/// Copies a disk, and waits until the node has written newer entries and reported them to its
/// peers. Until then, no peer could know that the copy is outdated.
async fn outdated_image(host: &Host, rng: &mut SimRng) -> DiskImage {
    let image = host.disk.image();
    let before = host.disk.durable_log().last().copied();
    for _wait in 0..400 {
        if host.disk.durable_log().last().copied() > before {
            break;
        }
        sleep(Duration::from_millis(20)).await;
    }

    sleep(rng.millis(1_200, 2_000)).await;
    image
}

fn roll_back(world: &World, host: &Host, image: DiskImage) {
    let before = host.disk.durable_log();
    host.disk.set_image(image);
    record_replacement(world, host, &before);
}

/// Tells the checker that the disk was replaced, and which of the entries in `before` it lost.
fn record_replacement(world: &World, host: &Host, before: &[LogId]) {
    let remaining: BTreeSet<LogId> = host.disk.durable_log().into_iter().collect();
    let first_lost = before.iter().find(|id| !remaining.contains(id));
    let Some(node) = host.node() else {
        return;
    };

    world.history.write(Event::OtherDisk { node });
    if let Some(first_lost) = first_lost {
        world.history.write(Event::Truncated {
            node,
            from: first_lost.index,
        });
    }
}

/// Makes the disk of a follower slow and then cuts its power, so that it lacks the newest entries.
/// Returns the follower.
async fn leave_behind(world: &Arc<World>, replaced: Machine, rng: &mut SimRng) -> Option<Machine> {
    let leader = world.leader();
    let mut followers = world.others(replaced);
    followers.retain(|other| Some(*other) != leader);
    let behind = *rng.choose(&followers)?;

    let fault = start_slow_disk(world, behind, (2_000_000, 2_500_000))?;
    if let Some(leader) = leader {
        request_next_round(world, leader);
    }
    sleep(rng.millis(700, 1_100)).await;

    end_slow_disk(world, behind, fault);
    crash_and_restart(world, behind, Crash::PowerCut, rng.millis(1, 60));
    Some(behind)
}

/// Isolates the only node that has all entries, for longer than an election takes.
fn isolate_complete_node(world: &Arc<World>, replaced: Machine, behind: Option<Machine>) {
    let Some(behind) = behind else { return };
    if let Some(complete) = world
        .others(replaced)
        .into_iter()
        .find(|other| *other != behind)
    {
        isolate_for(world, complete, AFTERMATH);
    }
}

/// Long enough for two nodes to exchange status messages, wait for a possible fencing order, and
/// elect a leader.
const AFTERMATH: Duration = Duration::from_millis(5_500);
