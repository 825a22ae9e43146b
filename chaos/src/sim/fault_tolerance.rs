//! Checks that the green of the status is true.
//!
//! **The promise:** if a node has said for five seconds that one node may fail, then any one node can be stopped, and the
//! baker gets signatures. The bakers are silent meanwhile, because an idle cluster shows least.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use node::cluster::Cluster;
use tokio::time::{Instant, sleep};

use super::dice::{Dice, RngStream};
use super::faults::partial_failure::PartialFailure;
use super::faults::start_fault;
use super::healing::{SIGNING_DEADLINE, attest, sign_level};
use super::host::Crash;
use super::network::{Filter, Machine};
use super::request::SERVER_TIMEOUT;
use super::world::World;

/// For how long the status must say that a node may fail.
const STABLE_PERIOD: Duration = Duration::from_secs(5);

/// The status rightly reports no fault tolerance while leadership is changing hands. Some schedules rotate it more
/// often than [`STABLE_PERIOD`], so for them a gap this short doesn't restart the wait.
const TRANSFER_GAP: Duration = Duration::from_millis(300);

/// How many requests come at once, so that a message has several entries.
const BURST: u32 = 12;

/// How many levels one try signs.
pub(super) const LEVELS: u32 = BURST + 2;

/// Tries the promise with any node to stop, in half of the runs beside a half-dead one. Signs [`LEVELS`] from `level` on.
pub(super) async fn try_any(world: &Arc<World>, machines: &[Machine], level: u32) {
    let mut dice = Dice::new(world.plan.seed, RngStream::Operator, 3);
    let mut any = || *dice.one_of(machines).unwrap_or(&Machine(1));
    let (harmed, stopped) = (any(), any());
    let failure = dice
        .chance(500)
        .then(|| PartialFailure::draw(world, harmed, &mut dice));
    let crash = if dice.chance(500) {
        Crash::Kill
    } else {
        Crash::PowerCut
    };
    try_promise(world, machines, failure, (stopped, crash), level).await;
}

/// Harms the cluster until every status has noticed that. As soon as one has been green for long enough, stops a machine.
pub(super) async fn try_promise(
    world: &Arc<World>,
    machines: &[Machine],
    failure: Option<PartialFailure>,
    (stopped, crash): (Machine, Crash),
    level: u32,
) {
    let mut failure = failure.map(|failure| (failure.start(world), failure));
    let end = |failure: Option<(u64, PartialFailure)>| {
        if let Some((fault, failure)) = failure {
            failure.end(world);
            world.history.fault_ended(fault);
        }
    };
    let began = Instant::now();
    let gap_max = if world.plan.features.turn_ms.is_some() {
        TRANSFER_GAP
    } else {
        Duration::ZERO
    };
    let mut green = BTreeMap::<Machine, Range<Instant>>::new();
    let mut leader = world.leader();
    while green
        .values()
        .all(|period| period.end.duration_since(period.start) < STABLE_PERIOD)
    {
        let now = Instant::now();
        let previous = std::mem::replace(&mut leader, world.leader());
        let has_rotated = previous != leader && world.plan.features.turn_ms.is_some();
        if has_rotated
            && failure
                .as_ref()
                .is_some_and(|(_, failure)| is_dormant(failure, previous))
        {
            green.values_mut().for_each(|period| *period = now..now);
        }

        for machine in machines {
            if world.host(*machine).and_then(|host| host.fault_tolerance()) > Some(0) {
                green.entry(*machine).or_insert(now..now).end = now;
            }
        }
        green.retain(|_, period| now.duration_since(period.end) <= gap_max);
        if green.is_empty() && failure.is_some() && began.elapsed() > Duration::from_secs(1) {
            world.coverage.count("status: detected a partial failure");
            end(failure.take());
        }
        if began.elapsed() > SIGNING_DEADLINE.saturating_mul(3) {
            end(failure.take());
            return explain(world);
        }
        sleep(Duration::from_millis(100)).await;
    }
    world.host(stopped).inspect(|host| {
        host.crash(crash);
    });
    let fault = start_fault(
        world,
        "spare node stopped",
        &[stopped],
        "the process has ended",
    );
    let others: Vec<_> = machines
        .iter()
        .copied()
        .filter(|one| *one != stopped)
        .collect();
    let began = Instant::now();
    let mut signs = sign_level(world, &others, level).await;
    let last = level.saturating_add(LEVELS - 1);
    let burst = others.iter().cycle().zip(level.saturating_add(1)..last);
    join_all(burst.map(|(machine, level)| attest(world, *machine, level, SERVER_TIMEOUT))).await;
    signs &= sign_level(world, &others, last).await;
    if !signs || began.elapsed() > SIGNING_DEADLINE {
        let beside = failure.as_ref().map(|(_, failure)| failure);
        world.add_unexplained(format!(
            "the status said that a node may fail, but nothing is signed without {stopped:?}, beside {beside:?}"
        ));
    }
    end(failure);
    world.history.fault_ended(fault);
}

/// Returns whether `harm` has no effect under this leader. Nobody sends entries to a leader, so the status gets its five
/// seconds to notice their loss only once that node has stepped down.
fn is_dormant(failure: &PartialFailure, leader: Option<Machine>) -> bool {
    matches!(failure, PartialFailure::Links(links, Filter::Raft) if links.iter().all(|(_, to)| Some(*to) == leader))
}

/// Reports that no status stays green. That is right only if the operator has left a key that no node can sign with.
fn explain(world: &World) {
    let running = world.hosts().into_iter().filter_map(|host| host.running());
    let nodes: Vec<_> = running.map(|running| running.cluster).collect();
    let lacks_key = |node: &Cluster| node.capabilities().can_sign.values().any(|can| !can);
    if !nodes.iter().all(lacks_key) {
        let views = nodes.iter().map(|node| node.view().borrow().clone());
        let seen: Vec<_> = views
            .map(|view| (view.me, view.leader, view.stuck, view.unreachable))
            .collect();
        world.add_unexplained(format!(
            "no status says for long that a node may fail: {seen:?}"
        ));
    }
}
