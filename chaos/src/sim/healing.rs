//! The end of a run: all faults end, and the cluster must sign again.

use std::sync::{Arc, Weak};
use std::time::Duration;

use checker::history::Event;
use cli::dev::message::consensus;
use raft_store::audit::AuditedWatermark;
use raft_store::codec;
use tezos::Kind;
use tokio::time::sleep;

use super::baker::is_decision;
use super::fault_tolerance;
use super::features::Keystore;
use super::host::{Crash, Host};
use super::keys::pair;
use super::network::Machine;
use super::operator::Operator;
use super::operator::members::{settle, split_keys_again};
use super::plan::{MAINNET, Theme, level_round};
use super::recorder::watermark;
use super::request::{Answer, RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use super::signer::SignerBehavior;
use super::tenderbake;
use super::world::World;

/// How long the cluster may take to sign a new level after the last fault: hellos, two elections,
/// and a request that waits for them.
pub const SIGNING_DEADLINE: Duration = Duration::from_secs(10);

/// How long the nodes may take to apply the same entries after the last signature.
const SETTLE_LIMIT: Duration = Duration::from_secs(5);

/// A failed device is tried again after about a minute, and each further failure doubles the wait.
const DEVICE_RECOVERY_LIMIT: Duration = Duration::from_secs(600);
const BLOCK_TIME: Duration = Duration::from_secs(6);

/// Ends all faults. Then the cluster must sign again, and do so without a node if its status says that.
pub async fn heal(world: &Arc<World>) {
    world.start_healing();
    end_faults(world);
    stop_replaced_disks(world);
    let healed = if world.plan.features.membership_changes {
        let voters = settle(world).await;
        if world.plan.features.keystore == Keystore::Threshold {
            split_keys_again(world, &voters);
            voters
        } else {
            Operator::new(world).lose_leader_after_change(voters).await
        }
    } else {
        let is_healthy = |host: &Arc<Host>| host.is_member() && !host.disk_replaced();
        let hosts = world.hosts().into_iter().filter(is_healthy);
        hosts.map(|host| host.machine).collect()
    };
    let level = world.plan.block_time.as_millis();
    let steps = world.plan.span.as_millis().checked_div(level);
    let steps = steps.and_then(|steps| u32::try_from(steps).ok());
    let mut steps = steps.unwrap_or(0).saturating_add(100);
    let start = world.plan.keys.first().map_or(0, |key| key.start_level);
    must_sign(world, healed.clone(), start.saturating_add(steps)).await;
    if healed.len() >= 3 && world.plan.features.devices() > 0 {
        // The last requests of the bakers may still fail.
        sleep(SERVER_TIMEOUT).await;
        steps = bake_until_devices_recover(world, &healed, steps).await;
    }

    let level = start.saturating_add(steps);
    if healed.len() >= 3 && world.plan.theme != Theme::Drills {
        fault_tolerance::try_any(world, &healed, level.saturating_add(1)).await;
        must_sign(
            world,
            healed.clone(),
            level.saturating_add(fault_tolerance::LEVELS + 1),
        )
        .await;
    }
    for key in world
        .plan
        .keys
        .iter()
        .filter(|key| key.redundant_bakers > 0)
    {
        tenderbake::must_sign(
            world,
            &healed,
            key,
            key.start_level.saturating_add(steps).saturating_add(1),
        )
        .await;
    }
}

/// Attests with every key until fault tolerance is restored, because a failed device needs requests to prove itself.
///
/// `steps` is how far the keys are above their start levels. Returns its new value.
async fn bake_until_devices_recover(
    world: &Arc<World>,
    machines: &[Machine],
    mut steps: u32,
) -> u32 {
    let end_us = world.history.at_us_after(DEVICE_RECOVERY_LIMIT);
    while !world.tolerates_a_failure(machines) {
        if world.history.at_us() >= end_us {
            world.add_unexplained(format!(
                "fault tolerance is still 0 after baking for {DEVICE_RECOVERY_LIMIT:?}"
            ));
            break;
        }

        steps = steps.saturating_add(1);
        for plan in &world.plan.keys {
            let Some((key, at)) = plan
                .hash()
                .zip(level_round(plan.start_level.saturating_add(steps), 0))
            else {
                continue;
            };
            let request = SigningRequest {
                client: 1,
                key,
                bytes: consensus(plan.curve, Kind::Attestation, MAINNET, at, 0),
            };
            if request_until_decided(world, machines, &request)
                .await
                .is_none()
            {
                world.add_unexplained(format!(
                    "after healing, requests for {key} failed for {SIGNING_DEADLINE:?}"
                ));
                return steps;
            }
        }
        sleep(BLOCK_TIME).await;
    }
    steps
}

/// Requests a level above all earlier ones until these machines have signed it, and writes the final
/// watermarks of each node to the history.
pub(super) async fn must_sign(world: &Arc<World>, healed: Vec<Machine>, level: u32) {
    let bound_us = u64::try_from(SIGNING_DEADLINE.as_micros()).unwrap_or(u64::MAX);
    let nodes = healed
        .iter()
        .filter_map(|one| world.node_of(*one))
        .collect();
    world.history.write(Event::Healed { bound_us, nodes });
    for machine in &healed {
        world.start_later(*machine, Duration::ZERO);
    }
    sign_level(world, &healed, level).await;
    wait_until_equal(world, &healed).await;
    write_state_hashes(world);
    for machine in healed {
        write_state(world, machine);
    }
}

fn end_faults(world: &Arc<World>) {
    world.network.heal();
    world.network.set_conditions(world.plan.conditions);
    for host in world.hosts() {
        host.sim_disk.set_fsync_time(world.plan.fsync_us);
        host.sim_disk.fail_next_fsync(false);
        host.sim_disk.set_hanging(false);
        host.signers.set_behavior(SignerBehavior::Healthy);
        if let Some(process) = host.process() {
            process.disarm();
            process.tasks().resume();
        }
    }
}

/// Stops the machines with a replaced disk, as an operator would. Such a node could lead at an
/// address where the others do not reach it, and then the cluster would sign nothing.
fn stop_replaced_disks(world: &Arc<World>) {
    for host in world.hosts().iter().filter(|host| host.disk_replaced()) {
        host.crash(Crash::PowerCut);
    }
}

/// Requests the level before that of the bakers until it is signed.
pub(super) async fn sign_first_level(world: &Arc<World>) {
    let start = world.plan.keys.first().map_or(0, |key| key.start_level);
    sign_level(world, &world.machines(), start.saturating_sub(1)).await;
}

/// Requests a level from one machine after the other. Returns whether it was signed within twice the [`SIGNING_DEADLINE`].
pub(super) async fn sign_level(world: &Arc<World>, machines: &[Machine], level: u32) -> bool {
    let end_us = world
        .history
        .at_us_after(SIGNING_DEADLINE.saturating_mul(2));
    while !machines.is_empty() && world.history.at_us() < end_us {
        for machine in machines {
            if attest(world, *machine, level, SERVER_TIMEOUT).await {
                return true;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
    false
}

/// Tries one machine after the other until a request is signed or refused. Returns `None` after the [`SIGNING_DEADLINE`].
pub(super) async fn request_until_decided(
    world: &Arc<World>,
    machines: &[Machine],
    request: &SigningRequest,
) -> Option<Answer> {
    let end_us = world.history.at_us_after(SIGNING_DEADLINE);
    let timing = RequestTiming {
        one_way: Duration::from_millis(1),
        client_timeout: SERVER_TIMEOUT,
    };
    for machine in machines.iter().cycle() {
        let answer = send(world, *machine, request, timing).await;
        if is_decision(&answer) {
            return Some(answer);
        }
        if world.history.at_us() >= end_us {
            break;
        }
        sleep(Duration::from_millis(100)).await;
    }
    None
}

/// Requests an attestation with the first key once. Returns whether it was signed within `limit`.
pub(super) async fn attest(
    world: &Arc<World>,
    machine: Machine,
    level: u32,
    limit: Duration,
) -> bool {
    let key = world
        .plan
        .keys
        .first()
        .and_then(|plan| pair(plan.curve, plan.set));
    let Some((pair, at)) = key.zip(level_round(level, 0)) else {
        return false;
    };
    let request = SigningRequest {
        client: if world.plan.has_redundant_bakers(pair.public().hash()) {
            1
        } else {
            0
        },
        key: pair.public().hash(),
        bytes: consensus(pair.public().curve(), Kind::Attestation, MAINNET, at, 0),
    };
    let timing = RequestTiming {
        one_way: Duration::from_millis(1),
        client_timeout: limit,
    };
    send(world, machine, &request, timing).await.status == 200
}

/// Waits until these nodes have applied everything that any node has. A leader may be about to leave.
async fn wait_until_equal(world: &Arc<World>, healed: &[Machine]) {
    let end_us = world.history.at_us_after(SETTLE_LIMIT);
    loop {
        let last = world
            .machines()
            .into_iter()
            .filter_map(|one| applied(world, one))
            .max();
        let is_equal = last.is_some() && healed.iter().all(|one| applied(world, *one) == last);
        if is_equal || world.history.at_us() >= end_us {
            return;
        }
        sleep(Duration::from_millis(20)).await;
    }
}

fn applied(world: &World, machine: Machine) -> Option<u64> {
    let running = world.host(machine)?.running()?;
    let replica = running.cluster.replica()?.clone();
    let state = replica.state();
    state.applied().map(|id| id.index)
}

/// Compares the states of all nodes regularly, until the end of the run.
pub async fn watch_states(world: Weak<World>) {
    while let Some(world) = world.upgrade() {
        write_state_hashes(&world);
        drop(world);
        sleep(Duration::from_millis(500)).await;
    }
}

/// Writes the hash of each node's state after the last entry that all of them have applied.
fn write_state_hashes(world: &World) {
    let hosts = world.hosts();
    let replicas = hosts.iter().filter_map(|host| {
        let replica = host.running()?.cluster.replica()?.clone();
        Some((host.node()?, replica))
    });
    let replicas: Vec<_> = replicas.collect();
    let applied = replicas
        .iter()
        .filter_map(|(_, replica)| replica.state().applied());
    let Some(index) = applied.map(|id| id.index).min() else {
        return;
    };
    for (node, replica) in replicas {
        let hash = replica.state().hash_at(index);
        if let Some(Ok(hash)) = hash.map(|hash| codec::encode(&hash)) {
            world.history.write(Event::StateHash {
                node,
                index,
                hash: hex::encode(hash),
            });
        }
    }
}

fn write_state(world: &World, machine: Machine) {
    let Some(running) = world.host(machine).and_then(|host| host.running()) else {
        return;
    };
    let Some(replica) = running.cluster.replica().cloned() else {
        return;
    };
    let mut watermarks = Vec::new();
    for (hash, key) in &replica.state().keys {
        for ((chain, kind), now) in &key.watermarks {
            let (digest, _) = now.granted();
            let place = (*hash, *chain, *kind);
            watermarks.push(watermark(AuditedWatermark::new(
                place,
                now.level_round,
                digest,
            )));
        }
    }
    if let Some(node) = world.node_of(machine) {
        world.history.write(Event::State { node, watermarks });
    }
}
