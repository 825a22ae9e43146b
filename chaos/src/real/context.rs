//! The state that a scenario operates on: a cluster, its bakers and the history.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use checker::history::{Event, Line};
use cli::dev::deadline::wait_for;
use cli::dev::process::NodeProcess;
use node::run::audit::monotonic_us;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::audit;
use super::baker::Baker;
use super::config::Settings;
use super::error::ScenarioError;
use super::journal::Journal;
use super::load::Load;
use super::machine::{DiskKind, NODES};
use super::measure;
use super::network::{Network, Routing};
use super::test_keys::{TestKey, TestKeys};
use super::world::{STEP_TIMEOUT, World, WorldConfig};
use crate::results::Measurement;

/// How long the cluster may take to sign a new level with every key after healing. On separate
/// machines it takes about a second. Here, three nodes and their bakers share two cores.
const HEAL_TIMEOUT: Duration = Duration::from_secs(20);

/// How long the nodes may take to apply the same entries once the bakers have stopped.
const CONVERGENCE_TIMEOUT_US: u64 = 10_000_000;

const LOG_TAIL_LINES: usize = 15;

/// A running scenario. Dropping it kills all its processes.
#[derive(Debug)]
pub(crate) struct ScenarioContext {
    pub(crate) random: ChaCha8Rng,
    pub(crate) journal: Arc<Journal>,
    pub(crate) measured: Vec<Measurement>,
    /// Nodes that a fault has stopped permanently, and that aren't expected to recover.
    pub(crate) lost: BTreeSet<u64>,
    /// The network, if the nodes are not on loopback.
    pub(crate) network: Option<Network>,
    scenario: &'static str,
    seed: u64,
    directory: PathBuf,
    program: PathBuf,
    test_keys: Arc<TestKeys>,
    load: Option<Load>,
    world: Option<World>,
    started_us: u64,
}

impl ScenarioContext {
    pub(crate) fn new(
        scenario: &'static str,
        seed: u64,
        directory: &Path,
        program: &Path,
        test_keys: Arc<TestKeys>,
    ) -> Self {
        Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            journal: Arc::default(),
            measured: Vec::new(),
            lost: BTreeSet::new(),
            network: None,
            scenario,
            seed,
            directory: directory.to_owned(),
            program: program.to_owned(),
            test_keys,
            load: None,
            world: None,
            started_us: monotonic_us(),
        }
    }

    /// Creates a running cluster with all test keys and two bakers.
    pub(crate) async fn start_cluster(&mut self, disk_kind: DiskKind) -> Result<(), ScenarioError> {
        self.start_cluster_with(disk_kind, &Settings::default())
            .await
    }

    /// Like [`Self::start_cluster`], with more settings in every `node.toml`.
    pub(crate) async fn start_cluster_with(
        &mut self,
        disk_kind: DiskKind,
        settings: &Settings,
    ) -> Result<(), ScenarioError> {
        self.create_machines(disk_kind, settings)?;
        self.create_cluster().await
    }

    /// Like [`Self::start_cluster_with`], with lossy disks and a virtual network, so that a power
    /// cut also disconnects the machine.
    pub(crate) async fn start_power_cut_cluster(
        &mut self,
        settings: &Settings,
    ) -> Result<(), ScenarioError> {
        self.create_machines(DiskKind::Lossy, settings)?;
        self.connect(Routing::Direct)?;
        self.create_cluster().await
    }

    /// Gives each new machine a network namespace.
    pub(crate) fn connect(&mut self, routing: Routing) -> Result<(), ScenarioError> {
        let mut network = Network::create()?;
        for id in NODES {
            network.connect(self.world_mut()?, id)?;
        }

        let config = self.directory.join("haproxy.cfg");
        network.start_load_balancer(&self.world()?.machines(), routing, &config)?;
        self.network = Some(network);
        Ok(())
    }

    pub(crate) fn baker_host_directory(&self) -> PathBuf {
        self.directory.join("baker")
    }

    /// Sets up the load balancer for [`Routing::BakerHost`]. The cluster must be running.
    pub(crate) async fn connect_baker_host(&mut self) -> Result<(), ScenarioError> {
        let node = format!("10.0.0.1:{}", self.process(1)?.ports().ops);
        let dir = self.baker_host_directory();
        let Some(network) = &mut self.network else {
            return Err(ScenarioError::step("the nodes are on loopback"));
        };
        network.start_baker_host(&self.program, &dir, &node)?;

        let is_following = || async {
            if dir.join("follow.pid").exists() {
                return Ok(());
            }
            Err(std::fs::read_to_string(dir.join("log")).unwrap_or_default())
        };
        Ok(wait_for("`quorate connect`", STEP_TIMEOUT, is_following).await?)
    }

    /// Changes the executable of a node on the virtual network, from its next start on.
    pub(crate) fn install(&mut self, node: u64, executable: &Path) -> Result<(), ScenarioError> {
        let (Some(network), Some(world)) = (&self.network, &mut self.world) else {
            return Err(ScenarioError::step("the nodes are on loopback"));
        };
        network.install(world, node, executable)
    }

    /// Creates a cluster on new machines: `init`, `cluster bootstrap`, `key enroll`, and bakers.
    pub(crate) async fn create_cluster(&mut self) -> Result<(), ScenarioError> {
        self.world()?.init().await?;
        self.start_and_bootstrap().await
    }

    /// Like [`Self::create_cluster`], after `init`.
    pub(crate) async fn start_and_bootstrap(&mut self) -> Result<(), ScenarioError> {
        let world = self.world_mut()?;
        world.start(&NODES)?;
        world.bootstrap().await?;
        self.enroll_and_bake().await
    }

    /// Enrolls all test keys and starts the bakers.
    pub(crate) async fn enroll_and_bake(&mut self) -> Result<(), ScenarioError> {
        let keys = self.test_keys.keys.clone();
        let world = self.world_mut()?;
        world.enroll(1, &keys).await?;
        world.wait_until_ready(&NODES).await?;

        self.record_run_start(&keys);
        self.start_bakers(&keys)?;
        self.wait_for_signatures(3).await
    }

    /// Replaces any existing machines with three new ones that have empty disks and aren't running.
    pub(crate) fn create_machines(
        &mut self,
        disk_kind: DiskKind,
        settings: &Settings,
    ) -> Result<(), ScenarioError> {
        // The old nodes must exit and release their disks before their files can be removed.
        self.world = None;
        let removed = std::fs::remove_dir_all(&self.directory);
        if let Err(error) = removed
            && error.kind() != std::io::ErrorKind::NotFound
        {
            return Err(ScenarioError::file(&self.directory)(error));
        }

        let world = World::new(WorldConfig {
            directory: &self.directory,
            program: &self.program,
            test_keys: Arc::clone(&self.test_keys),
            journal: Arc::clone(&self.journal),
            disk_kind,
            settings,
        })?;
        self.world = Some(world);
        Ok(())
    }

    /// Writes the first line of the history, with the keys that are enrolled at the start.
    pub(crate) fn record_run_start(&self, keys: &[TestKey]) {
        let event = Event::Run {
            scenario: self.scenario.to_owned(),
            seed: Some(self.seed),
            nodes: NODES.to_vec(),
            keys: keys.iter().map(TestKey::history_key).collect(),
        };
        self.journal.record_at(self.started_us, event);
    }

    /// Adds `keys` to the load, starting the two bakers on first use.
    pub(crate) fn start_bakers(&mut self, keys: &[TestKey]) -> Result<(), ScenarioError> {
        if self.load.is_none() {
            let baker = |client| Baker::new(client, self.world()?, Arc::clone(&self.journal));
            let bakers = [baker(1)?, baker(2)?];
            self.load = Some(Load::new(bakers, self.seed));
        }

        let load = self
            .load
            .as_mut()
            .ok_or_else(|| ScenarioError::step("no baker is running"))?;
        for key in keys {
            load.add_key(key);
        }
        Ok(())
    }

    /// Waits until `count` more levels and rounds are signed with every key.
    pub(crate) async fn wait_for_signatures(&self, count: usize) -> Result<(), ScenarioError> {
        self.load()?.wait_for_each_key(count, STEP_TIMEOUT).await
    }

    pub(crate) fn pick_node(&mut self, nodes: &[u64]) -> Result<u64, ScenarioError> {
        let chosen = self.random.random_range(0..nodes.len().max(1));
        let node = nodes.get(chosen).copied();
        node.ok_or_else(|| ScenarioError::step("there is no node to choose"))
    }

    pub(crate) fn load(&self) -> Result<&Load, ScenarioError> {
        self.load
            .as_ref()
            .ok_or_else(|| ScenarioError::step("no baker is running"))
    }

    pub(crate) fn world(&self) -> Result<&World, ScenarioError> {
        self.world
            .as_ref()
            .ok_or_else(|| ScenarioError::step("there are no machines yet"))
    }

    pub(crate) fn world_mut(&mut self) -> Result<&mut World, ScenarioError> {
        self.world
            .as_mut()
            .ok_or_else(|| ScenarioError::step("there are no machines yet"))
    }

    pub(crate) fn process(&self, node: u64) -> Result<&NodeProcess, ScenarioError> {
        Ok(self.world()?.machine(node)?.process())
    }

    /// Returns the controls of a node's lossy disk.
    pub(crate) fn disk(&self, node: u64) -> Result<lossyfs::Control, ScenarioError> {
        self.world()?.machine(node)?.disk()
    }

    /// Returns the nodes that no fault has stopped permanently.
    pub(crate) fn surviving_nodes(&self) -> Vec<u64> {
        NODES
            .into_iter()
            .filter(|id| !self.lost.contains(id))
            .collect()
    }

    pub(crate) fn network(&self) -> Result<&Network, ScenarioError> {
        let network = self.network.as_ref();
        network.ok_or_else(|| ScenarioError::step("the nodes are on loopback"))
    }

    pub(crate) fn test_keys(&self) -> Vec<TestKey> {
        self.test_keys.keys.clone()
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Measures the disk and the round trip to a node, while the bakers are running.
    pub(crate) async fn measure(&mut self, node: u64) -> Result<(), ScenarioError> {
        let ops_url = self.world()?.machine(node)?.process().ops_url();
        self.measured.push(measure::fdatasync(&self.directory)?);
        self.measured.push(measure::round_trip(&ops_url).await?);
        Ok(())
    }

    /// Records a fault that began at `at_us`, and the proof of its effect. Returns its number.
    pub(crate) fn record_fault(&self, at_us: u64, name: &str, nodes: &[u64], proof: &str) -> u64 {
        let fault = self.journal.next_number();
        self.journal.record_at(
            at_us,
            Event::Fault {
                fault,
                name: name.to_owned(),
                nodes: self.node_ids(nodes),
                proof: proof.to_owned(),
            },
        );
        fault
    }

    pub(crate) fn record_fault_end(&self, fault: u64) {
        self.journal.record(Event::FaultEnded { fault });
    }

    /// Marks the end of all faults. Every surviving node must then become ready and apply the same
    /// entries, and the cluster must sign with every key.
    pub(crate) async fn heal(&mut self) -> Result<(), ScenarioError> {
        let nodes = self.surviving_nodes();
        self.record_healed(&nodes);

        // Stop the bakers even if a wait fails, so that their last requests are in the history.
        let signed = self.load()?.wait_for_each_key(2, HEAL_TIMEOUT).await;
        let ready = self.world_mut()?.wait_until_ready(&nodes).await;
        if let Some(load) = &mut self.load {
            load.stop().await?;
        }
        ready.and(signed)?;

        self.record_states(&nodes).await
    }

    /// Records that all faults have ended, which obliges the cluster to sign a new level.
    pub(crate) fn record_healed(&self, nodes: &[u64]) {
        self.journal.record(Event::Healed {
            bound_us: u64::try_from(HEAL_TIMEOUT.as_micros()).unwrap_or(u64::MAX),
            nodes: self.node_ids(nodes),
        });
    }

    fn node_ids(&self, machines: &[u64]) -> Vec<u64> {
        match &self.world {
            Some(world) => machines.iter().map(|id| world.node_id(*id)).collect(),
            None => machines.to_vec(),
        }
    }

    /// Waits until these nodes have applied the same entries, and records their watermarks.
    pub(crate) async fn record_states(&self, nodes: &[u64]) -> Result<(), ScenarioError> {
        let deadline_us = monotonic_us().saturating_add(CONVERGENCE_TIMEOUT_US);
        loop {
            let mut reports = Vec::new();
            for id in nodes {
                let world = self.world()?;
                reports.push((world.node_id(*id), world.keys(*id).await?));
            }

            let applied: BTreeSet<u64> = reports.iter().map(|(_, (applied, _))| *applied).collect();
            if applied.len() > 1 && monotonic_us() < deadline_us {
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            }

            for (node, (_, keys)) in reports {
                let watermarks = audit::watermarks(&keys);
                self.journal.record(Event::State { node, watermarks });
            }
            return Ok(());
        }
    }

    /// Kills all nodes, and returns the bakers' and nodes' events in chronological order.
    pub(crate) fn history(&mut self) -> Result<Vec<Line>, ScenarioError> {
        self.load = None;
        let mut lines = Vec::new();
        if let Some(world) = &mut self.world {
            world.kill(&NODES)?;
            lines = world.audit_events()?;
        }
        lines.extend(self.journal.lines());

        // The sort is stable, so a node's event precedes a baker's event with the same timestamp.
        lines.sort_by_key(|line| (line.at_us, !matches!(line.event, Event::Run { .. })));
        Ok(lines)
    }

    /// Returns the last lines of each node's log.
    pub(crate) fn last_log_lines(&self) -> String {
        let Some(world) = &self.world else {
            return String::new();
        };

        let mut text = String::new();
        for machine in world.machines() {
            let log = std::fs::read_to_string(machine.process().log()).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let last = lines
                .get(lines.len().saturating_sub(LOG_TAIL_LINES)..)
                .unwrap_or_default();
            text.push_str(&format!(
                "--- node {}:\n{}\n",
                machine.id(),
                last.join("\n")
            ));
        }
        text
    }
}
