//! The faults that the [nemesis](super::nemesis) injects, and the helpers that they share.

pub mod clocks;
pub mod crashes;
pub mod disks;
pub mod elections;
pub mod network;
pub mod partial_failure;
pub mod restarts;
pub mod signers;

use std::sync::Arc;
use std::time::Duration;

use cli::dev::message::consensus;
use tezos::{Kind, LevelRound, PublicKeyHash};
use tokio::time::sleep;

use super::network::Machine;
use super::plan::{MAINNET, level_round};
use super::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use super::world::World;

/// Records a fault in the coverage counts and the history, and returns its ID.
pub fn start_fault(world: &World, name: &str, machines: &[Machine], proof: &str) -> u64 {
    world.coverage.count(&format!("fault: {name}"));
    let nodes = machines
        .iter()
        .filter_map(|machine| world.node_of(*machine));
    world
        .history
        .record_fault_start(name, nodes.collect(), proof.to_owned())
}

/// Calls `undo` after `time`, unless healing has cleared the fault by then.
pub fn end_fault_after(
    world: &Arc<World>,
    fault: u64,
    time: Duration,
    undo: impl FnOnce(&Arc<World>) + Send + 'static,
) {
    let world = Arc::clone(world);
    tokio::spawn(async move {
        sleep(time).await;
        if !world.is_healing() {
            undo(&world);
            world.history.record_fault_end(fault);
        }
    });
}

/// Slows down a disk until [`end_slow_disk`] is called, and returns the fault ID.
pub fn start_slow_disk(world: &World, machine: Machine, fsync_us: (u64, u64)) -> Option<u64> {
    world.host(machine)?.sim_disk.set_fsync_time(fsync_us);
    let proof = "its fsyncs take longer";
    Some(start_fault(world, "slow disk", &[machine], proof))
}

pub fn end_slow_disk(world: &World, machine: Machine, fault: u64) {
    if let Some(host) = world.host(machine) {
        host.sim_disk.set_fsync_time(world.plan.fsync_us);
    }
    world.history.record_fault_end(fault);
}

/// Makes the cluster write a new entry, by requesting an attestation in the background.
pub fn request_next_round(world: &Arc<World>, machine: Machine) {
    let Some(key) = world.plan.first_key() else {
        return;
    };
    let Some(next) = next_attestation_round(world, machine, key) else {
        return;
    };

    let request = SigningRequest {
        client: CLIENT,
        key,
        bytes: consensus(key.curve(), Kind::Attestation, MAINNET, next, CLIENT),
    };
    let timing = RequestTiming {
        one_way: Duration::from_micros(100),
        client_timeout: SERVER_TIMEOUT,
    };
    let world = Arc::clone(world);
    tokio::spawn(async move {
        send(&world, machine, &request, timing).await;
    });
}

/// Returns the round just above a key's attestation watermark on one machine.
fn next_attestation_round(
    world: &World,
    machine: Machine,
    key: PublicKeyHash,
) -> Option<LevelRound> {
    let replica = world.replica(machine)?;
    let state = replica.state();
    let watermarks = &state.keys.get(&key)?.watermarks;
    let highest = watermarks.get(&(MAINNET, Kind::Attestation))?.level_round;
    level_round(highest.level.get(), highest.round.get().saturating_add(1))
}

/// The client number of requests that faults send.
const CLIENT: u64 = 98;
