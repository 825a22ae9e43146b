//! Runs a scenario, heals the cluster, and checks the history to determine the outcome.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use checker::history::{Event, Line};
use tokio::time::{Instant, timeout};

use super::context::ScenarioContext;
use super::error::ScenarioError;
use super::machine::NODES;
use super::scenario::Scenario;
use super::test_keys::TestKeys;
use crate::results::{Figures, Measurement, ScenarioOutcome, ScenarioResult, ViolationRecord};

#[derive(Debug)]
pub(crate) struct ScenarioRun {
    /// Its row in the results.
    pub(crate) row: ScenarioResult,
    pub(crate) measured: Vec<Measurement>,
}

/// A scenario's history, and what the checker found in it.
struct CheckedHistory {
    outcome: ScenarioOutcome,
    violations: Vec<ViolationRecord>,
    lines: Vec<Line>,
    measured: Vec<Measurement>,
}

#[derive(Clone, Debug)]
pub(crate) struct ScenarioRunner {
    /// The path of the `quorate` executable.
    pub(crate) program: PathBuf,
    /// Holds each cluster's directory while its scenario is running.
    pub(crate) scratch: PathBuf,
    /// Where the histories of failed scenarios are saved.
    pub(crate) histories: PathBuf,
    pub(crate) test_keys: Arc<TestKeys>,
}

impl ScenarioRunner {
    /// Runs a scenario once. Await it on the main thread.
    pub(crate) async fn run(&self, scenario: &Scenario, seed: u64) -> ScenarioRun {
        let started = Instant::now();
        let missing = scenario.needs.iter().find_map(|need| need.missing());
        let checked = match missing {
            Some(missing) => CheckedHistory {
                outcome: ScenarioOutcome::Skipped(missing),
                violations: Vec::new(),
                lines: Vec::new(),
                measured: Vec::new(),
            },
            None => self.run_and_check(scenario, seed).await,
        };
        let CheckedHistory {
            outcome,
            violations,
            lines,
            measured,
        } = checked;

        let is_failure = matches!(
            outcome,
            ScenarioOutcome::Broken | ScenarioOutcome::Failed(_)
        );
        let history = if is_failure {
            self.save_history(scenario.name, seed, &lines)
        } else {
            None
        };
        drop(fs::remove_dir_all(self.dir(seed)));

        let row = ScenarioResult {
            name: scenario.name.to_owned(),
            text: scenario.text.to_owned(),
            seed,
            outcome,
            violations,
            figures: Figures::of(&lines),
            wall_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
            reproduce: format!("quorate-chaos run --only {:?} --seed {seed}", scenario.name),
            history,
        };
        ScenarioRun { row, measured }
    }

    async fn run_and_check(&self, scenario: &Scenario, seed: u64) -> CheckedHistory {
        let mut context = self.context(scenario.name, seed);
        let mut result = run_and_heal(scenario, &mut context).await;

        let logs = context.last_log_lines();
        let history = context.history();
        let measured = std::mem::take(&mut context.measured);
        // Kills all processes and unmounts all disks.
        drop(context);

        // Only the first error is reported.
        let mut lines = Vec::new();
        match history {
            Ok(history) => lines = history,
            Err(error) => result = result.and(Err(error)),
        }
        if let Some(mismatch) = self.test_keys.find_wrong_threshold_signature(&lines) {
            result = result.and_then(|()| Err(ScenarioError::step(mismatch)));
        }

        let violations = violations(&lines);
        let outcome = outcome(scenario, result, &violations, &lines, &logs);
        CheckedHistory {
            outcome,
            violations,
            lines,
            measured,
        }
    }

    pub(super) fn context(&self, name: &'static str, seed: u64) -> ScenarioContext {
        let test_keys = Arc::clone(&self.test_keys);
        ScenarioContext::new(name, seed, &self.dir(seed), &self.program, test_keys)
    }

    fn dir(&self, seed: u64) -> PathBuf {
        self.scratch.join(seed.to_string())
    }

    /// Saves a history, and the configuration and log of each node. Returns its name.
    pub(super) fn save_history(&self, name: &str, seed: u64, lines: &[Line]) -> Option<String> {
        let stem = format!("{}-{seed}", name.replace([' ', ',', '\''], "-"));

        for node in NODES {
            let node = format!("node{node}");
            let from = self.dir(seed).join(&node);
            let to = self.histories.join(&stem).join(&node);
            fs::create_dir_all(&to).ok()?;
            for file in ["node.log", "node.toml", "audit.jsonl"] {
                // A scenario that failed early may not have all of them.
                drop(fs::copy(from.join(file), to.join(file)));
            }
        }

        let text: Result<Vec<String>, _> = lines.iter().map(serde_json::to_string).collect();
        let mut text = text.ok()?.join("\n");
        text.push('\n');
        let file = self.histories.join(format!("{stem}.jsonl"));
        raft_store::disk::write_atomically(&file, &[text.as_bytes()]).ok()?;
        Some(relative(&file))
    }
}

/// Returns the path relative to the results file: `histories/<name>`.
fn relative(file: &Path) -> String {
    let mut parts = file.components().rev().take(2).collect::<Vec<_>>();
    parts.reverse();
    parts.iter().collect::<PathBuf>().display().to_string()
}

/// Runs a scenario and heals the cluster, within the time limit.
async fn run_and_heal(
    scenario: &Scenario,
    context: &mut ScenarioContext,
) -> Result<(), ScenarioError> {
    let steps = async {
        (scenario.run)(context).await?;
        context.heal().await
    };
    let result = timeout(scenario.limit, steps).await;
    result.unwrap_or(Err(ScenarioError::TimedOut(scenario.limit)))
}

pub(super) fn violations(lines: &[Line]) -> Vec<ViolationRecord> {
    let first = lines.first().map_or(0, |line| line.at_us);
    let violations = checker::check(lines).violations.into_iter();
    let violations = violations.map(|violation| ViolationRecord {
        invariant: violation.invariant.to_string(),
        at_ms: violation.at_us.saturating_sub(first) / 1_000,
        text: violation.text,
    });
    violations.collect()
}

fn outcome(
    scenario: &Scenario,
    result: Result<(), ScenarioError>,
    violations: &[ViolationRecord],
    lines: &[Line],
    logs: &str,
) -> ScenarioOutcome {
    // An `evidence` violation means that the history is inconclusive, not that Quorate misbehaved.
    let is_violated = violations
        .iter()
        .any(|violation| violation.invariant != "evidence");

    let has_double_signed = violations
        .iter()
        .any(|violation| violation.invariant == "I1");

    // A violation takes precedence over a failed step, which it may well have caused.
    if has_double_signed && scenario.expects_violation {
        return ScenarioOutcome::FoundAsExpected(invariant_names(violations));
    }
    if is_violated {
        return ScenarioOutcome::Broken;
    }

    match result {
        Err(ScenarioError::Missing(what)) => ScenarioOutcome::Skipped(what),
        Err(error) => ScenarioOutcome::Failed(format!("{error}\n{logs}")),
        Ok(()) if scenario.expects_violation => {
            ScenarioOutcome::Failed("the checker missed the expected violation".to_owned())
        }
        Ok(()) => check_evidence(violations, lines),
    }
}

/// Checks that a history without violations proves something.
fn check_evidence(violations: &[ViolationRecord], lines: &[Line]) -> ScenarioOutcome {
    if let Some(evidence) = violations.first() {
        return ScenarioOutcome::Failed(format!("the history proves nothing: {}", evidence.text));
    }
    if let Some(response) = find_unexpected_response(lines) {
        return ScenarioOutcome::Failed(response);
    }

    match Figures::of(lines).lost {
        0 => ScenarioOutcome::Held,
        lost => ScenarioOutcome::Failed(format!(
            "{lost} messages were neither signed nor refused, although the baker kept trying"
        )),
    }
}

/// Finds a response that the bakers should never receive, given that all their requests are valid
/// and allowed.
pub(super) fn find_unexpected_response(lines: &[Line]) -> Option<String> {
    lines.iter().find_map(|line| {
        let Event::Answered {
            status,
            signature,
            text,
            ..
        } = &line.event
        else {
            return None;
        };

        let is_expected = matches!(
            (status, signature),
            (200, Some(_)) | (0 | 409 | 500 | 502 | 503, None)
        );
        if is_expected {
            return None;
        }
        Some(format!("a baker received status {status}: {text}"))
    })
}

fn invariant_names(violations: &[ViolationRecord]) -> String {
    let names = violations
        .iter()
        .map(|violation| violation.invariant.as_str());
    let names: BTreeSet<&str> = names.collect();
    names.into_iter().collect::<Vec<_>>().join(", ")
}
