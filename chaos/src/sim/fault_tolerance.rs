//! Checks that the fault tolerance in a node's status is real.
//!
//! **Invariant:** if a node has reported a fault tolerance of one for five seconds, or ten if a
//! disk hangs or a link drops only Raft messages, the cluster keeps signing when any one node is
//! stopped.
//!
//! The bakers send nothing during those seconds, because problems are hardest to detect in an idle
//! cluster.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::faults::partial_failure::PartialFailure;
use super::faults::start_fault;
use super::host::Crash;
use super::network::{Filter, Machine};
use super::probe::{SIGNING_DEADLINE, attest, sign_level};
use super::request::SERVER_TIMEOUT;
use super::rng::{RngStream, SimRng};
use super::world::World;

/// How long the nodes can take to notice a failure that only a log entry reveals.
const STABLE_PERIOD: Duration = Duration::from_secs(10);

/// Status messages reveal a failed link sooner, because they don't have to wait for a log entry.
const LINK_STABLE_PERIOD: Duration = Duration::from_secs(5);

/// The status rightly reports no fault tolerance while leadership is changing hands. Some schedules
/// rotate it more often than the stable period, so for them a gap this short doesn't restart the
/// wait.
const TRANSFER_GAP: Duration = Duration::from_millis(300);

/// The number of concurrent requests, which make Raft send large messages with several entries.
const BURST: u32 = 12;

pub(super) struct ToleranceCheck {
    /// A problem that the status must take into account. It is cleared if every node detects it.
    pub(super) partial_failure: Option<PartialFailure>,
    /// The machine to stop once the status says that this is safe.
    pub(super) victim: Machine,
    pub(super) crash: Crash,
}

impl ToleranceCheck {
    /// How many levels a check uses.
    pub(super) const LEVELS: u32 = BURST + 2;

    /// Draws a random victim and, in half of the runs, a partial failure.
    pub(super) fn draw(world: &World, machines: &[Machine]) -> Self {
        let mut rng = SimRng::new(world.plan.seed, RngStream::Operator, 3);
        let impaired = *rng.choose(machines).unwrap_or(&Machine(1));
        let victim = *rng.choose(machines).unwrap_or(&Machine(1));
        let partial_failure = if rng.chance(500) {
            Some(PartialFailure::draw(world, impaired, &mut rng))
        } else {
            None
        };
        let crash = if rng.chance(500) {
            Crash::Kill
        } else {
            Crash::PowerCut
        };

        Self {
            partial_failure,
            victim,
            crash,
        }
    }

    /// Runs the check, requesting [`Self::LEVELS`] levels starting at `level`.
    pub(super) async fn run(self, world: &Arc<World>, machines: &[Machine], level: u32) {
        let Self {
            partial_failure,
            victim,
            crash,
        } = self;
        let mut active = partial_failure.map(|failure| ActiveFailure {
            fault: failure.start(world),
            failure,
        });

        let is_claimed = wait_for_stable_claim(world, machines, &mut active).await;
        if !is_claimed {
            clear(world, &mut active);
            report_missing_tolerance(world);
            return;
        }

        if let Some(host) = world.host(victim) {
            host.crash(crash);
        }
        let fault = start_fault(
            world,
            "spare node stopped",
            &[victim],
            "the process has ended",
        );

        let mut survivors = machines.to_vec();
        survivors.retain(|machine| *machine != victim);
        let is_signing = sign_burst(world, &survivors, level).await;
        if !is_signing {
            let failure = active.as_ref().map(|active| &active.failure);
            world.add_unexplained(format!(
                "the status reported fault tolerance, but the cluster did not sign in time without \
                 {victim:?} (partial failure: {failure:?})"
            ));
        }

        clear(world, &mut active);
        world.history.record_fault_end(fault);
    }
}

struct ActiveFailure {
    failure: PartialFailure,
    /// The fault's ID in the history.
    fault: u64,
}

impl ActiveFailure {
    /// Returns whether the failure has no effect under this leader. Nobody sends entries to a
    /// leader, so their loss becomes detectable only once that node has stepped down.
    fn is_dormant(&self, leader: Option<Machine>) -> bool {
        let PartialFailure::Links(links, Filter::Raft) = &self.failure else {
            return false;
        };
        links.iter().all(|(_, to)| Some(*to) == leader)
    }
}

/// Returns how long the nodes may take to notice the failure. With none, the shorter period is used.
const fn stable_period(active: Option<&ActiveFailure>) -> Duration {
    match active {
        Some(ActiveFailure {
            failure: PartialFailure::Disk(_) | PartialFailure::Links(_, Filter::Raft),
            ..
        }) => STABLE_PERIOD,
        Some(_) | None => LINK_STABLE_PERIOD,
    }
}

fn clear(world: &World, active: &mut Option<ActiveFailure>) {
    if let Some(ActiveFailure { failure, fault }) = active.take() {
        failure.end(world);
        world.history.record_fault_end(fault);
    }
}

/// Waits until some node has reported fault tolerance for the [`stable_period`], or returns `false`
/// if none ever does. Clears the partial failure once every node has detected it.
async fn wait_for_stable_claim(
    world: &World,
    machines: &[Machine],
    active: &mut Option<ActiveFailure>,
) -> bool {
    let began = Instant::now();
    let rotates = world.plan.features.turn_ms.is_some();
    let gap_max = if rotates {
        TRANSFER_GAP
    } else {
        Duration::ZERO
    };
    let mut claims = BTreeMap::<Machine, Range<Instant>>::new();
    let mut leader = newest_leader(world);

    while claims
        .values()
        .all(|period| period.end.duration_since(period.start) < stable_period(active.as_ref()))
    {
        let now = Instant::now();
        for machine in machines {
            if world.host(*machine).and_then(|host| host.fault_tolerance()) > Some(0) {
                claims.entry(*machine).or_insert(now..now).end = now;
            }
        }
        claims.retain(|_, period| now.duration_since(period.end) <= gap_max);

        if claims.is_empty() && active.is_some() && began.elapsed() > Duration::from_secs(1) {
            world.coverage.count("status: detected a partial failure");
            clear(world, active);
        }
        if began.elapsed()
            > SIGNING_DEADLINE
                .saturating_mul(3)
                .saturating_add(STABLE_PERIOD)
        {
            return false;
        }
        sleep(Duration::from_millis(100)).await;

        // Check after the sleep, so that a rotation just before the victim stops counts too.
        let previous = std::mem::replace(&mut leader, newest_leader(world));
        let has_rotated = rotates && previous != leader;
        if has_rotated
            && active
                .as_ref()
                .is_some_and(|active| active.is_dormant(previous))
        {
            // The failure has only now become detectable, so the nodes get the full period again.
            let now = Instant::now();
            for period in claims.values_mut() {
                *period = now..now;
            }
        }
    }
    true
}

/// Returns the leader with the highest term. A former leader that receives no Raft messages
/// doesn't know that it has been replaced.
fn newest_leader(world: &World) -> Option<Machine> {
    world
        .hosts()
        .iter()
        .filter(|host| host.is_leader())
        .max_by_key(|host| host.cluster().map(|cluster| cluster.view().borrow().term))
        .map(|host| host.machine)
}

/// Requests one level, a burst, and one more level. Returns whether the first and last were signed
/// in time. Requests within the burst can overtake each other, so they may be refused.
async fn sign_burst(world: &Arc<World>, machines: &[Machine], level: u32) -> bool {
    let began = Instant::now();
    let signed_first = sign_level(world, machines, level).await;

    let last = level.saturating_add(ToleranceCheck::LEVELS - 1);
    let burst = machines.iter().cycle().zip(level.saturating_add(1)..last);
    join_all(burst.map(|(machine, level)| attest(world, *machine, level, SERVER_TIMEOUT))).await;

    let signed_last = sign_level(world, machines, last).await;
    signed_first && signed_last && began.elapsed() <= SIGNING_DEADLINE
}

/// Fails the run, unless the status is right because the operator left every node with a key that
/// it can't use.
fn report_missing_tolerance(world: &World) {
    let nodes: Vec<_> = world
        .hosts()
        .iter()
        .filter_map(|host| host.cluster())
        .collect();
    let every_node_lacks_a_key = nodes.iter().all(|node| {
        node.capabilities()
            .can_sign
            .values()
            .any(|can_sign| !can_sign)
    });
    if every_node_lacks_a_key {
        return;
    }

    let views: Vec<_> = nodes
        .iter()
        .map(|node| node.view().borrow().clone())
        .map(|view| (view.own_id, view.leader, view.stuck, view.unreachable))
        .collect();
    world.add_unexplained(format!(
        "no node consistently reported fault tolerance; (node, leader, stuck, unreachable): \
         {views:?}"
    ));
}
