//! Runs one scenario: prepares it, ends its faults, checks the history, and returns the result.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use checker::history::{Event, Line};
use tokio::time::{Instant, timeout};

use super::context::ScenarioContext;
use super::error::ScenarioError;
use super::scenario::Scenario;
use super::test_keys::TestKeys;
use super::world::NODES;
use crate::results::{Broken, Figures, Measured, ScenarioOutcome, ScenarioResult};

/// The result of a scenario.
#[derive(Debug)]
pub(crate) struct ScenarioRun {
    /// Its row in the results.
    pub(crate) row: ScenarioResult,
    /// Measurements during the run.
    pub(crate) measured: Vec<Measured>,
}

/// A scenario after the check of its history.
struct Checked {
    outcome: ScenarioOutcome,
    violations: Vec<Broken>,
    lines: Vec<Line>,
    measured: Vec<Measured>,
}

/// Runs scenarios.
#[derive(Clone, Debug)]
pub(crate) struct ScenarioRunner {
    /// The program `quorate`.
    pub(crate) program: PathBuf,
    /// For the directories of clusters. Each is removed after its scenario.
    pub(crate) scratch: PathBuf,
    /// For the histories of failed scenarios.
    pub(crate) histories: PathBuf,
    /// The keys of all clusters.
    pub(crate) test_keys: Arc<TestKeys>,
}

impl ScenarioRunner {
    /// Runs a scenario once. Await it on the main thread.
    pub(crate) async fn run(&self, scenario: &Scenario, seed: u64) -> ScenarioRun {
        let started = Instant::now();
        let missing = scenario.needs.iter().find_map(|need| need.missing());
        let checked = match missing {
            Some(missing) => Checked {
                outcome: ScenarioOutcome::Skipped(missing),
                violations: Vec::new(),
                lines: Vec::new(),
                measured: Vec::new(),
            },
            None => self.run_and_check(scenario, seed).await,
        };
        let Checked {
            outcome,
            violations,
            lines,
            measured,
        } = checked;
        let is_failure = matches!(
            outcome,
            ScenarioOutcome::Broken | ScenarioOutcome::Failed(_)
        );
        let history = match is_failure {
            true => self.save_history(scenario, seed, &lines),
            false => None,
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

    async fn run_and_check(&self, scenario: &Scenario, seed: u64) -> Checked {
        let mut context = ScenarioContext::new(
            scenario.name,
            seed,
            &self.dir(seed),
            &self.program,
            Arc::clone(&self.test_keys),
        );
        let result = run_and_heal(scenario, &mut context).await;
        let logs = context.last_log_lines();
        let history = context.history();
        let measured = std::mem::take(&mut context.measured);
        // Ends all processes and unmounts all disks.
        drop(context);
        let (lines, history) = match history {
            Ok(lines) => (lines, Ok(())),
            Err(error) => (Vec::new(), Err(error)),
        };
        let violations = violations(&lines);
        let other = self
            .test_keys
            .other_signature(&lines)
            .map_or(Ok(()), |what| Err(ScenarioError::step(what)));
        let result = result.and(history).and(other);
        let outcome = outcome(scenario, result, &violations, &lines, &logs);
        Checked {
            outcome,
            violations,
            lines,
            measured,
        }
    }

    fn dir(&self, seed: u64) -> PathBuf {
        self.scratch.join(seed.to_string())
    }

    /// Saves a history, and the configuration and log of each node. Returns its name.
    fn save_history(&self, scenario: &Scenario, seed: u64, lines: &[Line]) -> Option<String> {
        let stem = format!("{}-{seed}", scenario.name.replace([' ', ',', '\''], "-"));
        for node in NODES {
            let node = format!("node{node}");
            let (from, to) = (self.dir(seed).join(&node), self.histories.join(&stem));
            let to = to.join(&node);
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
    let whole = async {
        (scenario.run)(context).await?;
        context.heal().await
    };
    let result = timeout(scenario.limit, whole).await;
    result.unwrap_or(Err(ScenarioError::TooLong(scenario.limit)))
}

fn violations(lines: &[Line]) -> Vec<Broken> {
    let first = lines.first().map_or(0, |line| line.at_us);
    let violations = checker::check(lines).violations.into_iter();
    let violations = violations.map(|violation| Broken {
        invariant: violation.invariant.to_string(),
        at_ms: violation.at_us.saturating_sub(first) / 1_000,
        text: violation.text,
    });
    violations.collect()
}

fn outcome(
    scenario: &Scenario,
    result: Result<(), ScenarioError>,
    violations: &[Broken],
    lines: &[Line],
    logs: &str,
) -> ScenarioOutcome {
    let promises = violations
        .iter()
        .filter(|broken| broken.invariant != "evidence");
    match (scenario.must_fail, promises.count(), result) {
        // Such a scenario may also fail in another way.
        (true, 1.., _) => ScenarioOutcome::FoundAsExpected(names(violations)),
        (false, 1.., _) => ScenarioOutcome::Broken,
        (_, 0, Err(ScenarioError::Missing(what))) => ScenarioOutcome::Skipped(what),
        (_, 0, Err(error)) => ScenarioOutcome::Failed(format!("{error}\n{logs}")),
        (true, 0, Ok(())) => {
            ScenarioOutcome::Failed("the checker found no broken promise".to_owned())
        }
        (false, 0, Ok(())) => check_evidence(violations, lines),
    }
}

/// Checks that a history without violations proves something.
fn check_evidence(violations: &[Broken], lines: &[Line]) -> ScenarioOutcome {
    if let Some(evidence) = violations.first() {
        return ScenarioOutcome::Failed(format!("the history proves nothing: {}", evidence.text));
    }
    if let Some(answer) = unexpected_answer(lines) {
        return ScenarioOutcome::Failed(answer);
    }
    match Figures::of(lines).lost {
        0 => ScenarioOutcome::Held,
        lost => ScenarioOutcome::Failed(format!(
            "{lost} messages were neither signed nor refused, although the baker kept trying"
        )),
    }
}

/// Finds an answer that no request of the load should get. All requests are valid and allowed.
fn unexpected_answer(lines: &[Line]) -> Option<String> {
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
        (!is_expected).then(|| format!("a baker got the answer {status}: {text}"))
    })
}

fn names(violations: &[Broken]) -> String {
    let names = violations.iter().map(|broken| broken.invariant.as_str());
    let names: BTreeSet<&str> = names.collect();
    names.into_iter().collect::<Vec<_>>().join(", ")
}
