//! Controls a `quorate node` child process, which never outlives its parent.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::future::ready;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use node::config::PARENT_PID_VARIABLE;
use node::exit::ExitError;
use raft_store::data_dir::layout;
use rustix::process::{Pid, Signal, kill_process};

use super::deadline::{STEP_TIMEOUT, wait_for};
use super::file_error;
use super::ports::Ports;
use crate::Result;
use crate::local::AdminClient;

/// How many lines of a node's log an error shows.
const LOG_LINES_SHOWN: usize = 12;

/// The outcome of [`NodeProcess::wait_for_or_exit`].
#[derive(Debug)]
pub enum WaitOutcome<T> {
    /// The check succeeded with this result.
    Found(T),
    /// The node exited first.
    Exited(ExitStatus),
}

/// A node that can be started, killed, paused and started again. Dropping it kills it.
#[derive(Debug)]
pub struct NodeProcess {
    id: u64,
    /// The `quorate` executable. Upgrade tests replace it between starts.
    pub program: PathBuf,
    /// The directory that contains `node.toml` and all of the node's other files.
    pub dir: PathBuf,
    ports: Ports,
    environment: BTreeMap<String, String>,
    child: Option<Child>,
}

impl NodeProcess {
    /// Describes a node without starting it.
    pub fn new(id: u64, program: &Path, dir: PathBuf, ports: Ports) -> Self {
        Self {
            id,
            program: program.to_owned(),
            dir,
            ports,
            environment: BTreeMap::new(),
            child: None,
        }
    }

    /// Sets an environment variable, which takes effect at the next start.
    pub fn env(&mut self, name: &str, value: impl Into<String>) {
        self.environment.insert(name.to_owned(), value.into());
    }

    pub const fn id(&self) -> u64 {
        self.id
    }

    pub const fn ports(&self) -> Ports {
        self.ports
    }

    /// Returns the configuration file.
    pub fn config(&self) -> PathBuf {
        self.dir.join("node.toml")
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Returns the log file, to which every start appends.
    pub fn log(&self) -> PathBuf {
        self.dir.join("node.log")
    }

    pub fn signer_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports.signer)
    }

    /// Returns the URL of the status page, health checks and metrics.
    pub fn ops_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports.ops)
    }

    /// Returns the process ID, if the node is running.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Creates a client for the node's admin socket.
    pub fn admin(&self) -> Result<AdminClient> {
        AdminClient::new(&self.data_dir().join(layout::ADMIN_SOCKET), STEP_TIMEOUT)
    }

    /// Runs a `quorate` command with the configuration of this node, and returns its output.
    pub async fn run(&self, arguments: &[&str]) -> Result<String> {
        let output = tokio::process::Command::new(&self.program)
            .args(arguments)
            .arg("--config")
            .arg(self.config())
            .env(PARENT_PID_VARIABLE, std::process::id().to_string())
            .stdin(Stdio::null())
            // Keep Ctrl-C from reaching the child. The parent handles it and kills the child.
            .process_group(0)
            .kill_on_drop(true)
            .output()
            .await
            .map_err(file_error(&self.program))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        }

        let error = String::from_utf8_lossy(&output.stderr);
        Err(ExitError::failed(format!(
            "`quorate {}` failed on node {} with {}:\n{}",
            arguments.join(" "),
            self.id,
            output.status,
            error.trim()
        )))
    }

    /// Runs `quorate cluster bootstrap` on this node.
    pub async fn bootstrap(&self, members: &[String]) -> Result<()> {
        let mut arguments = vec!["cluster", "bootstrap"];
        arguments.extend(members.iter().map(String::as_str));
        self.run(&arguments).await.map(drop)
    }

    /// Starts the node. The kernel kills it when the calling thread exits.
    pub fn start(&mut self) -> Result<()> {
        let log = self.log();
        let stdout = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&log)
            .map_err(file_error(&log))?;
        let stderr = stdout.try_clone().map_err(file_error(&log))?;

        let child = Command::new(&self.program)
            .args(["node", "--config"])
            .arg(self.config())
            .envs(&self.environment)
            .env(PARENT_PID_VARIABLE, std::process::id().to_string())
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr)
            .process_group(0)
            .spawn()
            .map_err(file_error(&self.program))?;
        self.child = Some(child);
        Ok(())
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        let child = self
            .child
            .as_ref()
            .ok_or_else(|| self.error(&io::ErrorKind::NotFound.into()))?;
        kill_process(Pid::from_child(child), signal).map_err(|error| self.error(&error.into()))
    }

    /// Kills the node and waits until it has exited. Does nothing if it is not running.
    pub fn kill(&mut self) -> Result<()> {
        let Some(mut child) = self.child.take() else {
            return Ok(());
        };
        child
            .kill()
            .and_then(|()| child.wait())
            .map(drop)
            .map_err(|error| self.error(&error))
    }

    /// Reaps the node if it has exited. Only the first call after an exit returns the status.
    pub fn try_wait(&mut self) -> Result<Option<ExitStatus>> {
        let Some(child) = &mut self.child else {
            return Ok(None);
        };

        let status = child.try_wait().map_err(|error| self.error(&error))?;
        if status.is_some() {
            self.child = None;
        }
        Ok(status)
    }

    /// Waits until the node has exited.
    pub async fn wait_for_exit(&mut self, limit: Duration) -> Result<ExitStatus> {
        let goal = format!("node {} to exit", self.id);
        wait_for(&goal, limit, || {
            ready(match self.try_wait() {
                Ok(Some(status)) => Ok(status),
                Ok(None) => Err("it is still running".to_owned()),
                Err(error) => Err(error.to_string()),
            })
        })
        .await
    }

    /// Like [`wait_for`], but stops waiting as soon as the node exits.
    pub async fn wait_for_or_exit<T, F>(
        &mut self,
        goal: &str,
        limit: Duration,
        check: impl Fn() -> F,
    ) -> Result<WaitOutcome<T>>
    where
        F: Future<Output = Result<T, String>>,
    {
        let check = &check;
        wait_for(goal, limit, || {
            let ended = self.try_wait().map_err(|error| error.to_string());
            async move {
                match ended? {
                    Some(status) => Ok(WaitOutcome::Exited(status)),
                    None => check().await.map(WaitOutcome::Found),
                }
            }
        })
        .await
    }

    /// Waits for a step of the node's startup. Fails like [`Self::check_running`] if the node
    /// exits.
    pub(super) async fn wait_for_step<T, F>(
        &mut self,
        goal: &str,
        check: impl Fn() -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T, String>>,
    {
        match self.wait_for_or_exit(goal, STEP_TIMEOUT, check).await? {
            WaitOutcome::Found(found) => Ok(found),
            WaitOutcome::Exited(status) => Err(self.unexpected_exit(status)),
        }
    }

    /// Fails with the exit status and the end of the log if the node has exited.
    pub fn check_running(&mut self) -> Result<()> {
        let Some(status) = self.try_wait()? else {
            return Ok(());
        };
        Err(self.unexpected_exit(status))
    }

    fn unexpected_exit(&self, status: ExitStatus) -> ExitError {
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let tail_start = lines.len().saturating_sub(LOG_LINES_SHOWN);

        ExitError::failed(format!(
            "node {} exited with {status}; last lines of {}:\n{}",
            self.id,
            self.log().display(),
            lines.get(tail_start..).unwrap_or_default().join("\n")
        ))
    }

    fn error(&self, error: &io::Error) -> ExitError {
        ExitError::failed(format!("node {}: {error}", self.id))
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // If this fails, the kernel kills the node when this thread exits.
        drop(self.kill());
    }
}
