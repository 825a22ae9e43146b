//! Isolates each run in its own Linux namespaces, so that the kernel cleans up all of its processes
//! and network devices when the first process exits.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, io};

use raft_store::disk;

use super::actions::Operator;
use super::judge::Outcome;
use super::lab::Lab;
use super::machine::{Machine, Programs};
use super::step::{Steps, Verb};
use super::{baker, balancer, command};
use crate::real::requirement::Requirement;

const NEEDS: [Requirement; 5] = [
    Requirement::Root,
    Requirement::File("/usr/bin/unshare", "util-linux"),
    Requirement::File("/usr/bin/script", "bsdutils"),
    Requirement::File("/usr/sbin/ip", "iproute2"),
    Requirement::File(balancer::PROGRAM, "haproxy"),
];

/// The arguments of `setpriv`. The namespaces are destroyed when the spawning thread exits.
const UNSHARE: &str =
    "--pdeathsig KILL unshare --net --pid --uts --fork --kill-child --mount-proc sh -c";

/// Several times what the longest run takes on a busy machine.
const RUN_TIMEOUT: Duration = Duration::from_mins(20);

const OUTCOME_FILE: &str = "./outcome.json";

fn unshare(script: &str) -> Command {
    let mut command = Command::new("setpriv");
    command
        .args(UNSHARE.split(' '))
        .arg(script)
        .stdin(Stdio::null());
    // Keep the caller's environment, such as proxy settings, away from the nodes.
    command
        .env_clear()
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command
}

/// Returns why this machine can't run the test, if it can't.
pub(super) fn missing_prerequisite() -> Option<String> {
    if let Some(reason) = NEEDS.into_iter().find_map(Requirement::missing) {
        return Some(reason);
    }

    let probe = unshare("ip link add type bridge && ip link add type veth").status();
    if probe.is_ok_and(|status| status.success()) {
        return None;
    }
    Some("no network namespaces with a bridge".to_owned())
}

/// Plays each run in a child process and collects its outcome.
#[derive(Debug)]
pub(super) struct Runner {
    programs: Programs,
    scratch: PathBuf,
    logs: PathBuf,
    keeps_logs: bool,
}

impl Runner {
    pub(super) fn new(
        programs: Programs,
        scratch: &Path,
        results: &Path,
        keeps_logs: bool,
    ) -> Self {
        Self {
            programs,
            scratch: scratch.to_owned(),
            logs: results.join("operator"),
            keeps_logs,
        }
    }

    /// Returns the directory for the logs of a run.
    pub(super) fn logs(&self, name: &str) -> PathBuf {
        self.logs.join(name)
    }

    /// Returns the command that plays these steps.
    pub(super) fn command_line(&self, steps: &Steps) -> String {
        let own = env::current_exe().unwrap_or_default();
        let tested = self.programs.tested.display();
        let earlier = match &self.programs.earlier {
            Some(path) if steps.has(Verb::Earlier) => format!(" --earlier '{}'", path.display()),
            _ => String::new(),
        };

        format!(
            "'{}' operator --program '{tested}'{earlier} --steps '{steps}'",
            own.display()
        )
    }

    pub(super) fn play(&self, name: &str, steps: &Steps) -> io::Result<Outcome> {
        let logs = self.logs(name);
        fs::remove_dir_all(&logs).ok();
        fs::create_dir_all(&logs)?;
        fs::create_dir_all(&self.scratch)?;
        let work = tempfile::tempdir_in(&self.scratch)?;
        symlink(&logs, work.path().join("logs"))?;
        let log = File::create(logs.join("commands.log"))?;

        // The `exit` keeps the shell as PID 1, where it reaps the nodes that `quorate setup`
        // orphans.
        let mut command = unshare(&format!("{} --inside; exit", self.command_line(steps)));
        command.current_dir(&work).env("HOME", work.path());
        let mut child = command.stdout(log.try_clone()?).stderr(log).spawn()?;
        let succeeded = command::wait_or_kill(&mut child, RUN_TIMEOUT)?;
        if !succeeded {
            let log = fs::read_to_string(logs.join("commands.log"))?;
            return Err(io::Error::other(format!(
                "its log ends with {:?}",
                log.lines().next_back().unwrap_or("")
            )));
        }

        let outcome: Outcome = serde_json::from_slice(&fs::read(work.path().join(OUTCOME_FILE))?)?;
        if outcome.broken.is_empty() && !self.keeps_logs {
            fs::remove_dir_all(logs)?;
        }
        Ok(outcome)
    }
}

/// The child process's side of [`Runner::play`].
pub(super) fn inside(steps: &Steps, programs: &Programs) -> io::Result<()> {
    // In a new PID namespace, only the shell comes before this process.
    if std::process::id() != 2 {
        return Err(io::Error::other(
            "--inside is only for the namespaces of a run",
        ));
    }

    // This host name makes the nodes default to the names n1, n2 and so on.
    rustix::system::sethostname(b"localhost")?;
    let lab = Lab::start(steps, programs)?;
    baker::start(&lab);
    lab.log(&steps.to_string());

    let mut operator = Operator::new(&lab)?;
    let played = operator.play(steps).and_then(|()| operator.repair());
    lab.machines.iter().try_for_each(Machine::keep_log)?;
    played?;

    let outcome = lab.judge.lock().outcome.clone();
    lab.log(&outcome.to_string());
    Ok(disk::write_atomically(
        Path::new(OUTCOME_FILE),
        &[&serde_json::to_vec(&outcome)?],
    )?)
}
