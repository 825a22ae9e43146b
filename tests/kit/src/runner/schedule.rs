//! Decides when each test starts.

use std::cmp::Reverse;
use std::io;
use std::num::NonZeroUsize;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use tokio::time::timeout;

use crate::plan::{self, Load};
use crate::process::{Running, Test, TestResult};

/// How often to look for tests that have ended.
const POLL: Duration = Duration::from_millis(5);

/// How many tests may run at the same time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Concurrency {
    all: usize,
    /// For tests that keep a core busy.
    computing: usize,
    /// For all tests except those that mostly sit out timeouts.
    active: usize,
    /// Replaces `all` while a test [needs CPU time](plan::needs_cpu). Linux can divide that equally
    /// between sessions, so a whole cluster gets no more than a unit test.
    uncrowded: usize,
}

impl Concurrency {
    pub(crate) fn new(cores: usize, jobs: Option<NonZeroUsize>) -> Self {
        // Beyond this, the disk becomes the bottleneck.
        let cores = cores.min(8);
        match jobs {
            Some(jobs) => Self {
                all: jobs.get(),
                active: jobs.get(),
                uncrowded: jobs.get(),
                computing: cores,
            },
            None => Self {
                all: 4 * cores,
                active: 5 * cores / 2,
                uncrowded: 2 * cores,
                computing: cores,
            },
        }
    }

    /// Returns the position of the first waiting test that can start now.
    fn next(self, waiting: &[Test], running: &[Running]) -> Option<usize> {
        let is_crowded = running.len() >= self.uncrowded;
        let would_starve = |test: &Test| is_crowded && plan::needs_cpu(&test.name);
        if running.len() >= self.all || running.iter().any(|running| would_starve(&running.test)) {
            return None;
        }

        let count = |load| {
            running
                .iter()
                .filter(|running| running.test.load == load)
                .count()
        };
        let computing = count(Load::Computes);
        let active = computing + count(Load::Waits);
        let idle = count(Load::Idles);

        waiting.iter().position(|test| match test.load {
            _ if would_starve(test) => false,
            Load::Last => running.is_empty() && waiting.len() == 1,
            Load::Computes => active < self.active && computing < self.computing,
            Load::Waits => active < self.active,
            // Idle tests alone would leave the cores unused.
            Load::Idles => idle < self.active,
        })
    }
}

/// Runs the tests, and calls `report` as each one finishes. Once `stop` resolves, running tests are
/// terminated and the rest are dropped.
pub(crate) async fn run(
    mut waiting: Vec<Test>,
    concurrency: Concurrency,
    logs: &Path,
    stop: impl Future<Output = ()>,
    mut report: impl FnMut(TestResult),
) -> io::Result<()> {
    waiting.sort_by_cached_key(|test| Reverse(plan::is_long(&test.name)));
    let mut running = Vec::new();
    let mut stop = pin!(stop);
    let mut is_stopped = false;

    while !(waiting.is_empty() && running.is_empty()) {
        if let Some(next) = concurrency.next(&waiting, &running) {
            let test = waiting.remove(next);
            let name = test.name.replace(|char: char| !char.is_alphanumeric(), "_");
            running.push(test.start(&logs.join(name).with_extension("log"))?);
        }

        if is_stopped {
            tokio::time::sleep(POLL).await;
        } else if timeout(POLL, &mut stop).await.is_ok() {
            is_stopped = true;
            waiting.clear();
            for test in &mut running {
                test.stop("interrupted");
            }
        }

        for mut test in std::mem::take(&mut running) {
            match test.check()? {
                Some(ended) => report(ended),
                None => running.push(test),
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::future::pending;
    use std::time::Instant;

    use super::*;
    use crate::process::Outcome;

    const PATIENCE: Duration = Duration::from_mins(1);

    fn shell(name: &str, script: &str, dir: &Path) -> Test {
        let mut test = Test::new(name, "sh", ["-c", script]);
        dir.clone_into(&mut test.dir);
        test.limit = PATIENCE;
        test
    }

    async fn outcomes(
        tests: Vec<Test>,
        dir: &Path,
        stop: impl Future<Output = ()>,
    ) -> Vec<(String, Outcome)> {
        let mut all = Vec::new();
        let report = |ended: TestResult| all.push((ended.name, ended.outcome));
        let concurrency = Concurrency::new(1, NonZeroUsize::new(2));
        run(tests, concurrency, dir, stop, report).await.unwrap();

        all.sort_by(|a, b| a.0.cmp(&b.0));
        all
    }

    async fn until(what: &str, holds: impl Fn() -> bool) {
        let started = Instant::now();
        while !holds() {
            assert!(started.elapsed() < PATIENCE, "{what}");
            tokio::time::sleep(POLL).await;
        }
    }

    fn failed(name: &str, reason: &str) -> (String, Outcome) {
        (name.to_owned(), Outcome::Failed(reason.to_owned()))
    }

    #[test]
    fn a_test_that_needs_cpu_time_waits_until_few_others_are_running() {
        let dir = tempfile::tempdir().unwrap();
        let concurrency = Concurrency::new(2, None);
        let running: Vec<_> = (0..concurrency.uncrowded)
            .map(|index| {
                let log = dir.path().join(format!("{index}.log"));
                shell("other", "sleep 60", dir.path()).start(&log).unwrap()
            })
            .collect();

        for load in [Load::Computes, Load::Waits, Load::Idles] {
            let mut test = shell("scenarios::run::example", "true", dir.path());
            test.load = load;
            let waiting = [test];

            assert_eq!(concurrency.next(&waiting, &running), None, "{load:?}");
            assert_eq!(concurrency.next(&waiting, &running[1..]), Some(0));
        }
    }

    #[tokio::test]
    async fn a_test_passes_fails_or_is_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let tests = [
            ("a", "true"),
            ("b", "exit 3"),
            ("c", "echo no FUSE >$QUORATE_SKIPS"),
            ("d", "echo no FUSE >$QUORATE_SKIPS; exit 4"),
        ];
        let tests = tests.map(|(name, script)| shell(name, script, dir.path()));

        let expected = [
            ("a".to_owned(), Outcome::Passed),
            failed("b", "exit status: 3"),
            ("c".to_owned(), Outcome::Skipped("no FUSE".to_owned())),
            failed("d", "exit status: 4"),
        ];
        assert_eq!(
            outcomes(tests.into(), dir.path(), pending()).await,
            expected
        );
    }

    #[tokio::test]
    async fn a_test_with_a_requirement_fails_unless_it_is_marked_as_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let [mut marked, unmarked] =
            ["a", "b"].map(|name| shell(name, "echo root >$QUORATE_NEEDS", dir.path()));
        marked.class.has_needs = true;

        let expected = [
            ("a".to_owned(), Outcome::Passed),
            failed("b", r#"mark this test with #[ignore = "needs root"]"#),
        ];
        assert_eq!(
            outcomes(vec![marked, unmarked], dir.path(), pending()).await,
            expected
        );
    }

    #[tokio::test]
    async fn a_hung_test_is_killed_and_reported() {
        let dir = tempfile::tempdir().unwrap();
        let mut test = shell("a", "trap '' TERM; sleep 600", dir.path());
        test.limit = Duration::from_secs(1);
        let expected = [failed("a", "it hung, and was ended after 1s")];
        assert_eq!(outcomes(vec![test], dir.path(), pending()).await, expected);
    }

    #[tokio::test]
    async fn an_interruption_kills_all_processes_of_a_test() {
        let dir = tempfile::tempdir().unwrap();
        // `timeout` starts a process group, like a node.
        let script = "timeout 600 sh -c 'echo $$ >new; mv new id; exec sleep 600' & wait";
        let test = shell("a", script, dir.path());
        let id = dir.path().join("id");

        let stop = until("the test starts", || id.exists());
        let expected = [failed("a", "interrupted")];
        assert_eq!(outcomes(vec![test], dir.path(), stop).await, expected);

        let program = format!("/proc/{}/exe", fs::read_to_string(&id).unwrap().trim());
        until("its child ends", || fs::read_link(&program).is_err()).await;
    }

    #[test]
    fn a_scenario_with_real_nodes_shares_a_core_with_only_one_other_test() {
        const SCENARIO: &str = "scenarios::run::a";
        const IDLE: &str = "softhsm::pin::a";

        let dir = tempfile::tempdir().unwrap();
        let test = |name: &str| shell(name, "true", dir.path());
        let can_start = |name, others: &[&str]| {
            let start = |name: &&str| test(name).start(&dir.path().join("log")).unwrap();
            let running = Vec::from_iter(others.iter().map(start));
            Concurrency::new(1, None)
                .next(&[test(name)], &running)
                .is_some()
        };

        assert!(can_start(SCENARIO, &[IDLE]));
        assert!(!can_start(SCENARIO, &[IDLE, IDLE]));
        assert!(!can_start(IDLE, &[SCENARIO, IDLE]));
        assert!(can_start(IDLE, &["a", IDLE]));
    }

    #[tokio::test]
    async fn tests_run_together_and_the_report_after_them() {
        let dir = tempfile::tempdir().unwrap();
        let tests = [
            (plan::REPORT, "test -e done"),
            ("a", "until [ -e b ]; do sleep 0.1; done; touch done"),
            ("b", "touch b"),
        ];
        let tests = tests.map(|(name, script)| shell(name, script, dir.path()));

        let all = outcomes(tests.into(), dir.path(), pending()).await;
        let passed = all
            .iter()
            .filter(|(_, outcome)| *outcome == Outcome::Passed);
        assert_eq!(passed.count(), 3);
    }
}
