//! Creates, starts, stops and queries the local node, with or without systemd.

use std::fs::{self, File};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{fmt, io};

use node::admin::WatermarkExport;
use node::config::{Config, DEFAULT_CONFIG_PATH, SignerAddress};
use node::exit::{Cause, ExitError};
use node::run::harden;
use raft_store::data_dir::{DataDir, layout};
use raft_store::disk::{self, FileError};
use raft_store::identity::ClusterState;
use rules::member::Member;
use rustix::net::sockopt::socket_peercred;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use status::Status;
use tokio::time::{Instant, sleep};

use super::shell_command::run;
use super::systemd::{Unit, has_systemd};
use super::worker::{Task, exit_from_code, quorate_command};
use super::{AdminClient, exit_log, runtime, user};
use crate::Result;
use crate::ui::{Progress, output};

/// The interval at which to poll the node.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a newly started node gets to connect to its peers.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a new node listens for an existing cluster that expects a member at its address. Such a
/// cluster tries to connect once a second.
const DISCOVERY_WINDOW: Duration = Duration::from_secs(2);

/// From this exit code on, it is systemd that reports a failure to start the program.
const FIRST_SYSTEMD_EXIT_CODE: i32 = 200;

/// The local machine, identified by its node's configuration file, which doesn't have to exist yet.
pub(crate) struct Machine {
    pub(crate) config_file: PathBuf,
}

impl Machine {
    /// Runs `work` after checking for the privileges that it needs, and hardening the process so
    /// that it can hold secrets.
    pub(crate) fn run_hardened(
        file: &Path,
        work: impl AsyncFnOnce(&Self) -> Result<()>,
    ) -> Result<()> {
        let machine = Self {
            config_file: std::path::absolute(file).map_err(FileError::at(file))?,
        };
        if (machine.uses_standard_paths() || machine.is_data_dir_forbidden())
            && !geteuid().is_root()
        {
            return Err(ExitError::needs_root());
        }

        harden()?;
        runtime()?.block_on(work(&machine))
    }

    fn is_data_dir_forbidden(&self) -> bool {
        let Ok(config) = self.config() else {
            return false;
        };
        fs::read_dir(config.data_dir)
            .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    }

    /// Returns whether the node uses the package's standard directories. Otherwise, all of its
    /// files are next to its configuration file.
    pub(crate) fn uses_standard_paths(&self) -> bool {
        self.config_file == Path::new(DEFAULT_CONFIG_PATH)
    }

    /// Returns whether systemd manages the node. A masked service counts, or we would bypass the
    /// mask by starting the node ourselves.
    pub(crate) fn is_service(&self) -> bool {
        self.uses_standard_paths()
            && systemctl("show --value -p LoadState quorate")
                .is_ok_and(|state| matches!(&*state, "loaded" | "masked"))
    }

    /// Returns a warning if starting the node might undo a safety stop, which disabling its service
    /// is. No command may then start the node unattended, or advise doing so without the warning.
    pub(crate) fn warning_before_start(&self) -> Option<String> {
        // The service is also disabled before its first start, when there is nothing to sign with.
        if !self.uses_standard_paths() || !has_systemd() || self.is_unused() {
            return None;
        }

        let observation = match Unit::system("quorate.service").is_switched_off() {
            Ok(false) => return None,
            Ok(true) => "This node's service is disabled".to_owned(),
            Err(gap) => format!("This node may have been disabled on purpose. {gap}"),
        };
        Some(format!(
            "{observation}. If you have recovered its cluster on other machines, starting it can \
             get you slashed for double signing."
        ))
    }

    /// Returns the path of a file in the configuration directory.
    pub(crate) fn path_in_config_dir(&self, name: &str) -> PathBuf {
        self.config_file.with_file_name(name)
    }

    pub(crate) fn config(&self) -> Result<Config> {
        Config::load(&self.config_file)
    }

    /// Returns the addresses of the hardware signers that the node uses.
    pub(crate) fn upstream_signers(&self) -> Vec<SignerAddress> {
        self.config()
            .iter()
            .flat_map(Config::devices)
            .map(|device| device.address.clone())
            .collect()
    }

    /// Returns whether a node has been created here, even if it isn't running.
    pub(crate) fn has_node(&self) -> bool {
        self.config()
            .is_ok_and(|config| DataDir::owner(&config.data_dir).is_some())
    }

    pub(crate) fn admin_client(&self) -> Result<AdminClient> {
        let config = self.config()?;
        AdminClient::new(&config.admin_socket(), config.times.operator_deadline)
    }

    /// Returns the status, once the node has had time to reach the others.
    pub(crate) async fn status(&self) -> Result<Status> {
        let _progress = Progress::start("Waiting for this node to connect to its peers");
        self.wait_for_status(SETTLE_TIMEOUT, |status| !status.settling)
            .await?;

        // Don't report a peer as down just because one status message is late.
        let all_respond = |status: &Status| status.nodes.iter().all(|node| node.is_responsive());
        self.wait_for_status(Duration::from_secs(1), all_respond)
            .await
    }

    /// Polls until the status satisfies `condition`. After `timeout`, returns the status
    /// regardless.
    pub(crate) async fn wait_for_status(
        &self,
        timeout: Duration,
        condition: impl Fn(&Status) -> bool,
    ) -> Result<Status> {
        let node = self.admin_client()?;
        let start = Instant::now();
        let _progress = Progress::start("Waiting for the cluster");

        loop {
            let status = node.status().await?;
            if condition(&status) || start.elapsed() > timeout {
                return Ok(status);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether the node has recorded that it was removed from its cluster.
    pub(crate) fn was_removed(&self) -> bool {
        self.config().is_ok_and(|config| {
            DataDir::cluster_at(&config.data_dir) == Some(ClusterState::Removed)
        })
    }

    /// Returns whether the node is known to have never been in a cluster.
    pub(crate) fn is_unused(&self) -> bool {
        self.config()
            .is_ok_and(|config| DataDir::cluster_at(&config.data_dir) == Some(ClusterState::None))
    }

    /// Gives a cluster that knows this address the time to announce itself to a node that was just
    /// created.
    pub(crate) async fn listen_for_other_clusters(&self) -> Result<()> {
        let _progress = Progress::start("Checking for an existing cluster");
        self.wait_for_status(DISCOVERY_WINDOW, |status| !status.rivals.is_empty())
            .await?;
        Ok(())
    }

    /// Creates and starts a node that waits for these members. If that moves a previous node aside,
    /// returns its new location.
    pub(crate) async fn create(&self, members: &[Member]) -> Result<Option<PathBuf>> {
        self.stop().await?;
        // The task doesn't report where it moves the old node, so predict the name before it runs.
        let old = disk::first_unused_path(&self.config()?.data_dir.join(layout::ARCHIVE_PREFIX));
        Task::CreateNode(members.to_vec()).run::<()>(&self.config_file)?;
        self.enable_and_start().await?;
        Ok(old.exists().then_some(old))
    }

    /// Reads the watermarks from the disk of the node, which must be stopped.
    pub(crate) fn export_disk(&self) -> Result<WatermarkExport> {
        Task::ExportDisk.run(&self.config_file)
    }

    /// Bootstraps a single-node cluster, unless the node already belongs to one. Call this only
    /// after all checks have passed, because the node then starts accepting the baker's requests.
    pub(crate) async fn bootstrap_single(&self) -> Result<()> {
        let status = self.admin_client()?.status().await?;
        if status.me.is_none() {
            self.admin_client()?
                .bootstrap(&[status.member.parse()?])
                .await?;
        }
        Ok(())
    }

    /// Starts the node if it isn't running. If the node exits, returns the error that it logged.
    pub(crate) async fn start(&self) -> Result<()> {
        let node = self.admin_client()?;
        if node.status().await.is_ok() {
            return Ok(());
        }

        let _progress = Progress::start("Starting the node");
        if self.is_service() {
            return match systemctl("start quorate") {
                Ok(_) => Ok(()),
                Err(_) => Err(self.last_exit_error()),
            };
        }

        let mut child = self.spawn_node()?;
        while node.status().await.is_err() {
            let exit_status = child
                .try_wait()
                .map_err(|error| ExitError::io(format!("cannot wait for the node: {error}")))?;
            if let Some(status) = exit_status {
                return Err(ExitError {
                    exit: exit_from_code(status.code()),
                    ..self.last_exit_error()
                });
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Starts the node if it isn't running, and in that case also makes it start at boot.
    pub(crate) async fn enable_and_start(&self) -> Result<()> {
        if !self.is_service() || self.admin_client()?.status().await.is_ok() {
            return self.start().await;
        }

        systemctl("enable quorate")?;
        self.start().await?;
        systemctl("enable --now quorate-backup.timer")?;
        Ok(())
    }

    /// Runs the node in the background, for machines on which systemd doesn't manage it.
    fn spawn_node(&self) -> Result<Child> {
        let log = self.path_in_config_dir("node.log");
        // We may be root, and another user's symlink could redirect the log into any file.
        user::check_links(&log)?;
        if !log.exists() {
            output::paragraph(
                "This node has no systemd service. After a reboot, run `quorate node`.",
            );
        }

        let open_log = || {
            File::options()
                .append(true)
                .create(true)
                .open(&log)
                .map_err(FileError::at(&log))
        };
        quorate_command(&self.config_file, "node")
            // A separate process group keeps Ctrl-C from reaching the node.
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(open_log()?)
            .stderr(open_log()?)
            .spawn()
            .map_err(|error| ExitError::io(format!("cannot start the node: {error}")))
    }

    /// Returns the ID of the process that listens on the admin socket, if any.
    pub(crate) fn pid(&self) -> Result<Option<Pid>> {
        let path = self.config()?.admin_socket();
        // Another user's symlink could otherwise make root signal an unrelated process.
        user::check_links(&path)?;

        let Ok(socket) = UnixStream::connect(path) else {
            return Ok(None);
        };
        Ok(socket_peercred(socket).ok().map(|peer| peer.pid))
    }

    pub(crate) async fn stop(&self) -> Result<()> {
        let _progress = Progress::start("Stopping the node");
        if self.is_service() {
            systemctl("stop quorate")?;
        }

        // Even if there is a service, the operator may have started the node manually.
        if let Some(pid) = self.pid()? {
            kill_process(pid, Signal::TERM).map_err(|error| {
                ExitError::io(format!("cannot stop the node (process {pid}): {error}"))
            })?;
            while !has_exited(pid) {
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    pub(crate) async fn restart(&self) -> Result<()> {
        self.stop().await?;
        self.start().await
    }

    /// Returns the error that a stopped node last logged, or else says where to look.
    pub(crate) fn last_exit_error(&self) -> ExitError {
        if !self.is_service() {
            let file = self.path_in_config_dir("node.log");
            let log = fs::read_to_string(&file).unwrap_or_default();
            return exit_log::final_error(&log).unwrap_or_else(|| no_logged_error(file.display()));
        }

        let options = ["--identifier=quorate", "--output=cat", "--lines=10"];
        let log = run(Command::new("journalctl").args(options)).unwrap_or_default();
        let code = systemctl("show --value -p ExecMainStatus quorate")
            .ok()
            .and_then(|code| code.parse().ok());

        // If the program never ran, its last error is from an earlier start. A known cause, such as
        // damaged data, still applies.
        let never_ran = code.is_some_and(|code| code >= FIRST_SYSTEMD_EXIT_CODE);
        let error = exit_log::final_error(&log)
            .filter(|logged| !never_ran || logged.cause != Cause::Other)
            .unwrap_or_else(|| no_logged_error("`journalctl -u quorate -n 50`"));
        ExitError {
            exit: exit_from_code(code),
            ..error
        }
    }
}

fn no_logged_error(where_to_look: impl fmt::Display) -> ExitError {
    ExitError::failed(format!(
        "it was stopped, or failed without logging an error; see {where_to_look}"
    ))
}

fn has_exited(pid: Pid) -> bool {
    let Ok(status) = fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())) else {
        return true;
    };

    // Nobody may ever reap the process. A zombie has released its files once its other threads are
    // gone.
    status.contains("State:\tZ") && status.contains("Threads:\t1\n")
}

/// Runs `systemctl` with space-separated arguments.
pub(crate) fn systemctl(words: &str) -> Result<String> {
    run(Command::new("systemctl").args(words.split(' ')))
}

/// Returns a property of the node's service, if it is set.
pub(crate) fn service_property(name: &str) -> Option<String> {
    systemctl(&format!("show --value -p {name} quorate"))
        .ok()
        .filter(|value| !value.is_empty())
}
