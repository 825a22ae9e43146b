//! The faults of the simulation.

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
use tezos::{Kind, LevelRound};
use tokio::time::sleep;

use super::keys::pair;
use super::network::Machine;
use super::plan::{MAINNET, level_round};
use super::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use super::world::World;

/// Counts a fault and writes it to the history. Returns its number.
pub fn start_fault(world: &World, name: &str, machines: &[Machine], proof: &str) -> u64 {
    world.coverage.count(&format!("fault: {name}"));
    let nodes = machines.iter().filter_map(|one| world.node_of(*one));
    world.history.fault(name, nodes.collect(), proof.to_owned())
}

/// Ends a fault after a while, unless healing has ended it before.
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
            world.history.fault_ended(fault);
        }
    });
}

/// Makes a disk slow. Returns the number of the fault.
pub fn start_slow_disk(world: &World, machine: Machine, fsync_us: (u64, u64)) -> Option<u64> {
    world.host(machine)?.sim_disk.set_fsync_time(fsync_us);
    let proof = "its fsyncs take longer";
    Some(start_fault(world, "slow disk", &[machine], proof))
}

/// Ends a fault of [`start_slow_disk`].
pub fn end_slow_disk(world: &World, machine: Machine, fault: u64) {
    if let Some(host) = world.host(machine) {
        host.sim_disk.set_fsync_time(world.plan.fsync_us);
    }
    world.history.fault_ended(fault);
}

/// Requests an attestation with the first key, one round above its high watermark.
pub fn request_next_round(world: &Arc<World>, machine: Machine) {
    let plan = world.plan.keys.first();
    let Some(pair) = plan.and_then(|plan| pair(plan.curve, plan.set)) else {
        return;
    };
    let key = pair.public().hash();
    let running = world.host(machine).and_then(|host| host.running());
    let Some(replica) = running.and_then(|running| running.cluster.replica().cloned()) else {
        return;
    };
    let kind = Kind::Attestation;
    let watermark = {
        let state = replica.state();
        let watermarks = state.keys.get(&key).map(|key| &key.watermarks);
        watermarks.and_then(|watermarks| Some(watermarks.get(&(MAINNET, kind))?.level_round))
    };
    let next = |at: LevelRound| level_round(at.level.get(), at.round.get().saturating_add(1));
    let Some(next) = watermark.and_then(next) else {
        return;
    };
    let request = SigningRequest {
        client: CLIENT,
        key,
        bytes: consensus(pair.public().curve(), kind, MAINNET, next, CLIENT),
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

/// The client number of requests that faults send.
const CLIENT: u64 = 98;
