//! Prints each test's result as it arrives, and a summary at the end.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::process::{Outcome, TestResult};

/// How much of a failed test's log to print.
const LINES_SHOWN: usize = 200;

/// The results so far.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    planned: usize,
    /// Whether a skipped test is a failure.
    is_ci: bool,
    passed: usize,
    failed: Vec<String>,
    /// The names of the tests, by reason.
    skipped: BTreeMap<String, Vec<String>>,
}

impl Summary {
    pub(crate) fn new(planned: usize, is_ci: bool) -> Self {
        Self {
            planned,
            is_ci,
            ..Self::default()
        }
    }

    pub(crate) fn add(&mut self, ended: TestResult) {
        let name = ended.name;
        let took = ended.took.as_secs_f64();
        let cpu_time = ended.cpu_time.as_secs_f64();
        let line = format!("{took:6.1} s {cpu_time:6.1} s cpu  {name}");

        match ended.outcome {
            Outcome::Passed => {
                println!("ok   {line}");
                self.passed += 1;
            }
            Outcome::Skipped(reason) if self.is_ci => {
                println!("FAIL {line}: {reason}");
                let reason = format!("no test may be skipped in CI: {reason}");
                self.failed.push(format!("{name}: {reason}"));
            }
            Outcome::Skipped(reason) => {
                println!("SKIP {line}: {reason}");
                self.skipped.entry(reason).or_default().push(name);
            }
            Outcome::Failed(reason) => {
                println!("FAIL {line}: {reason}");
                print_tail(&ended.log);
                let log = ended.log.display();
                self.failed.push(format!("{name}: {reason}\n    see {log}"));
            }
        }
    }

    pub(crate) fn is_ok(&self) -> bool {
        self.failed.is_empty() && self.not_started() == 0 && !self.skipped_everything()
    }

    /// Formats the summary. `.ci/run` parses its last line.
    pub(crate) fn text(&self, build: Duration, tests: Duration) -> String {
        let mut lines = vec![String::new()];
        for (reason, names) in &self.skipped {
            lines.push(format!("SKIPPED: {reason}"));
            lines.extend(names.iter().map(|name| format!("    {name}")));
        }
        lines.extend(self.failed.iter().map(|test| format!("FAILED: {test}")));
        if self.not_started() > 0 {
            lines.push(format!("{} tests did not start", self.not_started()));
        }
        if self.skipped_everything() {
            lines.push("FAILED: every test was skipped".to_owned());
        }

        let [all, build, tests] = [build + tests, build, tests].map(minutes);
        lines.push(format!(
            "It took {all}: {build} for packages and the build, {tests} for the tests."
        ));

        let passed = self.passed;
        let failed = self.failed.len();
        let skipped = self.skipped();
        lines.push(format!(
            "{passed} passed, {failed} failed, {skipped} skipped"
        ));
        lines.join("\n")
    }

    fn skipped(&self) -> usize {
        self.skipped.values().map(Vec::len).sum()
    }

    fn skipped_everything(&self) -> bool {
        self.skipped() == self.planned
    }

    fn not_started(&self) -> usize {
        self.planned - self.passed - self.failed.len() - self.skipped()
    }
}

fn print_tail(log: &Path) {
    let output = fs::read(log).unwrap_or_default();
    let output = String::from_utf8_lossy(&output);

    let hidden = output.lines().count().saturating_sub(LINES_SHOWN);
    for line in output.lines().skip(hidden) {
        println!("    | {line}");
    }
}

fn minutes(time: Duration) -> String {
    format!("{} min {} s", time.as_secs() / 60, time.as_secs() % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_a_skip(planned: usize, is_ci: bool) -> Summary {
        let mut summary = Summary::new(planned, is_ci);
        for outcome in [Outcome::Passed, Outcome::Skipped("no FUSE".to_owned())] {
            summary.add(TestResult {
                name: "power_cut".to_owned(),
                outcome,
                took: Duration::ZERO,
                cpu_time: Duration::ZERO,
                log: "log".into(),
            });
        }
        summary
    }

    #[test]
    fn a_skipped_test_is_named_and_fails_only_in_ci() {
        let time = Duration::from_secs(45);

        let summary = with_a_skip(2, false);
        let expected = "\nSKIPPED: no FUSE\n    power_cut\n\
            It took 1 min 30 s: 0 min 45 s for packages and the build, 0 min 45 s for the tests.\n\
            1 passed, 0 failed, 1 skipped";
        assert_eq!(summary.text(time, time), expected);
        assert!(summary.is_ok());

        let summary = with_a_skip(2, true);
        assert!(!summary.is_ok());
        let text = summary.text(time, time);
        assert!(text.ends_with("1 passed, 1 failed, 0 skipped"), "{text}");
    }

    #[test]
    fn a_run_that_skipped_every_test_fails() {
        let mut summary = with_a_skip(1, false);
        summary.passed = 0;

        assert!(!summary.is_ok());
        let text = summary.text(Duration::ZERO, Duration::ZERO);
        assert!(text.contains("every test was skipped"), "{text}");
    }

    #[test]
    fn a_run_that_left_out_a_test_fails() {
        assert!(!with_a_skip(3, false).is_ok());
    }
}
