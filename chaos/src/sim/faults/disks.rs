//! Disks that are slow or fail, and disks that are replaced by another or an older one.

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
use crate::sim::dice::Dice;
use crate::sim::host::{Crash, Host};
use crate::sim::network::Machine;
use crate::sim::world::World;

/// Makes the fsyncs of a machine slow.
pub fn slow(world: &Arc<World>, machine: Machine, dice: &mut Dice) {
    let Some(host) = world.host(machine) else {
        return;
    };
    let low = dice.between(20_000, 200_000);
    host.sim_disk.set_fsync_time((low, low.saturating_mul(2)));
    let fault = start_fault(world, "slow disk", &[machine], "its fsyncs take longer");
    end_fault_after(world, fault, dice.millis(200, 2_500), move |world| {
        host.sim_disk.set_fsync_time(world.plan.fsync_us);
    });
}

/// Makes the next fsync of a machine fail and lose its data.
pub fn failing_fsync(world: &Arc<World>, machine: Machine, dice: &mut Dice) {
    let Some(host) = world.host(machine) else {
        return;
    };
    host.sim_disk.fail_next_fsync(true);
    let fault = start_fault(world, "failing fsync", &[machine], "exit code 74");
    end_fault_after(world, fault, dice.millis(300, 1_500), move |_world| {
        host.sim_disk.fail_next_fsync(false);
    });
}

/// How a disk is replaced.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Replacement {
    Wiped,
    Recreated,
    Restored,
    CloneBeside,
    CloneAfter,
}

/// Wipes, restores or copies the disk of a machine. This happens once in a run, and only while the
/// other nodes can know that something is missing. Quorate does not promise to notice more than
/// that.
///
/// Before the replacement, a third node loses its unsynced entries, so that only the replaced disk
/// and one other node had them. Then that other node is isolated. If the third node accepted the
/// replaced disk, the two would be a majority without these entries.
pub async fn replace(world: &Arc<World>, machine: Machine, mut dice: Dice) {
    let kinds = [
        (1, Replacement::Wiped),
        (5, Replacement::Recreated),
        (4, Replacement::Restored),
        (4, Replacement::CloneBeside),
        (4, Replacement::CloneAfter),
    ];
    let kind = *dice.weighted(&kinds).unwrap_or(&Replacement::Restored);
    let Some(host) = world.host(machine).filter(|host| host.running().is_some()) else {
        return;
    };
    match kind {
        Replacement::Wiped | Replacement::Recreated => {
            wipe(world, &host, kind == Replacement::Recreated, &mut dice).await
        }
        Replacement::Restored => restore(world, &host, &mut dice).await,
        Replacement::CloneBeside => clone_beside(world, &host, &mut dice).await,
        Replacement::CloneAfter => clone_after(world, &host, &mut dice).await,
    }
}

async fn wipe(world: &Arc<World>, host: &Arc<Host>, recreated: bool, dice: &mut Dice) {
    sleep(dice.millis(1_200, 2_000)).await;
    let behind = leave_behind(world, host.machine, dice).await;
    host.mark_disk_replaced();
    host.crash(Crash::PowerCut);
    let before = host.disk.durable_log();
    host.disk.wipe();
    record_replacement(world, host, &before);
    let proof = "the data directory is empty";
    start_fault(world, "disk wiped", &[host.machine], proof);
    isolate_complete_node(world, host.machine, behind);
    if recreated {
        recreate(world, host, dice).await;
    }
    sleep(dice.millis(10, 500)).await;
    host.start();
    sleep(AFTERMATH).await;
}

/// Creates the node again and adds it to the cluster, as an operator would: mostly with its old key
/// from a backup, which the others accept, and sometimes with a new one.
async fn recreate(world: &Arc<World>, host: &Arc<Host>, dice: &mut Dice) {
    let new = NodeKey::from_seed(&dice.bytes());
    let key = if dice.chance(800) {
        Ok(host.key.clone())
    } else {
        new
    };
    if !key.is_ok_and(|key| host.disk.create_node(key, ClusterState::None).is_ok()) {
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
    let bootstrap = running
        .process
        .tasks()
        .spawn(async move { cluster.bootstrap(&members).await });
    running.process.unless_ended(bootstrap).await.ok();
}

async fn restore(world: &Arc<World>, host: &Arc<Host>, dice: &mut Dice) {
    let image = outdated_image(host, dice).await;
    let behind = leave_behind(world, host.machine, dice).await;
    host.mark_disk_replaced();
    host.crash(Crash::PowerCut);
    let before = host.disk.durable_log();
    host.disk.set_image(image);
    record_replacement(world, host, &before);
    let proof = "its log is shorter than it was";
    start_fault(world, "disk restored", &[host.machine], proof);
    isolate_complete_node(world, host.machine, behind);
    sleep(dice.millis(1, 100)).await;
    host.start();
    sleep(AFTERMATH).await;
}

/// Restores a machine with its memory, from a snapshot at the start of its process. So it has the same boot again.
pub async fn restore_with_memory(world: &Arc<World>, host: &Arc<Host>, dice: &mut Dice) {
    host.crash(Crash::Kill);
    let image = host.disk.image();
    host.start();
    sleep(dice.millis(3_500, 4_500)).await;
    host.mark_disk_replaced();
    host.crash(Crash::PowerCut);
    let before = host.disk.durable_log();
    host.disk.set_image(image);
    record_replacement(world, host, &before);
    start_fault(
        world,
        "restored with memory",
        &[host.machine],
        "it has its old boot",
    );
    host.repeat_boot();
    host.start();
    sleep(AFTERMATH).await;
}

/// Starts a copy of a running disk on a new machine. Mostly at the address of the original, as when
/// an operator moves a node and forgets to stop the old one.
async fn clone_beside(world: &Arc<World>, host: &Arc<Host>, dice: &mut Dice) {
    let disk = MemoryDisk::new();
    disk.set_image(host.disk.image());
    // Only its boot shows that a fresh copy is one.
    if dice.chance(400) {
        sleep(dice.millis(0, 1_500)).await;
    }
    let copy = host.machine.copy();
    let address = dice.chance(700).then(|| host.address());
    let copy = Host::new(&world.environment, copy, address, host.key.clone(), disk);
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
async fn clone_after(world: &Arc<World>, host: &Arc<Host>, dice: &mut Dice) {
    let image = outdated_image(host, dice).await;
    let behind = leave_behind(world, host.machine, dice).await;
    host.mark_disk_replaced();
    host.crash(Crash::Kill);
    let before = host.disk.durable_log();
    host.disk.set_image(image);
    record_replacement(world, host, &before);
    let proof = "an older copy was started instead";
    start_fault(world, "clone after", &[host.machine], proof);
    isolate_complete_node(world, host.machine, behind);
    sleep(dice.millis(1, 300)).await;
    host.start();
    sleep(AFTERMATH).await;
}

/// Copies a disk, and waits until the node has written newer entries and announced them in hellos.
/// Before that, no node could know that the copy is old.
async fn outdated_image(host: &Host, dice: &mut Dice) -> DiskImage {
    let image = host.disk.image();
    let before = host.disk.durable_log().last().copied();
    for _wait in 0..400 {
        if host.disk.durable_log().last().copied() > before {
            break;
        }
        sleep(Duration::from_millis(20)).await;
    }
    sleep(dice.millis(1_200, 2_000)).await;
    image
}

/// Adds the entries that are no longer on the disk to the history.
fn record_replacement(world: &World, host: &Host, before: &[LogId]) {
    let now: BTreeSet<LogId> = host.disk.durable_log().into_iter().collect();
    let gone = before.iter().find(|id| !now.contains(id));
    let from = gone.map(|id| id.index);
    let Some(node) = host.node() else {
        return;
    };
    world.history.write(Event::OtherDisk { node });
    if let Some(from) = from {
        world.history.write(Event::Truncated { node, from });
    }
}

/// Makes the disk of a follower slow and then cuts its power, so that it lacks the newest entries.
/// Returns the follower.
async fn leave_behind(world: &Arc<World>, replaced: Machine, dice: &mut Dice) -> Option<Machine> {
    let leader = world.leader();
    let mut followers = world.others(replaced);
    followers.retain(|other| Some(*other) != leader);
    let behind = *dice.one_of(&followers)?;
    let fault = start_slow_disk(world, behind, (2_000_000, 2_500_000))?;
    if let Some(leader) = leader {
        request_next_round(world, leader);
    }
    sleep(dice.millis(700, 1_100)).await;
    end_slow_disk(world, behind, fault);
    crash_and_restart(world, behind, Crash::PowerCut, dice.millis(1, 60));
    Some(behind)
}

/// Isolates the only node that has all entries, for longer than an election takes.
fn isolate_complete_node(world: &Arc<World>, replaced: Machine, behind: Option<Machine>) {
    let mut others = world.others(replaced);
    others.retain(|other| Some(*other) != behind);
    if let Some(complete) = others.first().filter(|_| behind.is_some()) {
        isolate_for(world, *complete, AFTERMATH);
    }
}

/// Long enough for two nodes to exchange hellos, wait for an order to stop, and elect a leader.
const AFTERMATH: Duration = Duration::from_millis(5_500);
