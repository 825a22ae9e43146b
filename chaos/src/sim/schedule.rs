//! Drives one run: creates a cluster, injects faults, heals it and checks the history.

use std::sync::Arc;
use std::time::Duration;

use checker::history::Line;
use checker::{CheckResult, Invariant};
use tokio::time::Instant;

use super::baker::Baker;
use super::coverage::Counts;
use super::history::{history_hash, json_lines};
use super::operator::Operator;
use super::plan::Plan;
use super::probe::sign_level;
use super::setup::{create_cluster, in_virtual_time};
use super::theme::Theme;
use super::world::World;
use super::{
    device_drill, drills, healing, look_back, nemesis, node_state, recovery, rivals, slow,
    tenderbake,
};

/// The inputs that determine a run.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Schedule {
    /// The seed. The same seed gives the same history, byte for byte.
    pub seed: u64,
    /// How long faults occur, in virtual time.
    pub fault_duration: Duration,
    /// The theme; `None` for the one that the seed draws.
    pub theme: Option<Theme>,
}

#[derive(Clone, Debug)]
pub struct Outcome {
    pub theme: Theme,
    /// The checker's verdict on the history.
    pub result: CheckResult,
    /// Failures that the simulator detected itself, such as a node that exited without a cause.
    pub unexplained: Vec<String>,
    /// The hash of the history.
    pub history_hash: String,
    /// The history.
    pub lines: Vec<Line>,
    pub counts: Counts,
}

impl Outcome {
    /// Returns whether neither the checker nor the simulator found a problem.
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
        if self.theme == Some(Theme::Slow) {
            return self.run_plan(slow::plan(self.seed));
        }

        let mut plan = Plan::draw(self.seed, self.fault_duration, self.theme);
        plan.draw_signature_mode();
        self.run_plan(plan)
    }

    pub(super) fn run_plan(&self, plan: Plan) -> Outcome {
        let theme = plan.theme;
        let Recording {
            lines,
            counts,
            unexplained,
        } = in_virtual_time(self.seed, simulate(plan));

        let mut result = checker::check(&lines);
        if theme == Theme::Rivals {
            // The other invariants need the log of a single cluster, which this history lacks.
            result
                .violations
                .retain(|violation| violation.invariant == Invariant::I1);
        }

        let history_hash = match json_lines(&lines) {
            Ok(encoded) => history_hash(&encoded),
            Err(error) => error.to_string(),
        };
        Outcome {
            theme,
            result,
            unexplained,
            history_hash,
            lines,
            counts,
        }
    }
}

/// What remains of a run after its runtime has shut down.
struct Recording {
    lines: Vec<Line>,
    counts: Counts,
    unexplained: Vec<String>,
}

async fn simulate(plan: Plan) -> Recording {
    let world = World::new(plan);
    if world.plan.theme == Theme::Rivals {
        rivals::run(&world).await;
    } else if let Some(operator) = create_cluster(&world).await {
        if world.plan.theme == Theme::Slow {
            slow::run(&world).await;
        } else if world.plan.theme == Theme::LookBack {
            look_back::run(&world, operator).await;
        } else {
            inject_faults_and_heal(&world, operator).await;
        }
    }

    world.shutdown();
    Recording {
        lines: world.history.take(),
        counts: world.coverage.counts(),
        unexplained: world.unexplained(),
    }
}

async fn inject_faults_and_heal(world: &Arc<World>, operator: Operator) {
    let theme = world.plan.theme;

    // A Byzantine node can stop the cluster permanently, so the cluster proves that it works before
    // the attack rather than after it.
    if theme == Theme::Traitor {
        let level = world.plan.start_level().saturating_sub(1);
        sign_level(world, &world.machines(), level).await;
    }
    operator.add_entries(world.plan.initial_entries).await;
    tokio::spawn(node_state::record_hashes_periodically(Arc::downgrade(
        world,
    )));

    if theme == Theme::Devices {
        device_drill::run(world).await;
    }
    if theme == Theme::Drills {
        drills::run(world).await;
    } else {
        start_bakers(world);
        nemesis::run(Arc::clone(world), operator).await;
    }

    if theme == Theme::Traitor {
        world.start_healing();
    } else {
        healing::heal(world).await;
    }
    if theme == Theme::Members {
        recovery::run(world).await;
    }
}

fn start_bakers(world: &Arc<World>) {
    let began = Instant::now();
    let mut client = 0_u64;
    for plan in &world.plan.keys {
        let Some(key) = plan.hash() else {
            continue;
        };

        if plan.redundant_bakers > 0 {
            tokio::spawn(tenderbake::bake(Arc::clone(world), plan.clone(), key));
        }
        for _ in 0..plan.bakers {
            client = client.saturating_add(1);
            let baker = Baker::new(world, client, plan, key);
            tokio::spawn(baker.bake(began));
        }
    }
}
