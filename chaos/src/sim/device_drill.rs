//! Checks that no level is lost while one slow device or its machine fails, at any moment of a level.
//!
//! Nobody runs `quorate key reload` between two faults, so the spare may still count as failed when it is needed.

use std::sync::Arc;
use std::time::Duration;

use cli::dev::message::consensus;
use tezos::Kind;
use tokio::time::{Instant, sleep};

use super::device::DeviceFault;
use super::dice::{Dice, RngStream};
use super::drills::{ScriptResult, ensure, ms};
use super::faults::start_fault;
use super::host::{Crash, Host};
use super::keys::pair;
use super::network::Machine;
use super::plan::{MAINNET, level_round};
use super::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use super::world::World;

const LEVEL: Duration = ms(6_000);
const FAULTS: u32 = 4;

/// More levels than it signs. They are those before the first one of the bakers.
pub(super) const LEVELS: u32 = 50;

const KINDS: [Result<DeviceFault, Crash>; 8] = [
    Ok(DeviceFault::Unplugged),
    Ok(DeviceFault::Locked),
    Ok(DeviceFault::Hangs),
    Ok(DeviceFault::Refuses),
    Ok(DeviceFault::LosesReplies),
    Ok(DeviceFault::RepliesLate),
    Err(Crash::Kill),
    Err(Crash::PowerCut),
];

pub(super) async fn run(world: &Arc<World>) {
    let set_delay = |delay| {
        world
            .hosts()
            .iter()
            .for_each(|host| host.signers.device.lock().delay = delay)
    };
    let mut dice = Dice::new(world.plan.seed, RngStream::Operator, 4);
    let mut level = world
        .plan
        .keys
        .first()
        .map_or(0, |key| key.start_level)
        .saturating_sub(LEVELS);
    // A lost message would be a second fault.
    world
        .network
        .set_conditions(super::network::LinkConditions {
            lost_per_mille: 0,
            ..world.plan.conditions
        });
    set_delay(ms(800));
    sleep(LEVEL).await;
    for _ in 0..FAULTS {
        let machine = world
            .leader()
            .filter(|_| dice.chance(500))
            .unwrap_or_else(|| Machine(dice.between(1, 2)));
        let Some((host, kind)) = world.host(machine).zip(dice.one_of(&KINDS)) else {
            break;
        };
        if let Err(text) = fail(world, &host, *kind, &mut level, &mut dice).await {
            world.add_unexplained(format!(
                "{text}, with {kind:?} on {machine:?}, at {} us",
                world.history.at_us()
            ));
            break;
        }
    }
    set_delay(ms(5));
    world
        .hosts()
        .iter()
        .for_each(|host| host.signers.device.lock().fault = None);
    world.network.set_conditions(world.plan.conditions);
}

async fn fail(
    world: &Arc<World>,
    host: &Arc<Host>,
    kind: Result<DeviceFault, Crash>,
    level: &mut u32,
    dice: &mut Dice,
) -> ScriptResult {
    let is_long = matches!(
        kind,
        Ok(DeviceFault::Unplugged | DeviceFault::Locked | DeviceFault::Hangs)
    ) && dice.chance(300);
    let fault = async {
        sleep(dice.millis(0, 2_500)).await;
        match kind {
            Ok(fault) => host.signers.device.lock().fault = Some(fault),
            Err(crash) => drop(host.crash(crash)),
        }
        let fault = start_fault(world, "device fails", &[host.machine], "it was set");
        sleep(if is_long {
            ms(35_000)
        } else {
            dice.millis(100, 9_000)
        })
        .await;
        let is_seen = world.plan.features.devices() > 2
            || world
                .hosts()
                .iter()
                .all(|host| host.fault_tolerance() == Some(0));
        host.signers.device.lock().fault = None;
        world.start_later(host.machine, Duration::ZERO);
        world.history.fault_ended(fault);
        ensure(is_seen || !is_long, "a dead device still counts after 35 s")
    };
    let baker = async {
        for _ in 0..if is_long { 8 } else { 3 } {
            *level = level.saturating_add(1);
            bake(world, *level).await?;
        }
        Ok(())
    };
    let (seen, baked) = tokio::join!(fault, baker);
    seen.and(baked)?;
    ensure(
        world
            .leader()
            .is_none_or(|leader| leader.0 <= world.plan.features.devices()),
        "the node that only votes leads",
    )
}

/// Asks for both votes of a level, as octez does through a load balancer, and waits for the next level.
async fn bake(world: &Arc<World>, level: u32) -> ScriptResult {
    let pair = world
        .plan
        .keys
        .first()
        .and_then(|plan| pair(plan.curve, plan.set))
        .ok_or("no key")?;
    let (key, at, began) = (
        pair.public().hash(),
        level_round(level, 0).ok_or("no level")?,
        Instant::now(),
    );
    // Each vote takes three round trips, and a new leader up to twelve if the voter leads first.
    let limit = LEVEL.saturating_add(ms(world.plan.max_rtt_ms).saturating_mul(12));
    for kind in [Kind::Preattestation, Kind::Attestation] {
        let request = SigningRequest {
            client: 0,
            key,
            bytes: consensus(key.curve(), kind, MAINNET, at, 0),
        };
        for machine in world.machines().into_iter().cycle() {
            let answer = send(
                world,
                machine,
                &request,
                RequestTiming {
                    one_way: ms(5),
                    client_timeout: SERVER_TIMEOUT,
                },
            )
            .await;
            let is_lost = ![0, 200, 502].contains(&answer.status) || began.elapsed() > limit;
            ensure(
                !is_lost,
                &format!(
                    "level {level} is lost after {:?}: {answer:?}",
                    began.elapsed()
                ),
            )?;
            if answer.status == 200 {
                break;
            }
        }
    }
    sleep(LEVEL.saturating_sub(began.elapsed())).await;
    Ok(())
}
