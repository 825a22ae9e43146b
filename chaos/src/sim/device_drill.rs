//! Checks that a cluster with slow hardware signers loses no level when one device or host fails.
//!
//! Nobody runs `quorate key reload` between faults, so the standby device may still be marked as
//! failed when it is needed.
//!
//! Devices take 800 ms to sign. Each level's preattestation and attestation must be signed within
//! 6 s plus twelve round trips, and a dead device must be reported within 35 s.

use std::sync::Arc;
use std::time::Duration;

use cli::dev::message::consensus;
use tezos::Kind;
use tokio::time::{Instant, sleep};

use super::device::DeviceFault;
use super::faults::start_fault;
use super::host::{Crash, Host};
use super::key_plan::DEVICE_DRILL_LEVELS;
use super::network::{LinkConditions, Machine};
use super::plan::{MAINNET, level_round};
use super::request::{NO_RESPONSE, RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use super::rng::{RngStream, SimRng};
use super::script::{ScriptResult, ensure};
use super::time::ms;
use super::world::World;

const BLOCK_TIME: Duration = ms(6_000);
const FAILURES_PER_RUN: u32 = 4;

#[derive(Clone, Copy, Debug)]
enum Failure {
    Device(DeviceFault),
    Host(Crash),
}

impl Failure {
    const ALL: [Self; 8] = [
        Self::Device(DeviceFault::Unplugged),
        Self::Device(DeviceFault::Locked),
        Self::Device(DeviceFault::Hangs),
        Self::Device(DeviceFault::Refuses),
        Self::Device(DeviceFault::LosesReplies),
        Self::Device(DeviceFault::RepliesLate),
        Self::Host(Crash::Kill),
        Self::Host(Crash::PowerCut),
    ];

    const fn fails_device_checks(self) -> bool {
        matches!(
            self,
            Self::Device(DeviceFault::Unplugged | DeviceFault::Locked | DeviceFault::Hangs)
        )
    }
}

/// Injects one failure at a time, and then leaves the devices fast and healthy for random faults.
pub(super) async fn run(world: &Arc<World>) {
    let mut rng = SimRng::new(world.plan.seed, RngStream::Operator, 4);
    let mut level = world.plan.start_level().saturating_sub(DEVICE_DRILL_LEVELS);

    // A lost message would be a second fault.
    world.network.set_conditions(LinkConditions {
        lost_per_mille: 0,
        ..world.plan.conditions
    });
    for host in world.hosts() {
        host.signers.device.lock().delay = ms(800);
    }
    sleep(BLOCK_TIME).await;

    for _ in 0..FAILURES_PER_RUN {
        let machine = match world.leader() {
            Some(leader) if rng.chance(500) => leader,
            _ => Machine(rng.between(1, 2)),
        };
        let (Some(host), Some(&failure)) = (world.host(machine), rng.choose(&Failure::ALL)) else {
            break;
        };

        let result = bake_through_failure(world, &host, failure, &mut level, &mut rng).await;
        if let Err(problem) = result {
            world.add_unexplained(format!(
                "{problem}, with {failure:?} on {machine:?}, at {} us",
                world.history.at_us()
            ));
            break;
        }
    }

    for host in world.hosts() {
        let mut device = host.signers.device.lock();
        device.delay = ms(5);
        device.fault = None;
    }
    world.network.set_conditions(world.plan.conditions);
}

async fn bake_through_failure(
    world: &Arc<World>,
    host: &Host,
    failure: Failure,
    level: &mut u32,
    rng: &mut SimRng,
) -> ScriptResult {
    // An idle device is checked every 30 seconds, so only a long failure is sure to be detected.
    let is_long = failure.fails_device_checks() && rng.chance(300);

    let inject = async {
        sleep(rng.millis(0, 2_500)).await;
        match failure {
            Failure::Device(fault) => host.signers.device.lock().fault = Some(fault),
            Failure::Host(crash) => {
                host.crash(crash);
            }
        }
        let fault = start_fault(world, "device fails", &[host.machine], "it was set");

        let duration = if is_long {
            ms(35_000)
        } else {
            rng.millis(100, 9_000)
        };
        sleep(duration).await;
        let is_status_correct = world.plan.features.devices() > 2
            || world
                .hosts()
                .iter()
                .all(|host| host.fault_tolerance() == Some(0));

        host.signers.device.lock().fault = None;
        world.start_later(host.machine, Duration::ZERO);
        world.history.record_fault_end(fault);
        ensure(
            is_status_correct || !is_long,
            "a dead device still counts toward fault tolerance after 35 s",
        )
    };
    let bake = async {
        let levels = if is_long { 8 } else { 3 };
        for _ in 0..levels {
            *level = level.saturating_add(1);
            bake_level(world, *level).await?;
        }
        Ok(())
    };
    let (detected, baked) = tokio::join!(inject, bake);
    detected.and(baked)?;

    ensure(
        world
            .leader()
            .is_none_or(|leader| leader.0 <= world.plan.features.devices()),
        "the voting-only node is the leader",
    )
}

/// Requests both votes, as Octez does through a load balancer, and waits for the next level.
async fn bake_level(world: &Arc<World>, level: u32) -> ScriptResult {
    let key = world.plan.first_key().ok_or("the plan has no key")?;
    let at = level_round(level, 0).ok_or("the level is out of range")?;
    let began = Instant::now();
    let timing = RequestTiming {
        one_way: ms(5),
        client_timeout: SERVER_TIMEOUT,
    };
    // Each vote takes three round trips. A failover takes up to twelve, if the voting-only node
    // wins the election and has to hand over.
    let limit = BLOCK_TIME.saturating_add(ms(world.plan.max_rtt_ms).saturating_mul(12));

    for kind in [Kind::Preattestation, Kind::Attestation] {
        let request = SigningRequest {
            client: 0,
            key,
            bytes: consensus(key.curve(), kind, MAINNET, at, 0),
        };
        for machine in world.machines().into_iter().cycle() {
            let answer = send(world, machine, &request, timing).await;
            let elapsed = began.elapsed();
            // A request is retried only after a 502 or a missing response.
            if !matches!(answer.status, NO_RESPONSE | 200 | 502) || elapsed > limit {
                return Err(format!(
                    "level {level} was missed after {elapsed:?}: {answer:?}"
                ));
            }
            if answer.status == 200 {
                break;
            }
        }
    }

    sleep(BLOCK_TIME.saturating_sub(began.elapsed())).await;
    Ok(())
}
