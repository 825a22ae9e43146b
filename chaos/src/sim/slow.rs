//! Checks that a slow component costs at most one level more than a dead one.
//!
//! Each seed adds 10 ms to 10 s to a node's uplink, a link between two nodes, a disk or a keystore,
//! for about a minute regardless of `--seconds`. A schedule fails if:
//!
//! - It loses at least two levels more than a replay with the component dead. `--coverage` counts
//!   all lost levels, and the schedules that pass only because the replay loses levels too.
//! - Apart from rotations, more than four terms begin during the fault, or more than one begins and
//!   the last of them falls in its final 30 s.
//! - Fault tolerance doesn't return to one within 90 s after the fault, without `key reload`.
//!
//! The first seeds are the fixed cases in `case`, which may lose at most one level, whatever a dead
//! component would cost. Of the others, one in five has an intermittent fault instead. Such a
//! schedule must be safe and must recover, but its lost levels are only counted.
//!
//! A difference of a few lost levels between two runs of 1,000 seeds is noise. Any change to the
//! product's timing draws the network and disk jitter anew, and a seed near the deadline can then
//! go either way.
//!
//! **Invariant:** with one component slow, the baker loses at most one level more than with that
//! component dead, and leadership settles.

mod baker;
mod balancer;
mod case;
mod fault;
mod terms;

use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::baker::Baker;
use self::balancer::Balancer;
pub(super) use self::case::plan;
use self::case::{Case, FAULT_DURATION, Script};
use self::fault::{Effect, Fault, Role, Roles};
use super::faults::start_fault;
use super::healing;
use super::host::Crash;
use super::key_plan::KeyPlan;
use super::operator::{MembershipChanger, Operator};
use super::recorder::key_text;
use super::rng::{RngStream, SimRng};
use super::setup::{create_cluster, in_virtual_time};
use super::world::World;
use crate::baker::{LEVEL_TIME, Step};

/// The final part of a fault, in which leadership may change only by rotation.
const SETTLED_PERIOD: Duration = Duration::from_secs(30);
/// How soon after a fault the cluster must tolerate another failure.
const RECOVERY_LIMIT: Duration = Duration::from_secs(90);
/// The levels that a fixed case may lose, and that a drawn fault may lose beyond its replay.
const LOST_LEVELS_MAX: usize = 1;
/// Allows for a split vote, a voting-only node that wins and hands over, and a move toward the
/// baker.
const TERMS_MAX: usize = 4;
const LEADER_KILLS: u32 = 20;

/// Runs the script of the seed, and reports everything that went wrong in one line.
pub(super) async fn run(world: &Arc<World>) {
    let mut trial = match Trial::prepare(world).await {
        Ok(trial) => trial,
        Err(problem) => {
            return world.add_unexplained(format!("{problem} | {:?}", world.plan.features));
        }
    };
    if let Err(problem) = trial.play(Case::of_seed(world.plan.seed).script).await {
        trial.problems.push(problem.to_owned());
    }
    if !trial.problems.is_empty() {
        world.add_unexplained(trial.report());
    }
    for _ in 0..trial.baker.lost_levels() {
        world.coverage.count("slow: lost level");
    }

    world.start_healing();
    healing::must_sign(
        world,
        &world.machines(),
        trial.baker.level.saturating_add(1),
    )
    .await;
}

/// Replays a seed with the component dead instead of slow, and returns the number of lost levels.
fn levels_lost_if_dead(seed: u64, fault: Fault) -> Option<usize> {
    let replay = async move {
        let world = World::new(plan(seed));
        create_cluster(&world).await?;
        let mut trial = Trial::prepare(&world).await.ok()?;
        let dead = Fault {
            effect: Effect::Dead,
            ..fault
        };
        trial.sustain(&[dead]).await.ok()?;
        world.shutdown();
        Some(trial.baker.lost_levels())
    };

    // A simulation owns its thread's clock and random numbers. The caller's virtual time stands
    // still meanwhile.
    std::thread::spawn(move || in_virtual_time(seed, replay))
        .join()
        .ok()?
}

struct Trial {
    world: Arc<World>,
    rng: SimRng,
    baker: Baker,
    /// What was done to the cluster, for the report.
    steps: Vec<String>,
    problems: Vec<String>,
}

impl Trial {
    /// Sets up the cluster and bakes until it is in a steady state.
    async fn prepare(world: &Arc<World>) -> Result<Self, &'static str> {
        let features = world.plan.features;
        let mut rng = SimRng::new(world.plan.seed, RngStream::Nemesis, 0);
        if features.membership_changes {
            let old = world.draw_machine(&mut rng);
            MembershipChanger::new(Operator::new(world))
                .replace_healthy_node(old)
                .await
                .ok_or("the node replacement failed")?;
        }
        sleep(LEVEL_TIME).await;

        let mut servers = world.machines();
        // A follower that has been receiving all requests would attract leadership and hide the
        // congestion.
        if !case::LEADER_IS_FIRST.contains(&world.plan.seed) {
            // As with `quorate connect`, the nearest node comes first, give or take a little.
            servers.sort_by_cached_key(|server| {
                let distance = world.network.distance(*server);
                (distance.as_millis() / 20, rng.between(0, u64::MAX))
            });
        }
        let mut baker =
            Baker::new(world, Balancer::start(world, &servers)).ok_or("the plan has no key")?;
        if features.redundant_bakers {
            for key in world.plan.keys.iter().filter_map(KeyPlan::hash) {
                world.history.write(Event::Bakers { key: key_text(key) });
            }
        }

        // A distant leader takes a few levels to move to the node that receives the requests.
        let warm_up_levels = if world.plan.max_rtt_ms > 0 { 4 } else { 1 };
        baker
            .bake_for(LEVEL_TIME.saturating_mul(warm_up_levels))
            .await;

        let order = join(servers.iter().map(|server| format!("n{}", server.0)));
        let steps = vec![format!("HAProxy order {order}")];
        Ok(Self {
            world: Arc::clone(world),
            rng,
            baker,
            steps,
            problems: Vec::new(),
        })
    }

    async fn play(&mut self, script: Script) -> Result<(), &'static str> {
        if self.baker.lost_levels() > 0 && !matches!(script, Script::AlternateKeys) {
            return Err("a level was lost before any fault");
        }

        match &script {
            Script::AlternateKeys => return self.alternate_keys().await,
            Script::KillLeaders { limit, .. } => return self.kill_leaders(*limit).await,
            Script::Measured(fault) => return self.measure(*fault).await,
            Script::Drawn(fault) => {
                self.sustain(&[*fault]).await?;
            }
            Script::Fixed(faults) => {
                self.sustain(faults).await?;
            }
            Script::StandbyRotates(fault) => {
                let roles = self.sustain(&[*fault]).await?;
                self.check_standby_signed(&roles);
            }
        }
        self.recover().await;
        self.check_lost_levels(&script)
    }

    /// Bakes through the faults, and checks that leadership has settled by their end.
    async fn sustain(&mut self, faults: &[Fault]) -> Result<Roles, &'static str> {
        let (roles, began) = self.bake_through(faults).await?;
        self.check_settled(began, SETTLED_PERIOD);
        Ok(roles)
    }

    /// Counts what an intermittent fault costs, for `--coverage`.
    async fn measure(&mut self, fault: Fault) -> Result<(), &'static str> {
        let (_, began) = self.bake_through(&[fault]).await?;
        let lost = match self.baker.lost_levels() {
            0 => "no level",
            1 => "1 level",
            2..=3 => "2 or 3 levels",
            _ => "more levels",
        };

        let component = fault.component.name();
        let coverage = &self.world.coverage;
        coverage.count(&format!("intermittent {component}: lost {lost}"));
        if terms::unscheduled(&self.world, began) > TERMS_MAX {
            coverage.count(&format!("intermittent {component}: over {TERMS_MAX} terms"));
        }

        self.recover().await;
        Ok(())
    }

    /// Bakes while the faults last, and ends them. Also returns when they began.
    async fn bake_through(&mut self, faults: &[Fault]) -> Result<(Roles, Duration), &'static str> {
        let world = &self.world;
        // Requests are in flight only early in a level, so favor that part.
        let latest_ms = if self.rng.chance(300) { 500 } else { 5_999 };
        let onset = self.rng.millis(0, latest_ms);
        let began = world.history.elapsed().saturating_add(onset);
        let duration = faults
            .iter()
            .map(|fault| fault.after)
            .fold(FAULT_DURATION, Duration::saturating_add);

        let mut intermittent = JoinSet::new();
        let inject = async {
            sleep(onset).await;
            // A rotation may be in progress.
            world.wait_for_leader(LEVEL_TIME).await;
            let roles = Roles::assign(world)?;
            self.steps.push(roles.to_string());

            let mut numbers = Vec::new();
            for fault in faults {
                sleep(fault.after).await;
                self.steps
                    .push(format!("{fault} at {:.2?}", world.history.elapsed()));
                numbers.push(start_fault(
                    world,
                    "sustained",
                    &[roles.host(fault.node).machine],
                    &fault.to_string(),
                ));
                fault.start(world, &roles, &mut intermittent).await;
            }
            Some((roles, numbers))
        };
        let (injected, ()) = tokio::join!(inject, self.baker.bake_for(duration));
        let (roles, numbers) = injected.ok_or("there was no leader before the fault")?;

        intermittent.shutdown().await;
        for (fault, number) in faults.iter().zip(numbers) {
            fault.end(world, &roles);
            world.history.record_fault_end(number);
        }
        self.steps
            .push(format!("ended at {:.2?}", world.history.elapsed()));
        Ok((roles, began))
    }

    /// Bakes until every node reports a fault tolerance of one, without any help from the operator.
    async fn recover(&mut self) {
        let began = Instant::now();
        while began.elapsed() < RECOVERY_LIMIT {
            self.baker.bake_for(LEVEL_TIME).await;
            if self.world.tolerates_a_failure(&self.world.machines()) {
                return;
            }
        }
        self.problems.push(format!(
            "fault tolerance is still 0 after {RECOVERY_LIMIT:?} without the fault"
        ));
    }

    async fn alternate_keys(&mut self) -> Result<(), &'static str> {
        for set in [1, 0, 1, 0] {
            let began = self.world.history.elapsed();
            let lost_before = self.baker.lost_levels();
            self.steps.push(format!("key {set} from {began:.1?}"));
            self.baker.key = self
                .world
                .plan
                .keys
                .get(set)
                .and_then(KeyPlan::hash)
                .ok_or("a key is missing")?;
            self.baker.bake_for(LEVEL_TIME.saturating_mul(5)).await;

            let lost = self.baker.lost_levels().saturating_sub(lost_before);
            if lost > LOST_LEVELS_MAX {
                self.problems
                    .push(format!("{lost} levels lost with key {set}"));
            }
            self.check_settled(began, LEVEL_TIME.saturating_mul(3));
        }
        Ok(())
    }

    async fn kill_leaders(&mut self, limit: Duration) -> Result<(), &'static str> {
        let world = Arc::clone(&self.world);
        self.steps.push(format!(
            "{LEADER_KILLS} leaders killed, with fsyncs of {:?} us",
            world.plan.fsync_us
        ));

        for _ in 0..LEADER_KILLS {
            let leader = world
                .leader()
                .and_then(|leader| world.host(leader))
                .ok_or("there is no leader to kill")?;
            let began = world.history.elapsed();
            leader.crash(Crash::Kill);
            let fault = start_fault(
                &world,
                "leader killed",
                &[leader.machine],
                "the process has ended",
            );
            let signed_in = self.baker.sign_next_level(&[Step::Attestation]).await;
            sleep(Duration::from_secs(1)).await;

            let terms = terms::unscheduled(&world, began);
            if terms != 1 || signed_in.is_none_or(|time| time > limit) {
                self.problems.push(format!(
                    "the failover at {began:.2?} took {terms} terms and {signed_in:?}"
                ));
            }

            leader.start();
            world.history.record_fault_end(fault);
            // A node that has just started neither votes nor signs for a few seconds.
            sleep(self.rng.millis(4_500, 5_500)).await;
        }
        Ok(())
    }

    fn check_lost_levels(&mut self, script: &Script) -> Result<(), &'static str> {
        let lost = self.baker.lost_levels();
        if lost <= LOST_LEVELS_MAX {
            return Ok(());
        }
        let Script::Drawn(fault) = script else {
            self.problems.push(format!("{lost} levels lost"));
            return Ok(());
        };

        let lost_if_dead = levels_lost_if_dead(self.world.plan.seed, *fault)
            .ok_or("levels were lost, and the replay with a dead component failed")?;
        if lost.saturating_sub(lost_if_dead) <= LOST_LEVELS_MAX {
            self.world
                .coverage
                .count("slow: a dead component also loses levels");
        } else {
            self.problems.push(format!(
                "{lost} levels lost, but {lost_if_dead} with the component dead"
            ));
        }
        Ok(())
    }

    fn check_settled(&mut self, since: Duration, settled_period: Duration) {
        let total = terms::unscheduled(&self.world, since);
        if total > TERMS_MAX || !terms::has_settled(&self.world, since, settled_period) {
            self.problems.push(format!(
                "leadership did not settle for {settled_period:?} ({total} terms)"
            ));
        }
    }

    fn check_standby_signed(&mut self, roles: &Roles) {
        let standby = roles.host(Role::Standby).node();
        let since = self.world.history.elapsed().saturating_sub(SETTLED_PERIOD);
        let has_signed = self
            .world
            .history
            .lines()
            .iter()
            .filter(|line| Duration::from_micros(line.at_us) >= since)
            .any(|line| matches!(line.event, Event::Signed { node, .. } if Some(node) == standby));

        if !has_signed {
            self.problems.push(format!(
                "the standby signed nothing in the last {SETTLED_PERIOD:?}"
            ));
        }
    }

    /// Lists the problems, the faults, the features, each level (`start=duration`, or HAProxy's
    /// attempts if it was lost) and each term (`number@start=leader`).
    fn report(&self) -> String {
        let plan = &self.world.plan;
        let mut setup = format!("{:?}, up to {} ms apart", plan.features, plan.max_rtt_ms);
        if plan.features.devices() > 0 {
            setup = format!("{setup}, devices take {:?}", plan.device_latency);
        }
        format!(
            "{} | {} | {setup} | levels: {} | terms: {}",
            self.problems.join("; "),
            self.steps.join(", "),
            join(&self.baker.results),
            join(terms::all(&self.world)),
        )
    }
}

fn join(items: impl IntoIterator<Item = impl ToString>) -> String {
    items
        .into_iter()
        .map(|item| item.to_string())
        .collect::<Vec<_>>()
        .join(" ")
}
