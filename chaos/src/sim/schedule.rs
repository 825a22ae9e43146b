//! One schedule: creates a cluster, runs faults, heals it and checks the history.

use std::sync::Arc;
use std::time::Duration;

use checker::history::{Event, Line};
use checker::{CheckResult, Invariant};
use raft_store::identity::ClusterState;
use tokio::runtime::{Builder, RngSeed};
use tokio::time::Instant;

use super::baker::Baker;
use super::coverage::Counts;
use super::drills;
use super::healing;
use super::history::{json_lines, trace};
use super::keys::pair;
use super::nemesis;
use super::operator::{Operator, history_key};
use super::plan::{Plan, Theme};
use super::recovery;
use super::rivals;
use super::world::World;

/// A schedule.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Schedule {
    /// The seed. The same seed gives the same history, byte for byte.
    pub seed: u64,
    /// How long faults occur, in virtual time.
    pub span: Duration,
    /// The theme; `None` for the one that the seed draws.
    pub theme: Option<Theme>,
}

/// The result of a schedule.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Its theme.
    pub theme: Theme,
    /// The result of the checker.
    pub result: CheckResult,
    /// Events that no fault explains: a node exited, or the cluster did not start.
    pub unexplained: Vec<String>,
    /// The hash of the history.
    pub trace: String,
    /// The history.
    pub lines: Vec<Line>,
    /// Which situations occurred.
    pub counts: Counts,
}

/// The first nodes.
const NODES: [u64; 3] = [1, 2, 3];
/// How long three new nodes may take to elect a leader.
const STARTUP_LIMIT: Duration = Duration::from_secs(20);

impl Outcome {
    /// Returns whether no promise was broken and no event is unexplained.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.result.is_ok() && self.unexplained.is_empty()
    }
}

impl Schedule {
    /// Runs the schedule in this thread. Must not be called inside an async runtime.
    ///
    /// # Panics
    /// Panics if tokio cannot create a runtime.
    pub fn run(&self) -> Outcome {
        let plan = Plan::new(self.seed, self.span, self.theme);
        let theme = plan.theme;
        let (lines, counts, unexplained) = in_virtual_time(self.seed, simulate(plan));
        let mut result = checker::check(&lines);
        // The other promises are about the log of one cluster, which this history does not have.
        result
            .violations
            .retain(|it| theme != Theme::Rivals || it.invariant == Invariant::I1);
        let trace = json_lines(&lines).map_or_else(|error| error.to_string(), |all| trace(&all));
        Outcome {
            theme,
            result,
            unexplained,
            trace,
            lines,
            counts,
        }
    }
}

/// Runs a simulation on a new runtime, whose clock and random numbers depend only on the seed.
#[expect(
    clippy::expect_used,
    reason = "a runtime without I/O and threads needs nothing from the system"
)]
pub(super) fn in_virtual_time<T>(seed: u64, simulation: impl Future<Output = T>) -> T {
    let _random = raft_store::runtime::seed(seed);
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .expect("a runtime");
    runtime.block_on(simulation)
}

async fn simulate(plan: Plan) -> (Vec<Line>, Counts, Vec<String>) {
    let world = World::new(plan);
    if world.plan.theme == Theme::Rivals {
        rivals::run(&world).await;
    } else if world.plan.theme == Theme::Slow {
        if create_cluster(&world).await.is_some() {
            super::slow::run(&world).await;
        }
    } else if let Some(operator) = create_cluster(&world).await {
        let has_traitor = world.plan.theme == Theme::Traitor;
        // A traitor may stop the cluster for good, so the cluster must sign before it comes, and need not heal.
        if has_traitor {
            healing::sign_first_level(&world).await;
        }
        operator.add_entries(world.plan.initial_entries).await;
        tokio::spawn(healing::watch_states(Arc::downgrade(&world)));
        if world.plan.theme == Theme::Devices {
            super::device_drill::run(&world).await;
        }
        if world.plan.theme == Theme::Drills {
            drills::run(&world).await;
        } else {
            start_bakers(&world);
            nemesis::run(Arc::clone(&world), operator).await;
        }
        match has_traitor {
            true => world.start_healing(),
            false => healing::heal(&world).await,
        }
        if world.plan.theme == Theme::Members {
            recovery::run(&world).await;
        }
    }
    world.end();
    let lines = world.history.take();
    (lines, world.coverage.counts(), world.unexplained())
}

/// Creates a cluster of three nodes with a leader and the first keys.
pub(super) async fn create_cluster(world: &Arc<World>) -> Option<Operator> {
    let first = world.plan.keys.iter().filter(|key| !key.enrolled_later);
    world.history.write(Event::Run {
        scenario: world.plan.description(),
        seed: Some(world.plan.seed),
        nodes: NODES.to_vec(),
        keys: first.filter_map(history_key).collect(),
    });
    for node in NODES {
        match world.install(ClusterState::None) {
            Ok(host) => world.set_node(host.machine, node),
            Err(error) => {
                world.add_unexplained(format!("no data directory for node {node}: {error}"));
                return None;
            }
        }
    }
    for host in world.hosts() {
        host.start();
    }
    let operator = Operator::new(world);
    let created = operator.bootstrap(&world.hosts()).await;
    if created.is_err() || !world.wait_for_leader(STARTUP_LIMIT).await {
        world.add_unexplained(format!("no leader after bootstrap: {created:?}"));
        return None;
    }
    match operator.enroll_initial_keys().await {
        Ok(()) => Some(operator),
        Err(reason) => {
            world.add_unexplained(format!("the first keys were not enrolled: {reason}"));
            None
        }
    }
}

fn start_bakers(world: &Arc<World>) {
    let began = Instant::now();
    let mut client = 0_u64;
    for plan in &world.plan.keys {
        let Some(pair) = pair(plan.curve, plan.set) else {
            continue;
        };
        if plan.redundant_bakers > 0 {
            tokio::spawn(super::tenderbake::bake(
                Arc::clone(world),
                plan.clone(),
                pair.public().hash(),
            ));
        }
        for _ in 0..plan.bakers {
            client = client.saturating_add(1);
            let baker = Baker::new(world, client, plan, pair.public().hash());
            tokio::spawn(baker.bake(began));
        }
    }
}
