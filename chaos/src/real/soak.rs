//! The soak test upgrades one cluster and keeps it baking at Mainnet's pace, while injecting one
//! fault at a time. See `docs/dev/fault-injection.md` for its targets.
//!
//! Three nodes run on the scenarios' disks and network, with 40 ms round trips between them, behind
//! the load balancer that `quorate connect` sets up and follows. As after `quorate setup`, they use
//! the default timeouts and log retention, send monitoring pings, and watch their baker on a mock
//! octez-node. They also write audit files for the checker.
//!
//! The cluster starts on a debug build of the previous release and is upgraded one node at a time,
//! after which the baker switches to signature version 4. The faults then follow in shuffled
//! rounds, and the first round is always finished, however long it takes. A fault is charged with
//! every level until the cluster has recovered and baked one more level.
//!
//! The test doesn't warm up with a burst of entries, because a burst leaves free memory in the
//! allocator, where a leak would grow unseen.

mod baker;
mod faults;
mod plan;
mod prometheus;
mod report;
mod resources;
mod verdict;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use cli::dev::deadline::Deadline;
use node::run::audit::monotonic_us;
use raft_store::disk;
use rand::RngExt as _;
use serde_json::json;
use test_kit::octez_node::{Facts, MockOctezNode};
use tezos::{Kind, PublicKeyHash};
use tokio::time::{Instant, sleep, timeout};

use super::config::Settings;
use super::context::ScenarioContext;
use super::error::ScenarioError;
use super::machine::{DiskKind, NODES};
use super::network::{LOAD_BALANCER, NEEDS_WITH_FUSE, Routing};
use super::runner::{ScenarioRunner, find_unexpected_response, violations};
use super::test_keys::{CHAIN, FIRST_LEVEL, TestKey};
use super::world::World;
use super::{Args, remove_old_results};
use crate::baker::{LEVEL_TIME, LevelResult};
use crate::results::{Origin, results_dir};
use crate::screen;
use baker::Baking;
use faults::Injection;
use plan::{Fault, FaultKind, LONG_LIVED, Plan};
use prometheus::Prometheus;
use resources::Sample;
use verdict::{Episode, Observations, count_lost};

const NAME: &str = "soak";
const ROUND_TRIP_MS: u64 = 40;
const OCTEZ_PORT: u16 = 8732;

/// Roughly how long a level's first request is in flight: one round trip to forward it, and one to
/// commit it.
const REQUEST_TIME: Duration = Duration::from_millis(2 * ROUND_TRIP_MS);

/// How long the nodes may keep reporting a problem after its cause is gone.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(3);
const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// How long an alert may outlast the last fault. `QuorateManyElections` looks back 15 minutes.
const ALERT_TIMEOUT: Duration = Duration::from_mins(17);

/// Only meant to catch hangs. Even the shortest run must have time to inject every fault once.
const OVERTIME_MAX: Duration = Duration::from_hours(1);

/// Runs the test, and writes `soak.json` and, unless the test was cut short, `soak.md`.
pub(super) async fn run(
    runner: &ScenarioRunner,
    args: &Args,
    earlier: &Path,
    duration: Duration,
) -> Result<ExitCode, ScenarioError> {
    let mut needs = NEEDS_WITH_FUSE.iter().chain([&prometheus::REQUIREMENT]);
    if let Some(missing) = needs.find_map(|need| need.missing()) {
        return Err(ScenarioError::Missing(missing));
    }
    let plan =
        Plan::new(&args.only).ok_or_else(|| ScenarioError::step("no fault has this name"))?;
    let earlier = earlier
        .canonicalize()
        .map_err(ScenarioError::file(earlier))?;
    if earlier == runner.program {
        return Err(ScenarioError::step(
            "--soak-from names the executable under test; pass an earlier release",
        ));
    }

    let directory = results_dir();
    fs::create_dir_all(&directory).map_err(ScenarioError::file(&directory))?;
    remove_old_results(&directory.join("soak.md"))?;
    remove_old_results(&directory.join("soak.json"))?;

    let origin = Origin::here();
    let began = Instant::now();
    let seed = args.seed.unwrap_or_else(monotonic_us);
    screen::note(&format!("soak test with seed {seed}"));

    let mut context = runner.context(NAME, seed);
    let mut observed = Observations::default();
    let steps = Box::pin(async {
        let soak = Soak {
            baking: start_cluster(&mut context, &earlier).await?,
            prometheus: Prometheus::start(
                context.world()?,
                &context.directory().join("prometheus"),
            )?,
            context: &mut context,
            program: &runner.program,
            observed: &mut observed,
            counted_levels: 0,
        };
        soak.run(plan, Deadline::after(duration)).await
    });
    let limit = duration.saturating_add(OVERTIME_MAX);
    let result = timeout(limit, steps)
        .await
        .unwrap_or(Err(ScenarioError::TimedOut(limit)));
    let elapsed = began.elapsed();

    // Keep the logs even if the run passes, because they explain its figures.
    let lines = context.history()?;
    drop(context);
    if let Some(history) = runner.save_history(NAME, seed, &lines) {
        screen::note(&format!("history: {}", directory.join(history).display()));
    }

    for violation in violations(&lines) {
        observed.violations.push(format!(
            "{} at {} ms: {}",
            violation.invariant, violation.at_ms, violation.text
        ));
    }
    observed.violations.extend(find_unexpected_response(&lines));
    let json = serde_json::to_string_pretty(&observed)
        .map_err(|error| ScenarioError::step(error.to_string()))?;
    write(&directory.join("soak.json"), &json)?;

    let failures = observed.failures();
    if let Err(error) = result {
        screen::note(&failures.join("\n"));
        return Err(error);
    }

    let section = report::render(&observed, &origin, seed, elapsed);
    screen::line(&section);
    write(&directory.join("soak.md"), &section)?;
    Ok(if failures.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn write(file: &Path, text: &str) -> Result<(), ScenarioError> {
    disk::write_atomically(file, &[text.as_bytes()]).map_err(ScenarioError::file(file))
}

/// Starts three nodes of the earlier release, HAProxy, a mock octez-node and the bakers.
async fn start_cluster(
    context: &mut ScenarioContext,
    earlier: &Path,
) -> Result<Baking, ScenarioError> {
    let keys = context.test_keys();
    let [consensus, _companion] = keys.as_slice() else {
        return Err(ScenarioError::step("the baker needs exactly two keys"));
    };
    let delegate = consensus.public_key.hash();
    context.create_machines(DiskKind::Lossy, &setup_settings(delegate))?;
    context.connect(Routing::BakerHost)?;
    for machine in NODES {
        context.install(machine, earlier)?;
    }

    let network = context.network()?;
    network.set_latency_and_loss(&NODES, ROUND_TRIP_MS, 0.0);
    let listener = network.listen(LOAD_BALANCER, OCTEZ_PORT)?;
    let chain = MockOctezNode::start_on(listener, Facts::new(CHAIN, FIRST_LEVEL));
    chain.facts().baker = Some((delegate, delegate));
    for key in &keys {
        let registration = json!({ "active": { "pkh": key.public_key.hash() } });
        chain.stub(&format!("{delegate}/{}_key", key.role), registration);
    }

    // While the keys are being enrolled, an attestation in the chain would look like another signer's.
    chain.facts().has_empty_blocks = true;
    context.record_run_start(&keys);
    context.world_mut()?.form_cluster(LONG_LIVED, &keys).await?;
    raise_first_levels(context.world()?, &keys).await?;
    chain.facts().has_empty_blocks = false;
    context.connect_baker_host().await?;

    Baking::start(context, chain)
}

/// Returns the settings that `quorate setup` writes. The mock octez-node also receives the pings.
fn setup_settings(delegate: PublicKeyHash) -> Settings {
    let mock = format!("http://10.0.0.{LOAD_BALANCER}:{OCTEZ_PORT}");
    Settings {
        lines: vec![
            format!("octez_node = \"{CHAIN}={mock}\""),
            format!("heartbeat_url = \"{mock}/ping/soak\""),
            format!("baker = \"{delegate}\""),
        ],
        ..Settings::default()
    }
}

/// Raises each key's first level, as an observation period would. A replayed `key apply` then
/// declares a lower level than the enrolled one.
async fn raise_first_levels(world: &World, keys: &[TestKey]) -> Result<(), ScenarioError> {
    let chain = format!("{CHAIN}={}", FIRST_LEVEL.saturating_add(1));
    for key in keys {
        let hash = key.public_key.hash().to_string();
        world
            .quorate(
                LONG_LIVED,
                &["key", "edit", &hash, "--chain", &chain, "--yes"],
            )
            .await?;
    }
    Ok(())
}

struct Soak<'a> {
    context: &'a mut ScenarioContext,
    /// The executable to upgrade to.
    program: &'a Path,
    baking: Baking,
    prometheus: Prometheus,
    observed: &'a mut Observations,
    /// How many levels have been added to `observed`, or skipped while all machines were off.
    counted_levels: usize,
}

impl Soak<'_> {
    async fn run(mut self, mut plan: Plan, end: Deadline) -> Result<(), ScenarioError> {
        self.baking.bake_level().await?;
        self.upgrade().await?;
        let earlier_refusals = self.baking.refused_conflicts();
        self.inject_on_cluster(FaultKind::NewerVersion).await?;

        // A joint power cut restarts the long-lived node too, so it comes before the first sample
        // and after the last one.
        self.inject_on_cluster(FaultKind::JointPowerCut).await?;

        while !end.has_expired() || !plan.has_completed_round() {
            let (leader, mut followers) = self.wait_for_next_fault().await?;
            let fault = plan.next(leader, &mut self.context.random);
            followers.retain(|machine| !fault.kind.stops_node() || *machine != LONG_LIVED);
            let machine = if fault.on_leader {
                leader
            } else {
                self.context.pick_node(&followers)?
            };
            let (fault, machine) = self.aim_at_first_node(fault, machine).await?;
            self.inject(fault, machine).await?;

            let sample = Sample::take(self.context.world()?, self.counted_levels)?;
            self.observed.samples.push(sample);
        }
        self.inject_on_cluster(FaultKind::JointPowerCut).await?;

        self.context.record_healed(&NODES);
        self.baking.bake_level().await?;
        self.observed.still_records_signatures = self.has_recorded_attestation().await?;

        self.wait_for_alerts_to_resolve().await?;
        self.observed.fired_alerts = self.prometheus.fired_alerts().await?;
        self.baking.stop().await;
        let refusals = self.baking.refused_conflicts();
        self.observed.refused_conflicts = refusals.saturating_sub(earlier_refusals);
        self.count_quiet_levels();
        self.context.record_states(&NODES).await?;
        Ok(())
    }

    /// Bakes without faults or conflicts, and records any alerts that remain on a timeout.
    async fn wait_for_alerts_to_resolve(&mut self) -> Result<(), ScenarioError> {
        screen::note("waiting for the alerts to resolve, which takes about 15 minutes");
        self.baking.stop_conflicts();

        // These machines lack the package's backup timer.
        let backups = self.context.directory().join("backups");
        disk::create_dir(&backups).map_err(ScenarioError::file(&backups))?;
        let export = ["watermarks", "export", "--out", &backups.to_string_lossy()];
        self.context.world()?.quorate(LONG_LIVED, &export).await?;

        let deadline = Deadline::after(ALERT_TIMEOUT);
        loop {
            self.baking.bake_level().await?;
            let active = self.prometheus.active_alerts().await?;
            if active.is_empty() || deadline.has_expired() {
                self.observed.unresolved_alerts = active;
                return Ok(());
            }
        }
    }

    async fn inject_on_cluster(&mut self, kind: FaultKind) -> Result<(), ScenarioError> {
        let (leader, _) = self.wait_for_next_fault().await?;
        self.inject(Fault::without_role(kind), leader).await
    }

    /// Directs a slow first node at the machine that is receiving the requests. A slow link that
    /// happens to hit that machine is the same fault.
    async fn aim_at_first_node(
        &self,
        fault: Fault,
        machine: u64,
    ) -> Result<(Fault, u64), ScenarioError> {
        if !matches!(fault.kind, FaultKind::SlowLink | FaultKind::SlowFirstNode) {
            return Ok((fault, machine));
        }

        let world = self.context.world()?;
        let deadline = Deadline::after(RECOVERY_TIMEOUT);
        let first = loop {
            let entry_node = self.baking.client.entry_node().await;
            if let Some(first) = NODES
                .into_iter()
                .find(|machine| Some(world.node_id(*machine)) == entry_node)
            {
                break first;
            }
            if deadline.has_expired() {
                return Err(ScenarioError::step("the load balancer reaches no member"));
            }
            sleep(STATUS_INTERVAL).await;
        };

        if fault.kind == FaultKind::SlowLink && machine != first {
            return Ok((fault, machine));
        }
        let fault = Fault {
            kind: FaultKind::SlowFirstNode,
            on_leader: world.leader().await? == first,
        };
        Ok((fault, first))
    }

    /// Upgrades the followers and then the leader, as the manual recommends.
    async fn upgrade(&mut self) -> Result<(), ScenarioError> {
        self.observed.earlier_version = self.version().await?;

        let mut upgraded = BTreeSet::new();
        while upgraded.len() < NODES.len() {
            let (leader, followers) = self.wait_for_next_fault().await?;
            let machine = followers
                .into_iter()
                .find(|id| !upgraded.contains(id))
                .unwrap_or(leader);
            upgraded.insert(machine);
            self.inject(
                Fault {
                    kind: FaultKind::Upgrade,
                    on_leader: machine == leader,
                },
                machine,
            )
            .await?;
        }

        self.observed.version = self.version().await?;
        Ok(())
    }

    /// Returns whether the signature of either key's latest attestation was recorded.
    async fn has_recorded_attestation(&self) -> Result<bool, ScenarioError> {
        let (_, keys) = self.context.world()?.keys(LONG_LIVED).await?;
        Ok(keys
            .into_iter()
            .filter_map(|key| key.enrolled)
            .flat_map(|enrolled| enrolled.watermarks)
            .any(|watermark| {
                watermark.kind == Kind::Attestation && watermark.has_recorded_signature()
            }))
    }

    async fn version(&self) -> Result<String, ScenarioError> {
        Ok(self
            .context
            .world()?
            .status(LONG_LIVED)
            .await?
            .facts
            .version)
    }

    /// Waits for a random moment in the next level, and returns the leader and its followers.
    async fn wait_for_next_fault(&mut self) -> Result<(u64, Vec<u64>), ScenarioError> {
        self.baking.next_level().await?;

        // The cluster is idle for most of a level, so aim half of the faults at a request.
        let random = &mut self.context.random;
        let window = if random.random_bool(0.5) {
            REQUEST_TIME
        } else {
            LEVEL_TIME
        };
        sleep(window.mul_f64(random.random())).await;
        self.context.world()?.leader_and_followers().await
    }

    /// Injects a fault, waits for the cluster to recover, and records the episode.
    async fn inject(&mut self, fault: Fault, machine: u64) -> Result<(), ScenarioError> {
        self.count_quiet_levels();
        let number = self.observed.episodes.len().saturating_add(1);
        screen::note(&format!("fault {number}: {fault}, on machine {machine}"));

        let injection = Injection {
            context: self.context,
            baker: &self.baking.client,
            fault,
            machine,
        };
        let details = injection.run(self.program).await?;
        if fault.kind == FaultKind::JointPowerCut {
            // Only the levels that start once the machines are back can be signed.
            self.counted_levels = self.baking.started_levels();
        }
        let world = self.context.world()?;
        self.baking
            .set_members(NODES.map(|machine| world.node_id(machine)));

        // The first faults are the upgrades, and versions differ until the last of them.
        let is_upgrading = number < NODES.len();
        let cleared = Instant::now();
        let mut problems = self.wait_for_recovery(is_upgrading, cleared).await?;
        let mut recovery = cleared.elapsed();

        // Some problems only show once the baker sends another request.
        self.baking.bake_level().await?;
        if problems.is_empty() && !self.problems(is_upgrading).await?.is_empty() {
            problems = self.wait_for_recovery(is_upgrading, cleared).await?;
            recovery = cleared.elapsed();
        }

        let levels = self.take_levels();
        screen::note(&format!(
            "  {details}; lost {} of {} levels; waited {} s for recovery",
            count_lost(&levels),
            levels.len(),
            recovery.as_secs()
        ));
        for problem in &problems {
            screen::note(&format!("  unresolved: {problem}"));
        }
        self.observed.episodes.push(Episode {
            fault,
            details,
            levels,
            recovery,
            problems,
        });

        // With a node still out, the next fault would be a second one.
        self.context.world_mut()?.wait_until_ready(&NODES).await
    }

    /// Waits until there are no problems, and returns those that remain on a timeout.
    async fn wait_for_recovery(
        &mut self,
        is_upgrading: bool,
        cleared: Instant,
    ) -> Result<Vec<String>, ScenarioError> {
        loop {
            let problems = self.problems(is_upgrading).await?;
            if problems.is_empty() || cleared.elapsed() > RECOVERY_TIMEOUT {
                return Ok(problems);
            }
            sleep(STATUS_INTERVAL).await;
        }
    }

    /// Returns the unexpected problems of the nodes and HAProxy. Fails if a node has exited.
    async fn problems(&mut self, is_upgrading: bool) -> Result<Vec<String>, ScenarioError> {
        let mut problems = BTreeSet::new();
        for machine in NODES {
            let status = self.context.world_mut()?.first_status(machine).await?;
            if status.fault_tolerance != Some(1) {
                problems.insert(format!("machine {machine} reports no fault tolerance"));
            }
            for problem in status.problems() {
                if !verdict::is_expected(problem.code, is_upgrading) {
                    problems.insert(format!("{} (`{}`)", problem.diagnosis, problem.code.name()));
                }
            }
        }

        // This takes a while to return after an outage, and a failed link costs a level without it.
        if !self.has_fast_failover()? {
            problems.insert("fast failover is off".to_owned());
        }
        Ok(problems.into_iter().collect())
    }

    fn has_fast_failover(&self) -> Result<bool, ScenarioError> {
        let file = self.context.baker_host_directory().join("haproxy.cfg");
        let config = fs::read_to_string(&file).map_err(ScenarioError::file(&file))?;
        Ok(config.contains("acl has_nearby_standby nbsrv"))
    }

    fn count_quiet_levels(&mut self) {
        let levels = self.take_levels();
        self.observed.quiet_levels.extend(levels);
    }

    /// Returns the levels that have ended since the last call.
    fn take_levels(&mut self) -> Vec<LevelResult> {
        let levels = self.baking.results().split_off(self.counted_levels);
        self.counted_levels = self.counted_levels.saturating_add(levels.len());
        levels
    }
}
