//! Plays one run in separate namespaces. All its processes and devices end with the first process there.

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
use super::{balancer, command};
use crate::real::scenario::Need;

const NEEDS: [Need; 5] = [
    Need::Root,
    Need::File("/usr/bin/unshare", "util-linux"),
    Need::File("/usr/bin/script", "bsdutils"),
    Need::File("/usr/sbin/ip", "iproute2"),
    Need::File(balancer::PROGRAM, "haproxy"),
];

/// Creates the namespaces. They end with the thread that has started this command.
const UNSHARE: &str =
    "--pdeathsig KILL unshare --net --pid --uts --fork --kill-child --mount-proc sh -c";

/// Several times what the longest run takes on a busy machine.
const RUN_TIMEOUT: Duration = Duration::from_secs(1_200);

const OUTCOME_FILE: &str = "./outcome.json";

fn unshare(script: &str) -> Command {
    let mut command = Command::new("setpriv");
    command
        .args(UNSHARE.split(' '))
        .arg(script)
        .stdin(Stdio::null());
    // Nothing of the caller, such as a proxy, reaches the nodes.
    command
        .env_clear()
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command
}

/// Returns what this machine lacks.
pub(super) fn missing_prerequisite() -> Option<String> {
    NEEDS.into_iter().find_map(Need::missing).or_else(|| {
        let tried = unshare("ip link add type bridge && ip link add type veth").status();
        let works = tried.is_ok_and(|status| status.success());
        (!works).then(|| "no network namespaces with a bridge".to_owned())
    })
}

/// Starts runs.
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
        let (own, tested) = (
            env::current_exe().unwrap_or_default(),
            self.programs.tested.display(),
        );
        let earlier = self
            .programs
            .earlier
            .iter()
            .filter(|_| steps.has(Verb::Earlier));
        let earlier: String = earlier
            .map(|path| format!(" --earlier '{}'", path.display()))
            .collect();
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
        // The shell stays the first process, and collects the nodes that `quorate setup` leaves behind.
        let mut command = unshare(&format!("{} --inside; exit", self.command_line(steps)));
        command.current_dir(&work).env("HOME", work.path());
        let mut child = command.stdout(log.try_clone()?).stderr(log).spawn()?;
        if !command::wait_or_kill(&mut child, RUN_TIMEOUT)? {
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

/// Plays the steps, in the namespaces and the directory of the run.
pub(super) fn inside(steps: &Steps, programs: &Programs) -> io::Result<()> {
    if std::process::id() != 2 {
        return Err(io::Error::other(
            "--inside is only for the namespaces of a run",
        ));
    }
    // With this name, the nodes are called n1, n2 and so on.
    rustix::system::sethostname(b"localhost")?;
    let lab = Lab::start(steps, programs)?;
    lab.log(&steps.to_string());
    let mut operator = Operator::new(&lab)?;
    let played = operator.play(steps).and_then(|()| operator.repair());
    lab.machines.iter().try_for_each(Machine::keep_log)?;
    played?;
    let outcome = lab.judge.lock().outcome.clone();
    lab.log(&outcome.to_string());
    disk::write_atomically(Path::new(OUTCOME_FILE), &[&serde_json::to_vec(&outcome)?])
}
