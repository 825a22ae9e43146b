//! Three machines, and the commands of their operator.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use checker::history::{Event, Line};
use cli::dev::deadline::{Deadline, wait_for};
use cli::dev::ports::Ports;
use cli::local::AdminClient;
use node::admin::KeyReport;
use raft_store::disk;
use status::Status;

use super::audit;
use super::config::{self, Settings};
use super::error::ScenarioError;
use super::journal::Journal;
use super::machine::{DiskKind, Machine};
use super::test_keys::{CHAIN, FIRST_LEVEL, TestKey, TestKeys};

/// The node IDs.
pub(crate) const NODES: [u64; 3] = [1, 2, 3];

/// The time limit for every step. It is long, because it only ends steps that hang.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Returns a client for the health ports.
pub(super) fn http() -> Result<reqwest::Client, ScenarioError> {
    let http = node::http_client::builder().timeout(PATIENCE).build();
    http.map_err(|error| ScenarioError::step(error.to_string()))
}

/// Three machines. Dropping them ends their processes.
#[derive(Debug)]
pub(crate) struct World {
    machines: Vec<Machine>,
    test_keys: Arc<TestKeys>,
    journal: Arc<Journal>,
}

impl World {
    /// Creates three machines with a configuration and an empty disk.
    pub(crate) fn make(
        directory: &Path,
        program: &Path,
        test_keys: Arc<TestKeys>,
        journal: Arc<Journal>,
        disk_kind: DiskKind,
        settings: &Settings,
    ) -> Result<Self, ScenarioError> {
        disk::create_dir(directory).map_err(ScenarioError::file(directory))?;
        test_keys.write_password(&directory.join("password"))?;
        let mut machines = Vec::new();
        let ports = Ports::plan(0, 3)?;
        for (id, ports) in NODES.into_iter().zip(ports) {
            let own = directory.join(format!("node{id}"));
            let machine = Machine::make(id, program, own, ports, disk_kind)?;
            config::write(&machine.process().config(), ports, settings)?;
            machines.push(machine);
        }
        Ok(Self { machines, test_keys, journal })
    }

    /// Returns a machine.
    pub(crate) fn machine(&self, id: u64) -> Result<&Machine, ScenarioError> {
        let machine = self.machines.iter().find(|machine| machine.id() == id);
        machine.ok_or_else(|| ScenarioError::step(format!("there is no node {id}")))
    }

    /// Returns a machine, to start, stop or change it.
    pub(crate) fn machine_mut(&mut self, id: u64) -> Result<&mut Machine, ScenarioError> {
        let machine = self.machines.iter_mut().find(|machine| machine.id() == id);
        machine.ok_or_else(|| ScenarioError::step(format!("there is no node {id}")))
    }

    /// Returns all machines, sorted by ID.
    pub(crate) fn machines(&self) -> &[Machine] {
        &self.machines
    }

    /// Runs a `quorate` command on a node. Returns an error if it fails.
    pub(crate) async fn quorate(&self, id: u64, text: &[&str]) -> Result<String, ScenarioError> {
        Ok(self.machine(id)?.process().run(text).await?)
    }

    /// Runs `quorate init` and writes the key files on every node.
    pub(crate) async fn init(&self) -> Result<(), ScenarioError> {
        for id in NODES {
            self.quorate(id, &["init"]).await?;
            self.write_key_files(id)?;
        }
        Ok(())
    }

    /// Writes the key files of a node.
    pub(crate) fn write_key_files(&self, id: u64) -> Result<(), ScenarioError> {
        let directory = self.machine(id)?.process().data_dir().join("keys");
        self.test_keys.write_keys(id, &directory)
    }

    /// Starts these nodes. Call it on the main thread: they end with that thread.
    pub(crate) fn start(&mut self, ids: &[u64]) -> Result<(), ScenarioError> {
        ids.iter().try_for_each(|id| self.machine_mut(*id)?.start())
    }

    /// Kills these nodes and waits until their processes have ended.
    pub(crate) fn kill(&mut self, ids: &[u64]) -> Result<(), ScenarioError> {
        for id in ids {
            let machine = self.machine_mut(*id)?;
            let ran = machine.process().pid().is_some();
            machine.process_mut().kill()?;
            if ran {
                self.journal.record(Event::Ended { node: *id, code: None });
            }
        }
        Ok(())
    }

    /// Waits until a node exits. Returns its exit code.
    pub(crate) async fn ended(&mut self, id: u64, limit: Duration) -> Result<Option<i32>, ScenarioError> {
        let status = self.machine_mut(id)?.process_mut().wait_ended(limit).await?;
        let code = status.code();
        self.journal.record(Event::Ended { node: id, code });
        Ok(code)
    }

    /// Runs `quorate cluster bootstrap` on every node.
    pub(crate) async fn bootstrap(&mut self) -> Result<(), ScenarioError> {
        let lines = self.lines().await?;
        for id in NODES {
            self.bootstrap_on(id, &lines).await?;
        }
        self.leader().await.map(|_leader| ())
    }

    /// Returns the members, as `quorate init` printed them.
    pub(crate) async fn lines(&mut self) -> Result<Vec<String>, ScenarioError> {
        let mut lines = Vec::new();
        for id in NODES {
            lines.push(self.first_status(id).await?.facts.member);
        }
        Ok(lines)
    }

    /// Runs `quorate cluster bootstrap` on one node.
    pub(crate) async fn bootstrap_on(&self, id: u64, lines: &[String]) -> Result<String, ScenarioError> {
        let mut text = vec!["cluster", "bootstrap"];
        text.extend(lines.iter().map(String::as_str));
        self.quorate(id, &text).await
    }

    /// Runs `quorate key enroll` for each of these keys.
    pub(crate) async fn enroll(&self, id: u64, keys: &[TestKey]) -> Result<(), ScenarioError> {
        for key in keys {
            let public_key = key.public_key.to_string();
            let chain = format!("{CHAIN}={FIRST_LEVEL}");
            let text = [
                "key",
                "enroll",
                &public_key,
                "--role",
                key.role,
                "--signatures",
                key.release_word(),
                "--chain",
                &chain,
                "--yes",
            ];
            self.quorate(id, &text).await?;
        }
        Ok(())
    }

    /// Waits for the first status of a new process.
    pub(crate) async fn first_status(&mut self, id: u64) -> Result<Status, ScenarioError> {
        let deadline = Deadline::after(PATIENCE);
        loop {
            self.machine_mut(id)?.process_mut().check_running()?;
            match self.status(id).await {
                Ok(status) => return Ok(status),
                Err(error) if deadline.passed() => return Err(error),
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    }

    /// Returns the status of a node.
    pub(crate) async fn status(&self, id: u64) -> Result<Status, ScenarioError> {
        let answer = self.admin(id)?.status().await;
        answer.map_err(|error| ScenarioError::step(format!("node {id}: {error}")))
    }

    /// Returns the keys of a node with their watermarks, and the last entry that it has applied.
    pub(crate) async fn keys(&self, id: u64) -> Result<(u64, Vec<KeyReport>), ScenarioError> {
        let answer = self.admin(id)?.keys().await;
        let reports = answer.map_err(|error| ScenarioError::step(format!("node {id}: {error}")))?;
        Ok((reports.applied, reports.keys))
    }

    /// Waits until all running nodes name the same leader, and returns it.
    pub(crate) async fn leader(&self) -> Result<u64, ScenarioError> {
        let agreed = wait_for("a leader that all agree on", PATIENCE, || async {
            let mut named = Vec::new();
            for id in self.running() {
                let status = self.status(id).await.map_err(|error| error.to_string())?;
                named.push(status.leader);
            }
            match named.first() {
                Some(Some(leader)) if named.iter().all(|other| other == &Some(*leader)) => Ok(*leader),
                _ => Err(format!("they name {named:?}")),
            }
        });
        Ok(agreed.await?)
    }

    /// Returns the leader and its running followers.
    pub(crate) async fn roles(&self) -> Result<(u64, Vec<u64>), ScenarioError> {
        let leader = self.leader().await?;
        let followers = self.running().into_iter().filter(|id| *id != leader);
        Ok((leader, followers.collect()))
    }

    /// Returns the nodes whose process is running.
    pub(crate) fn running(&self) -> Vec<u64> {
        let running = |machine: &&Machine| machine.process().pid().is_some();
        self.machines.iter().filter(running).map(Machine::id).collect()
    }

    /// Waits until these nodes are ready to sign.
    pub(crate) async fn ready(&mut self, ids: &[u64]) -> Result<(), ScenarioError> {
        let http = http()?;
        for id in ids {
            let url = format!("{}/readyz", self.machine(*id)?.process().ops_url());
            let deadline = Deadline::after(PATIENCE);
            loop {
                self.machine_mut(*id)?.process_mut().check_running()?;
                let answer = http.get(&url).send().await;
                let instead = match answer {
                    Ok(answer) if answer.status().is_success() => break,
                    Ok(answer) => format!("it answers {}", answer.status()),
                    Err(error) => error.to_string(),
                };
                if deadline.passed() {
                    return Err(ScenarioError::step(format!("node {id} is not ready: {instead}")));
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        Ok(())
    }

    /// Returns whether a node passes a health check.
    pub(crate) async fn passes(&self, id: u64, check: &str) -> Result<bool, ScenarioError> {
        let url = format!("{}/{check}", self.machine(id)?.process().ops_url());
        let answer = http()?.get(url).send().await;
        Ok(answer.is_ok_and(|answer| answer.status().is_success()))
    }

    /// Returns the events of all audit files.
    pub(crate) fn audits(&self) -> Result<Vec<Line>, ScenarioError> {
        let mut lines = Vec::new();
        for machine in &self.machines {
            lines.extend(audit::read(&machine.audit())?);
        }
        Ok(lines)
    }

    fn admin(&self, id: u64) -> Result<AdminClient, ScenarioError> {
        let socket: PathBuf = self.machine(id)?.process().data_dir().join("admin.sock");
        AdminClient::new(&socket, PATIENCE).map_err(|error| ScenarioError::step(error.to_string()))
    }
}
