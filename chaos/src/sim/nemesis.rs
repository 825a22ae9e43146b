//! Injects random faults, weighted according to the theme.
//!
//! Each fault draws from its own stream of random numbers, so that a long fault does not change the
//! later ones.

use std::sync::Arc;

use tokio::time::{Instant, sleep};

use super::byzantine;
use super::fault_point::FaultPoint;
use super::faults::{
    clocks, crashes, disks, elections, network, partial_failure, restarts, signers,
};
use super::host::Crash;
use super::network::Machine;
use super::operator::{MembershipChanger, Operator};
use super::rng::{RngStream, SimRng};
use super::theme::Theme;
use super::world::World;

/// A fault or an operator command. [`Nemesis::start`] leads to the description of each.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Fault {
    Kill,
    PowerCut,
    PowerCutTwo,
    PowerCutAll,
    KillAll,
    KillThenPowerCut,
    SlowThenPowerCut,
    RestartOnPageCache,
    AtFaultPoint,
    VoterLosesPower,
    LeaderLosesTail,
    Pause,
    Drain,
    Transfer,
    OneWay,
    Isolate,
    IsolateUntilPurged,
    Lossy,
    Slow,
    SlowDisk,
    PartialFailure,
    FailingFsync,
    ReplaceDisk,
    Signers,
    ClockJump,
    OperatorCommand,
}

/// Injects faults for the plan's span.
pub async fn run(world: Arc<World>, operator: Operator) {
    let mut rng = SimRng::new(world.plan.seed, RngStream::Nemesis, 0);
    let weights = weights(world.plan.theme);
    let now = Instant::now();
    let end = now.checked_add(world.plan.fault_duration).unwrap_or(now);

    if world.plan.theme == Theme::Operators {
        tokio::spawn(run_operator(Operator::second(&world)));
    }
    if world.plan.features.membership_changes {
        tokio::spawn(MembershipChanger::new(Operator::second(&world)).run());
    }
    if world.plan.theme == Theme::Traitor {
        tokio::spawn(byzantine::run(Arc::clone(&world)));
    }

    let mut nemesis = Nemesis {
        world: Arc::clone(&world),
        operator,
        disk_replaced: false,
    };
    let mut count = 0_u64;
    loop {
        let (min, max) = world.plan.fault_interval_ms;
        let gap = rng.millis(min, max);
        let next = Instant::now().checked_add(gap);
        if next.is_none_or(|next| next >= end) {
            break;
        }
        sleep(gap).await;

        count = count.saturating_add(1);
        let Some(fault) = rng.choose_weighted(weights).copied() else {
            break;
        };
        let machine = draw_machine(&world, &mut rng);
        let fault_rng = SimRng::new(world.plan.seed, RngStream::Nemesis, count);
        nemesis.start(fault, machine, fault_rng).await;
    }

    sleep(end.saturating_duration_since(Instant::now())).await;
}

/// Sends commands concurrently with the first operator until healing starts.
async fn run_operator(mut operator: Operator) {
    while !operator.is_healing() {
        operator.send_random_command().await;
        operator.sleep_between_commands().await;
    }
}

/// Draws the machine for a fault. Half of the faults hit the leader.
fn draw_machine(world: &World, rng: &mut SimRng) -> Machine {
    let drawn = world.draw_machine(rng);
    if !rng.chance(500) {
        return drawn;
    }
    world
        .leader()
        .filter(|leader| !leader.is_copy())
        .unwrap_or(drawn)
}

struct Nemesis {
    world: Arc<World>,
    operator: Operator,
    /// At most one disk is replaced per run.
    disk_replaced: bool,
}

impl Nemesis {
    /// Starts a fault. Most faults end later on their own.
    async fn start(&mut self, fault: Fault, machine: Machine, mut rng: SimRng) {
        let world = &self.world;
        match fault {
            Fault::Kill => crashes::crash_one(world, machine, Crash::Kill, &mut rng),
            Fault::PowerCut => crashes::crash_one(world, machine, Crash::PowerCut, &mut rng),
            Fault::PowerCutTwo => crashes::crash_all_but_one(world, machine, &mut rng),
            Fault::PowerCutAll => crashes::crash_all(world, Crash::PowerCut, &mut rng),
            Fault::KillAll => crashes::crash_all(world, Crash::Kill, &mut rng),
            Fault::KillThenPowerCut => restarts::kill_then_cut(world, machine, rng),
            Fault::SlowThenPowerCut => restarts::slow_then_cut(world, machine, rng),
            Fault::RestartOnPageCache => restarts::restart_on_page_cache(world, rng).await,
            Fault::AtFaultPoint => {
                let point = *rng
                    .choose(&FaultPoint::ALL)
                    .unwrap_or(&FaultPoint::AfterFsync);
                restarts::at_fault_point(world, machine, point, rng);
            }
            Fault::VoterLosesPower => elections::voter_loses_power(world, rng),
            Fault::LeaderLosesTail => elections::leader_loses_tail(world, rng),
            Fault::Pause => crashes::pause(world, machine, &mut rng),
            Fault::Drain => restarts::drain(world, machine, rng),
            Fault::Transfer => elections::transfer(world),
            Fault::OneWay => network::one_way(world, machine, &mut rng),
            Fault::Isolate => network::isolate(world, machine, &mut rng),
            Fault::IsolateUntilPurged => network::isolate_until_purged(world, machine, &mut rng),
            Fault::Lossy => network::lossy(world, &mut rng),
            Fault::Slow => network::slow(world, machine, &mut rng),
            Fault::SlowDisk => disks::slow(world, machine, &mut rng),
            Fault::PartialFailure => partial_failure::inject(world, machine, &mut rng),
            Fault::FailingFsync => disks::failing_fsync(world, machine, &mut rng),
            Fault::ReplaceDisk => {
                if !self.disk_replaced {
                    self.disk_replaced = true;
                    disks::replace(world, machine, rng).await;
                }
            }
            Fault::Signers => signers::misbehave(world, machine, &mut rng),
            Fault::ClockJump => clocks::jump(world, &mut rng),
            Fault::OperatorCommand => self.operator.send_random_command().await,
        }
    }
}

/// Returns the faults of a theme with their weights.
const fn weights(theme: Theme) -> &'static [(u64, Fault)] {
    match theme {
        Theme::Mixed | Theme::Shares | Theme::Bakers | Theme::Combined => MIXED,
        Theme::Elections => ELECTIONS,
        Theme::Restarts => RESTARTS,
        Theme::Signers | Theme::Devices => SIGNERS,
        Theme::Operators => OPERATORS,
        Theme::Disks => DISKS,
        Theme::Snapshots => SNAPSHOTS,
        Theme::Members | Theme::Traitor => MEMBERS,
        Theme::LookBack => LOOK_BACK,
        Theme::Drills | Theme::Rivals | Theme::Slow => &[],
    }
}

const MIXED: &[(u64, Fault)] = &[
    (2, Fault::RestartOnPageCache),
    (3, Fault::SlowThenPowerCut),
    (10, Fault::Kill),
    (8, Fault::PowerCut),
    (2, Fault::PowerCutTwo),
    (2, Fault::PowerCutAll),
    (2, Fault::KillAll),
    (3, Fault::KillThenPowerCut),
    (10, Fault::AtFaultPoint),
    (3, Fault::VoterLosesPower),
    (3, Fault::LeaderLosesTail),
    (8, Fault::Pause),
    (4, Fault::Drain),
    (4, Fault::Transfer),
    (6, Fault::OneWay),
    (6, Fault::Isolate),
    (4, Fault::Lossy),
    (4, Fault::Slow),
    (5, Fault::SlowDisk),
    (2, Fault::FailingFsync),
    (6, Fault::Signers),
    (3, Fault::ClockJump),
    (12, Fault::OperatorCommand),
    (3, Fault::IsolateUntilPurged),
    (6, Fault::PartialFailure),
];

const ELECTIONS: &[(u64, Fault)] = &[
    (6, Fault::Kill),
    (6, Fault::PowerCut),
    (6, Fault::AtFaultPoint),
    (14, Fault::VoterLosesPower),
    (14, Fault::LeaderLosesTail),
    (8, Fault::Pause),
    (6, Fault::Transfer),
    (8, Fault::OneWay),
    (8, Fault::Isolate),
    (4, Fault::Slow),
    (4, Fault::SlowDisk),
    (6, Fault::PartialFailure),
];

const RESTARTS: &[(u64, Fault)] = &[
    (6, Fault::RestartOnPageCache),
    (6, Fault::SlowThenPowerCut),
    (10, Fault::Kill),
    (12, Fault::PowerCut),
    (8, Fault::PowerCutTwo),
    (8, Fault::PowerCutAll),
    (5, Fault::KillAll),
    (12, Fault::KillThenPowerCut),
    (16, Fault::AtFaultPoint),
    (8, Fault::LeaderLosesTail),
    (6, Fault::SlowDisk),
    (4, Fault::FailingFsync),
    (3, Fault::Drain),
    (3, Fault::Lossy),
];

const SIGNERS: &[(u64, Fault)] = &[
    (20, Fault::Signers),
    (8, Fault::Kill),
    (4, Fault::PowerCut),
    (14, Fault::AtFaultPoint),
    (10, Fault::Pause),
    (8, Fault::Transfer),
    (6, Fault::Isolate),
    (4, Fault::Drain),
    (4, Fault::Lossy),
];

const OPERATORS: &[(u64, Fault)] = &[
    (10, Fault::OperatorCommand),
    (8, Fault::Kill),
    (4, Fault::PowerCut),
    (6, Fault::AtFaultPoint),
    (6, Fault::Pause),
    (14, Fault::Isolate),
    (4, Fault::OneWay),
    (16, Fault::Signers),
    (3, Fault::ClockJump),
    (3, Fault::Lossy),
];

const DISKS: &[(u64, Fault)] = &[
    (20, Fault::ReplaceDisk),
    (6, Fault::Slow),
    (4, Fault::SlowDisk),
];

const MEMBERS: &[(u64, Fault)] = &[
    (10, Fault::Kill),
    (10, Fault::PowerCut),
    (2, Fault::PowerCutTwo),
    (2, Fault::PowerCutAll),
    (10, Fault::AtFaultPoint),
    (4, Fault::LeaderLosesTail),
    (6, Fault::Pause),
    (4, Fault::Transfer),
    (6, Fault::OneWay),
    (10, Fault::Isolate),
    (3, Fault::Lossy),
    (3, Fault::SlowDisk),
    (3, Fault::PartialFailure),
];

const SNAPSHOTS: &[(u64, Fault)] = &[
    (20, Fault::SlowThenPowerCut),
    (14, Fault::IsolateUntilPurged),
    (10, Fault::Kill),
    (10, Fault::PowerCut),
    (3, Fault::PowerCutTwo),
    (3, Fault::PowerCutAll),
    (10, Fault::AtFaultPoint),
    (4, Fault::Transfer),
    (6, Fault::SlowDisk),
    (6, Fault::Isolate),
];

const LOOK_BACK: &[(u64, Fault)] = &[
    (10, Fault::Kill),
    (8, Fault::PowerCut),
    (6, Fault::PowerCutAll),
    (6, Fault::KillAll),
    (6, Fault::AtFaultPoint),
    (3, Fault::LeaderLosesTail),
    (6, Fault::Pause),
    (6, Fault::Drain),
    (10, Fault::Transfer),
    (4, Fault::Isolate),
    (4, Fault::IsolateUntilPurged),
    (3, Fault::OneWay),
    (3, Fault::Lossy),
    (3, Fault::SlowDisk),
    (3, Fault::Signers),
];
