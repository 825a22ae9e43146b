//! The cluster of a fault scenario: the `quorate dev` cluster, plus lossy disks, the test keys and
//! a record of every node that exits.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use checker::history::{Event, Line};
use cli::dev::cluster::Cluster;
use cli::dev::ports::Ports;
use cli::dev::process::{NodeProcess, WaitOutcome};
use lossyfs::Mount;
use node::admin::KeyReport;
use raft_store::disk;
use status::Status;

use super::audit;
use super::config::{self, Settings};
use super::error::ScenarioError;
use super::journal::Journal;
use super::machine::{self, DiskKind, Machine, NODES};
use super::test_keys::{BAKER_PUBLIC_KEY, CHAIN, FIRST_LEVEL, TestKey, TestKeys};

/// The timeout for each step. It's generous, because it's only meant to catch hangs.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a client for the health ports.
pub(super) fn http() -> Result<reqwest::Client, ScenarioError> {
    let http = node::http_client::builder().timeout(STEP_TIMEOUT).build();
    http.map_err(|error| ScenarioError::step(error.to_string()))
}

/// Three machines. Dropping them kills their processes.
///
/// Methods identify a machine by the ID of its first node, even after that node was replaced.
#[derive(Debug)]
pub(crate) struct World {
    // Fields are dropped in order, so the processes exit before their disks are unmounted.
    cluster: Cluster,
    disks: BTreeMap<u64, Mount>,
    /// The current node ID of each machine whose node was replaced.
    replacements: BTreeMap<u64, u64>,
    test_keys: Arc<TestKeys>,
    journal: Arc<Journal>,
}

pub(crate) struct WorldConfig<'a> {
    pub(crate) directory: &'a Path,
    /// The path of the `quorate` executable.
    pub(crate) program: &'a Path,
    pub(crate) test_keys: Arc<TestKeys>,
    pub(crate) journal: Arc<Journal>,
    pub(crate) disk_kind: DiskKind,
    pub(crate) settings: &'a Settings,
}

impl World {
    /// Creates three machines, each with a configuration and an empty disk.
    pub(crate) fn new(config: WorldConfig<'_>) -> Result<Self, ScenarioError> {
        let WorldConfig {
            directory,
            program,
            test_keys,
            journal,
            disk_kind,
            settings,
        } = config;

        disk::create_dir(directory).map_err(ScenarioError::file(directory))?;
        test_keys.write_password(&directory.join("password"))?;

        let mut nodes = Vec::new();
        let mut disks = BTreeMap::new();
        for (id, ports) in NODES.into_iter().zip(Ports::plan(0, 3)?) {
            let node = NodeProcess::new(id, program, directory.join(format!("node{id}")), ports);
            disk::create_dir(&node.dir).map_err(ScenarioError::file(&node.dir))?;
            if disk_kind == DiskKind::Lossy {
                disks.insert(id, machine::mount(id, &node.data_dir())?);
            }
            config::write(&node, settings)?;
            nodes.push(node);
        }

        Ok(Self {
            cluster: Cluster::from_nodes(nodes),
            disks,
            replacements: BTreeMap::new(),
            test_keys,
            journal,
        })
    }

    pub(crate) fn machine(&self, id: u64) -> Result<Machine<'_>, ScenarioError> {
        Ok(Machine::new(self.cluster.get(id)?, self.disks.get(&id)))
    }

    /// Returns the ID under which a machine's node appears in the cluster and in the history.
    pub(crate) fn node_id(&self, machine: u64) -> u64 {
        self.replacements.get(&machine).copied().unwrap_or(machine)
    }

    /// Returns all machines, sorted by ID.
    pub(crate) fn machines(&self) -> Vec<Machine<'_>> {
        self.cluster
            .nodes()
            .iter()
            .map(|node| Machine::new(node, self.disks.get(&node.id())))
            .collect()
    }

    /// Returns the process of a node, for example to change its environment.
    pub(crate) fn process_mut(&mut self, id: u64) -> Result<&mut NodeProcess, ScenarioError> {
        Ok(self.cluster.node(id)?)
    }

    /// Runs a `quorate` command on a node. Returns an error if it fails.
    pub(crate) async fn quorate(
        &self,
        id: u64,
        arguments: &[&str],
    ) -> Result<String, ScenarioError> {
        Ok(self.cluster.get(id)?.run(arguments).await?)
    }

    /// Runs `quorate init` and writes the key files on every node.
    pub(crate) async fn init(&self) -> Result<(), ScenarioError> {
        for id in NODES {
            self.quorate(id, &["init"]).await?;
            self.write_key_files(id)?;
        }
        Ok(())
    }

    pub(crate) fn write_key_files(&self, id: u64) -> Result<(), ScenarioError> {
        let directory = self.cluster.get(id)?.data_dir().join("keys");
        self.test_keys.write_keys(id, &directory)
    }

    /// Must be called on the main thread, because the nodes are killed when the calling thread
    /// exits.
    pub(crate) fn start(&mut self, ids: &[u64]) -> Result<(), ScenarioError> {
        for &id in ids {
            machine::trim_incomplete_line(&self.machine(id)?.audit())?;
            self.cluster.node(id)?.start()?;
        }
        Ok(())
    }

    /// Kills these nodes and waits until their processes have exited.
    pub(crate) fn kill(&mut self, ids: &[u64]) -> Result<(), ScenarioError> {
        for id in ids {
            let node = self.cluster.node(*id)?;
            let was_running = node.pid().is_some();
            node.kill()?;

            if was_running {
                self.journal.record(Event::Ended {
                    node: self.node_id(*id),
                    code: None,
                });
            }
        }
        Ok(())
    }

    /// Waits until a node exits. Returns its exit code.
    pub(crate) async fn wait_for_exit(
        &mut self,
        id: u64,
        limit: Duration,
    ) -> Result<Option<i32>, ScenarioError> {
        let status = self.cluster.node(id)?.wait_for_exit(limit).await?;
        let code = status.code();
        self.journal.record(Event::Ended {
            node: self.node_id(id),
            code,
        });
        Ok(code)
    }

    /// Waits until a node either reports a status that `accept` approves of, or exits.
    pub(crate) async fn status_or_exit(
        &mut self,
        id: u64,
        accept: fn(&Status) -> bool,
    ) -> Result<WaitOutcome<()>, ScenarioError> {
        let node = self.cluster.node(id)?;
        let admin = node.admin()?;
        let check = || async {
            let status = admin.status().await.map_err(|error| error.to_string())?;
            if accept(&status) {
                return Ok(());
            }
            Err(format!("its leader is {:?}", status.leader))
        };

        let outcome = node
            .wait_for_or_exit(
                &format!("node {id} to come up or exit"),
                STEP_TIMEOUT,
                check,
            )
            .await?;
        if let WaitOutcome::Exited(status) = outcome {
            self.journal.record(Event::Ended {
                node: self.node_id(id),
                code: status.code(),
            });
        }
        Ok(outcome)
    }

    /// Bootstraps one node after another, as an operator would, and waits for a leader.
    pub(crate) async fn bootstrap(&mut self) -> Result<(), ScenarioError> {
        let members = self.members().await?;
        for node in self.cluster.nodes() {
            node.bootstrap(&members).await?;
        }

        self.leader().await?;
        Ok(())
    }

    /// Waits until all nodes answer, and returns the members as `quorate init` printed them.
    pub(crate) async fn members(&mut self) -> Result<Vec<String>, ScenarioError> {
        Ok(self.cluster.members().await?)
    }

    /// Creates a node on a machine whose disk is empty, and has `peer` swap the old node for it.
    pub(crate) async fn replace(&mut self, machine: u64, peer: u64) -> Result<(), ScenarioError> {
        let peer_member = self.status(peer).await?.facts.member;
        let member = self
            .quorate(machine, &["init", "--join", &peer_member])
            .await?;
        self.write_key_files(machine)?;
        self.start(&[machine])?;
        self.first_status(machine).await?;

        let old_id = self.node_id(machine).to_string();
        self.quorate(peer, &["cluster", "replace", &old_id, &member, "--yes"])
            .await?;

        let new_id = self.status(machine).await?.me;
        let new_id = new_id.ok_or_else(|| ScenarioError::step("the new node has not joined"))?;
        self.replacements.insert(machine, new_id.0);
        Ok(())
    }

    /// Turns new machines into a cluster that is ready to sign. Node `id` enrolls the keys.
    pub(crate) async fn form_cluster(
        &mut self,
        id: u64,
        keys: &[TestKey],
    ) -> Result<(), ScenarioError> {
        self.init().await?;
        self.start(&NODES)?;
        self.bootstrap().await?;
        self.enroll(id, keys).await?;
        self.wait_until_ready(&NODES).await
    }

    /// Runs `quorate key enroll` for each of these keys.
    pub(crate) async fn enroll(&self, id: u64, keys: &[TestKey]) -> Result<(), ScenarioError> {
        for key in keys {
            let public_key = key.public_key.to_string();
            let chain = format!("{CHAIN}={FIRST_LEVEL}");
            let mut arguments = vec![
                "key",
                "enroll",
                &public_key,
                "--role",
                key.role,
                "--signatures",
                key.signature_mode_arg(),
                "--chain",
                &chain,
                "--yes",
            ];
            let authorized_key = if key.needs_authentication {
                BAKER_PUBLIC_KEY
            } else {
                "none"
            };
            arguments.extend(["--authorized-key", authorized_key]);
            // The soak test starts with 0.13.0, which refuses a tz3 key without this.
            if key.public_key.curve() == tezos::Curve::P256 {
                arguments.extend(["--kind", "block,preattestation,attestation"]);
            }
            self.quorate(id, &arguments).await?;
        }
        Ok(())
    }

    /// Waits for the first status of a new process.
    pub(crate) async fn first_status(&mut self, id: u64) -> Result<Status, ScenarioError> {
        Ok(self.cluster.wait_for_status(id).await?)
    }

    pub(crate) async fn status(&self, id: u64) -> Result<Status, ScenarioError> {
        let response = self.cluster.status(id).await;
        response.map_err(|error| ScenarioError::step(format!("node {id}: {error}")))
    }

    /// Returns the keys of a node with their watermarks, and the last entry that it has applied.
    pub(crate) async fn keys(&self, id: u64) -> Result<(u64, Vec<KeyReport>), ScenarioError> {
        let response = self.cluster.get(id)?.admin()?.keys().await;
        let reports =
            response.map_err(|error| ScenarioError::step(format!("node {id}: {error}")))?;
        Ok((reports.applied, reports.keys))
    }

    /// Waits until all running nodes name the same leader, and returns it.
    pub(crate) async fn leader(&self) -> Result<u64, ScenarioError> {
        let leader = self.cluster.leader().await?;
        let machine = NODES.into_iter().find(|id| self.node_id(*id) == leader);
        machine.ok_or_else(|| ScenarioError::step(format!("the leader, node {leader}, is unknown")))
    }

    /// Returns the leader and its running followers.
    pub(crate) async fn leader_and_followers(&self) -> Result<(u64, Vec<u64>), ScenarioError> {
        let leader = self.leader().await?;
        let followers = self.running().into_iter().filter(|id| *id != leader);
        Ok((leader, followers.collect()))
    }

    /// Returns the nodes whose process is running.
    pub(crate) fn running(&self) -> Vec<u64> {
        self.cluster.running()
    }

    /// Waits until these nodes are ready to sign.
    pub(crate) async fn wait_until_ready(&mut self, ids: &[u64]) -> Result<(), ScenarioError> {
        Ok(self.cluster.wait_until_nodes_ready(ids).await?)
    }

    /// Returns whether a node passes a health check.
    pub(crate) async fn passes_health_check(
        &self,
        id: u64,
        check: &str,
    ) -> Result<bool, ScenarioError> {
        let url = format!("{}/{check}", self.cluster.get(id)?.ops_url());
        let response = http()?.get(url).send().await;
        Ok(response.is_ok_and(|response| response.status().is_success()))
    }

    /// Returns the events of all audit files.
    pub(crate) fn audit_events(&self) -> Result<Vec<Line>, ScenarioError> {
        let mut lines = Vec::new();
        for machine in self.machines() {
            lines.extend(audit::read(&machine.audit())?);
        }
        Ok(lines)
    }
}
