//! Runs one test as a process, enforces its timeout, and cleans up everything that it spawned.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::future::poll_fn;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::task::Poll;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};
use tokio::signal::unix::{SignalKind, signal};

use crate::plan::{self, Load};
use crate::suite::Class;

/// How long a test has to unmount its disks after SIGTERM.
const GRACE: Duration = Duration::from_secs(5);

/// A command that passes by exiting with status 0.
#[derive(Debug)]
pub(crate) struct Test {
    pub(crate) name: String,
    /// The program and its arguments.
    pub(crate) argv: Vec<OsString>,
    pub(crate) variables: Vec<(&'static str, OsString)>,
    pub(crate) dir: PathBuf,
    pub(crate) limit: Duration,
    pub(crate) load: Load,
    pub(crate) class: Class,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Outcome {
    Passed,
    Skipped(String),
    Failed(String),
}

#[derive(Debug)]
pub(crate) struct TestResult {
    pub(crate) name: String,
    pub(crate) outcome: Outcome,
    pub(crate) took: Duration,
    /// The CPU time of the test, including the child processes that it reaped.
    pub(crate) cpu_time: Duration,
    pub(crate) log: PathBuf,
}

/// A test in progress. Dropping it kills all of its processes.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) test: Test,
    child: Child,
    started: Instant,
    log: PathBuf,
    /// When it got SIGTERM, and why.
    stopped: Option<(Instant, String)>,
}

impl Test {
    pub(crate) fn new(
        name: impl Into<String>,
        program: impl Into<OsString>,
        arguments: impl IntoIterator<Item: Into<OsString>>,
    ) -> Self {
        let name = name.into();
        let arguments = arguments.into_iter().map(Into::into);
        Self {
            argv: [program.into()].into_iter().chain(arguments).collect(),
            variables: Vec::new(),
            dir: PathBuf::from("."),
            limit: plan::LIMIT,
            load: plan::load(&name),
            class: Class::PLAIN,
            name,
        }
    }

    /// Starts the test in a new session. There it has no terminal that could stop it, and its
    /// processes can be found, even those in other process groups.
    pub(crate) fn start(self, log: &Path) -> io::Result<Running> {
        let out = File::create(log)?;
        let child = Command::new("setsid")
            .args(["setpriv", "--pdeathsig", "KILL", "--"])
            .args(&self.argv)
            .envs(self.variables.clone())
            .env(test_kit::SKIPS, skips(log))
            .env(test_kit::NEEDS, needs(log))
            .current_dir(&self.dir)
            .stdin(Stdio::null())
            .stdout(out.try_clone()?)
            .stderr(out)
            .spawn()?;

        Ok(Running {
            test: self,
            child,
            started: Instant::now(),
            log: log.to_owned(),
            stopped: None,
        })
    }
}

impl Running {
    /// Returns the result if the test has finished, and stops the test if it has timed out.
    pub(crate) fn check(&mut self) -> io::Result<Option<TestResult>> {
        // The kernel adds a child's CPU time to our total when `try_wait` reaps it.
        let before = children_cpu_time();
        let status = self.child.try_wait()?;

        let outcome = match (status, &self.stopped) {
            // The wait is bounded, because a process blocked on a hung file system may never exit.
            (_, Some((at, _))) if at.elapsed() < GRACE && self.group_is_alive() => return Ok(None),
            (_, Some((_, reason))) => Outcome::Failed(reason.clone()),
            (None, None) => {
                if self.started.elapsed() > self.test.limit {
                    self.stop(&format!(
                        "it hung, and was ended after {:?}",
                        self.test.limit
                    ));
                }
                return Ok(None);
            }
            (Some(status), None) if !status.success() => Outcome::Failed(status.to_string()),
            (Some(_), None) => self.outcome_after_success()?,
        };

        Ok(Some(TestResult {
            name: self.test.name.clone(),
            outcome,
            took: self.started.elapsed(),
            cpu_time: children_cpu_time().saturating_sub(before),
            log: self.log.clone(),
        }))
    }

    fn outcome_after_success(&self) -> io::Result<Outcome> {
        let needs = read_list(&needs(&self.log))?;
        if let Some(needs) = needs
            && !self.test.class.has_needs
        {
            return Ok(Outcome::Failed(format!(
                "mark this test with #[ignore = \"needs {needs}\"]"
            )));
        }
        Ok(read_list(&skips(&self.log))?.map_or(Outcome::Passed, Outcome::Skipped))
    }

    fn group_is_alive(&self) -> bool {
        test_kill_process_group(Pid::from_child(&self.child)).is_ok()
    }

    /// Sends SIGTERM, and marks the test as failed for the given reason.
    pub(crate) fn stop(&mut self, reason: &str) {
        if self.stopped.is_none() {
            self.stopped = Some((Instant::now(), reason.to_owned()));
            // Signal the whole group, because a scenario runs in a child of its test binary.
            kill_process_group(Pid::from_child(&self.child), Signal::TERM).ok();
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.child.kill().ok();

        let session = Pid::from_child(&self.child);
        for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
            let id = entry.file_name().to_str().and_then(|id| id.parse().ok());
            if let Some(id) = id.and_then(Pid::from_raw)
                && stat_field(&entry.path(), SESSION) == u64::try_from(session.as_raw_pid()).ok()
            {
                kill_process(id, Signal::KILL).ok();
            }
        }
    }
}

fn skips(log: &Path) -> PathBuf {
    log.with_extension("skipped")
}

fn needs(log: &Path) -> PathBuf {
    log.with_extension("needs")
}

/// Joins the distinct lines of a file with commas, or returns `None` if the test didn't write the
/// file.
fn read_list(file: &Path) -> io::Result<Option<String>> {
    let text = match fs::read_to_string(file) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };

    let lines: BTreeSet<&str> = text.lines().collect();
    Ok(Some(Vec::from_iter(lines).join(", ")))
}

/// The numbers of fields in `/proc/PID/stat`, as in proc(5).
const SESSION: usize = 6;
const TIMES_OF_CHILDREN: [usize; 2] = [16, 17];

fn stat_field(process: &Path, number: usize) -> Option<u64> {
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    // The second field is the name, which may contain anything.
    let (_, rest) = stat.rsplit_once(") ")?;
    rest.split(' ').nth(number - 3)?.parse().ok()
}

fn children_cpu_time() -> Duration {
    let ticks = TIMES_OF_CHILDREN.map(|number| stat_field(Path::new("/proc/self"), number));
    Duration::from_millis(10 * ticks.into_iter().flatten().sum::<u64>())
}

/// Returns a future that ends when a signal asks this process to end. A signal that was ignored at
/// the start stays ignored, as `nohup` expects.
pub(crate) fn interrupted() -> io::Result<impl Future<Output = ()>> {
    let status = fs::read_to_string("/proc/self/status")?;
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored =
        u64::from_str_radix(ignored.unwrap_or_default().trim(), 16).map_err(io::Error::other)?;

    let mut signals = Vec::new();
    for kind in [Signal::HUP, Signal::INT, Signal::TERM].map(Signal::as_raw) {
        if ignored & (1 << (kind - 1)) == 0 {
            signals.push(signal(SignalKind::from_raw(kind))?);
        }
    }

    Ok(poll_fn(move |context| {
        for listener in &mut signals {
            let received = listener.poll_recv(context);
            if received.is_ready() {
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }))
}
