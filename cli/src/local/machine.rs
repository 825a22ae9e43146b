//! The node of this machine, from outside: starts it, stops it, and runs commands for it.

use std::fs::{self, File};
use std::io;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use node::admin::WatermarkExport;
use node::config::{CONFIG, Config, SignerAddress};
use node::exit::{Exit, ExitError};
use node::run::harden;
use raft_store::data_dir::DataDir;
use raft_store::disk;
use raft_store::identity::ClusterState;
use rules::member::Member;
use rustix::net::sockopt::socket_peercred;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use status::Status;
use tokio::time::{Instant, sleep};

use super::worker::{Task, exit_from_code, quorate_command};
use super::{AdminClient, runtime, user};
use crate::Result;
use crate::ui::output::note;

/// The pause between two looks at the node.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

/// How long a node may take to reach the others.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a new node listens for a cluster that misses a node at its address. Such a cluster calls once a second.
const DISCOVERY_WINDOW: Duration = Duration::from_secs(2);

/// A node that is damaged, was removed or lost its data ends with one of these.
pub(crate) const NEVER_RETURNS: [Exit; 2] = [Exit::Damaged, Exit::Identity];

/// A node that fails ends its log with this and its exit code. Without systemd, nothing else keeps that.
pub(crate) const EXIT_CODE: &str = "exit_code=";

/// A machine, by the configuration file of its node. That need not exist yet.
pub(crate) struct Machine {
    pub(crate) file: PathBuf,
}

impl Machine {
    /// Runs a command that may start a service, and may have a secret in memory.
    pub(crate) fn with(file: &Path, work: impl AsyncFnOnce(&Self) -> Result<()>) -> Result<()> {
        let machine = Self {
            file: std::path::absolute(file).map_err(ExitError::io)?,
        };
        let is_denied = |error: io::Error| error.kind() == io::ErrorKind::PermissionDenied;
        let data_dir = machine.config().map(|config| fs::read_dir(config.data_dir));
        let is_foreign = data_dir.is_ok_and(|read| read.is_err_and(is_denied));
        if (machine.is_installed() || is_foreign) && !geteuid().is_root() {
            return Err(user::needs_root());
        }
        harden()?;
        runtime()?.block_on(work(&machine))
    }

    /// Returns whether the node has the directories of the package. Otherwise, all its files are beside its configuration.
    pub(crate) fn is_installed(&self) -> bool {
        self.file == Path::new(CONFIG)
    }

    pub(crate) fn is_service(&self) -> bool {
        self.is_installed()
            && systemctl("show --value -p LoadState quorate").is_ok_and(|state| state == "loaded")
    }

    pub(crate) fn beside(&self, name: &str) -> PathBuf {
        self.file.with_file_name(name)
    }

    pub(crate) fn config(&self) -> Result<Config> {
        Config::load(&self.file)
    }

    /// Returns the other signers that its node asks.
    pub(crate) fn signers(&self) -> Vec<SignerAddress> {
        self.config()
            .iter()
            .flat_map(Config::devices)
            .map(|device| device.address.clone())
            .collect()
    }

    pub(crate) fn has_node(&self) -> bool {
        self.config()
            .is_ok_and(|config| DataDir::owner(&config.data_dir).is_some())
    }

    pub(crate) fn node(&self) -> Result<AdminClient> {
        let config = self.config()?;
        AdminClient::new(&config.admin_socket(), config.times.operator_deadline)
    }

    /// Returns the status, once the node has had time to reach the others.
    pub(crate) async fn status(&self) -> Result<Status> {
        self.status_when(SETTLE_TIMEOUT, |status| !status.settling)
            .await?;
        // One late hello is no dead node.
        let all_answer = |status: &Status| status.nodes.iter().all(|node| node.answers());
        self.status_when(Duration::from_secs(1), all_answer).await
    }

    /// Returns the first status that is good, or the last one within a time.
    pub(crate) async fn status_when(
        &self,
        within: Duration,
        is_good: impl Fn(&Status) -> bool,
    ) -> Result<Status> {
        let (node, start) = (self.node()?, Instant::now());
        loop {
            let status = node.status().await?;
            if is_good(&status) || start.elapsed() > within {
                return Ok(status);
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns whether the node has recorded that it was removed from its cluster.
    pub(crate) fn was_removed(&self) -> bool {
        self.config().is_ok_and(|config| {
            DataDir::cluster_at(&config.data_dir) == Some(ClusterState::Removed)
        })
    }

    /// Gives a cluster that knows this address the time to announce itself to a node that was just created.
    pub(crate) async fn listen_for_other_clusters(&self) -> Result<()> {
        self.status_when(DISCOVERY_WINDOW, |status| !status.rivals.is_empty())
            .await?;
        Ok(())
    }

    /// Creates and starts a node that waits for these members. An earlier node is put aside, and its directory returned.
    pub(crate) async fn create(&self, members: &[Member]) -> Result<Option<PathBuf>> {
        self.stop().await?;
        let old = disk::free_path(&self.config()?.data_dir.join("old-node-"));
        Task::CreateNode(members.to_vec()).run::<()>(&self.file)?;
        self.start().await?;
        Ok(old.exists().then_some(old))
    }

    /// Reads the watermarks from the disk of the node, which must be stopped.
    pub(crate) fn export_disk(&self) -> Result<WatermarkExport> {
        Task::ExportDisk.run(&self.file)
    }

    /// Makes the node a cluster of one, unless it is in a cluster. It then takes the requests of a baker, so this comes
    /// after the last check.
    pub(crate) async fn found_cluster(&self) -> Result<()> {
        let status = self.node()?.status().await?;
        if status.me.is_none() {
            self.node()?.bootstrap(&[status.member.parse()?]).await?;
        }
        Ok(())
    }

    /// Starts the node, unless it runs. The error is the one that it ended with.
    pub(crate) async fn start(&self) -> Result<()> {
        let node = self.node()?;
        if node.status().await.is_ok() {
            return Ok(());
        }
        if self.is_service() {
            systemctl("enable quorate")?;
            if systemctl("start quorate").is_err() {
                let (why, exit) = self.why_off();
                return Err(ExitError::new(exit, why));
            }
            return systemctl("enable --now quorate-backup.timer").map(drop);
        }
        let path = self.beside("node.log");
        user::check_links(&path)?;
        if !path.exists() {
            note("There is no service for this node. After a reboot, run `quorate node`.");
        }
        let log = || {
            File::options()
                .append(true)
                .create(true)
                .open(&path)
                .map_err(|error| ExitError::io(disk::at(&path, error)))
        };
        let mut command = quorate_command(&self.file, "node");
        // In its own group, Ctrl-C does not reach it.
        command
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(log()?)
            .stderr(log()?);
        let mut child = command.spawn().map_err(ExitError::io)?;
        while node.status().await.is_err() {
            if let Some(ended) = child.try_wait().map_err(ExitError::io)? {
                return Err(ExitError::new(
                    exit_from_code(ended.code()),
                    self.why_off().0,
                ));
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Returns the process of the node, if it runs.
    pub(crate) fn pid(&self) -> Result<Option<Pid>> {
        let path = self.config()?.admin_socket();
        user::check_links(&path)?;
        Ok(UnixStream::connect(path)
            .ok()
            .and_then(|socket| socket_peercred(socket).ok())
            .map(|node| node.pid))
    }

    pub(crate) async fn stop(&self) -> Result<()> {
        if self.is_service() {
            systemctl("stop quorate")?;
        }
        if let Some(pid) = self.pid()? {
            kill_process(pid, Signal::TERM).map_err(ExitError::io)?;
            // It may stay as a zombie. Its files are closed when its other threads have ended.
            let runs =
                |status: String| !status.contains("State:\tZ") || !status.contains("Threads:\t1\n");
            while fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero()))
                .is_ok_and(runs)
            {
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    pub(crate) async fn restart(&self) -> Result<()> {
        self.stop().await?;
        self.start().await
    }

    /// Returns the last words of a node that is off, and its exit code.
    pub(crate) fn why_off(&self) -> (String, Exit) {
        let log = match self.is_service() {
            true => run(Command::new("journalctl").args([
                "--identifier=quorate",
                "--output=cat",
                "--lines=10",
            ]))
            .ok(),
            false => fs::read_to_string(self.beside("node.log")).ok(),
        };
        let (mut lines, mut code) = (Vec::new(), None);
        for line in log
            .iter()
            .flat_map(|log| log.lines().rev())
            .map_while(|line| line.strip_prefix("quorate: "))
        {
            match line.strip_prefix(EXIT_CODE) {
                Some(number) if lines.is_empty() => code = number.parse().ok(),
                // The end of the start before.
                Some(_) => break,
                None => lines.insert(0, line),
            }
        }
        lines.dedup();
        if self.is_service() {
            code = systemctl("show --value -p ExecMainStatus quorate")
                .ok()
                .and_then(|code| code.parse().ok());
        }
        match lines.is_empty() {
            true => (
                "it was stopped, or ended without a message".to_owned(),
                exit_from_code(code),
            ),
            false => (lines.join("\n"), exit_from_code(code)),
        }
    }
}

pub(crate) fn systemctl(words: &str) -> Result<String> {
    run(Command::new("systemctl").args(words.split(' ')))
}

/// Runs another program, and returns its output or its error.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output().map_err(|error| {
        ExitError::io(format!(
            "cannot run {}: {error}",
            command.get_program().display()
        ))
    })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(ExitError::new(
        exit_from_code(output.status.code()),
        error.trim(),
    ))
}
