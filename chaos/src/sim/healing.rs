//! The last phase of a run, in which all faults are cleared and the cluster must sign again.

use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use cli::dev::message::consensus;
use tezos::Kind;
use tokio::time::sleep;

use super::fault_tolerance::ToleranceCheck;
use super::features::Keystore;
use super::host::Crash;
use super::network::Machine;
use super::operator::{MembershipChanger, Operator, settle, split_keys_again};
use super::plan::{MAINNET, level_round};
use super::probe::{SIGNING_DEADLINE, request_until_decided, sign_level};
use super::request::{SERVER_TIMEOUT, SigningRequest};
use super::signer::SignerBehavior;
use super::theme::Theme;
use super::world::World;
use super::{node_state, tenderbake};

/// A failed device is tried again after about a minute, and each further failure doubles the wait.
const DEVICE_RECOVERY_LIMIT: Duration = Duration::from_mins(10);
const BLOCK_TIME: Duration = Duration::from_secs(6);

/// Clears all faults, and checks that the cluster signs and is as fault tolerant as it reports.
pub async fn heal(world: &Arc<World>) {
    stop_faults(world);
    let healed = surviving_voters(world).await;

    // Skip well past any level that the bakers or the operator can have reached.
    let mut steps = world
        .plan
        .levels_in(world.plan.fault_duration)
        .saturating_add(100);
    let start_level = world.plan.start_level();
    must_sign(world, &healed, start_level.saturating_add(steps)).await;

    if healed.len() >= 3 && world.plan.features.devices() > 0 {
        // The last requests of the bakers may still fail.
        sleep(SERVER_TIMEOUT).await;
        steps = bake_until_devices_recover(world, &healed, steps).await;
    }

    if healed.len() >= 3 && world.plan.theme != Theme::Drills {
        let level = start_level.saturating_add(steps).saturating_add(1);
        ToleranceCheck::draw(world, &healed)
            .run(world, &healed, level)
            .await;
        must_sign(world, &healed, level.saturating_add(ToleranceCheck::LEVELS)).await;
    }

    for key in world
        .plan
        .keys
        .iter()
        .filter(|key| key.redundant_bakers > 0)
    {
        let level = key.start_level.saturating_add(steps).saturating_add(1);
        tenderbake::must_sign(world, &healed, key, level).await;
    }
}

/// Clears all faults, waits until every voter is running, and returns the voters.
pub(super) async fn restore(world: &Arc<World>) -> Vec<Machine> {
    stop_faults(world);
    if world.plan.features.membership_changes {
        return settle(world).await;
    }

    for host in world.hosts() {
        host.start();
    }
    world.wait_for_leader(SIGNING_DEADLINE).await;
    world.machines()
}

fn stop_faults(world: &Arc<World>) {
    world.start_healing();
    end_faults(world);
    stop_replaced_disks(world);
}

/// Completes any membership change, and returns the machines that must be able to sign.
async fn surviving_voters(world: &Arc<World>) -> Vec<Machine> {
    if !world.plan.features.membership_changes {
        return world
            .hosts()
            .into_iter()
            .filter(|host| host.is_member() && !host.disk_replaced())
            .map(|host| host.machine)
            .collect();
    }

    let voters = settle(world).await;
    if world.plan.features.keystore == Keystore::Threshold {
        split_keys_again(world, &voters);
        return voters;
    }
    MembershipChanger::new(Operator::new(world))
        .lose_leader_after_change(voters)
        .await
}

/// Attests with every key until fault tolerance is restored, because a failed device needs requests
/// to prove itself.
///
/// `steps` is how far the keys are above their start levels. Returns its new value.
async fn bake_until_devices_recover(
    world: &Arc<World>,
    machines: &[Machine],
    mut steps: u32,
) -> u32 {
    // Some schedules rotate leadership faster than Mainnet produces blocks. Shorten the levels to
    // match, or a device's turn could end without any request.
    let block_time = match world.plan.features.turn_ms {
        Some(turn_ms) => BLOCK_TIME.min(Duration::from_millis(turn_ms / 2)),
        None => BLOCK_TIME,
    };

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
            let level = plan.start_level.saturating_add(steps);
            let (Some(key), Some(at)) = (plan.hash(), level_round(level, 0)) else {
                continue;
            };
            let request = SigningRequest {
                client: 1,
                key,
                bytes: consensus(plan.curve, Kind::Attestation, MAINNET, at, 0),
            };

            let answer = request_until_decided(world, machines, &request).await;
            if answer.is_none() {
                world.add_unexplained(format!(
                    "after healing, requests for {key} failed for {SIGNING_DEADLINE:?}"
                ));
                return steps;
            }
        }
        sleep(block_time).await;
    }
    steps
}

/// Declares these machines healed, requests a new level, and records their final states. The
/// checker then verifies that the level was signed in time (I5) and that no node lost a signature
/// (I4).
pub(super) async fn must_sign(world: &Arc<World>, healed: &[Machine], level: u32) {
    let bound_us = u64::try_from(SIGNING_DEADLINE.as_micros()).unwrap_or(u64::MAX);
    let nodes = healed
        .iter()
        .filter_map(|machine| world.node_of(*machine))
        .collect();
    world.history.write(Event::Healed { bound_us, nodes });

    for machine in healed {
        world.start_later(*machine, Duration::ZERO);
    }
    sign_level(world, healed, level).await;

    node_state::wait_for_convergence(world, healed).await;
    node_state::record_hashes(world);
    for machine in healed {
        node_state::record_watermarks(world, *machine);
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

/// Stops the machines whose disks were replaced, as an operator would. Otherwise, such a node could
/// lead from an address where the others can't reach it, and the cluster would sign nothing.
fn stop_replaced_disks(world: &Arc<World>) {
    for host in world.hosts().iter().filter(|host| host.disk_replaced()) {
        host.crash(Crash::PowerCut);
    }
}
