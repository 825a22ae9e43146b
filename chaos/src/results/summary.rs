//! Summarizes all results in a few sentences for bakers.

use super::{Results, ScenarioOutcome, ScenarioResult};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Grade {
    /// All invariants held, and all parts of the suite ran.
    Held,
    /// All invariants held, but some tests did not run.
    Partly,
    /// No invariant was violated, but a test failed to run, or a mutant was not caught.
    NotShown,
    /// An invariant was violated.
    Broken,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Summary {
    pub grade: Grade,
    pub headline: String,
    pub sentences: Vec<String>,
}

impl Summary {
    pub fn of(results: &Results) -> Self {
        let count = Counts::of(results);
        let grade = count.grade();

        let headline = match grade {
            Grade::Held => "Quorate did not double sign, and all invariants held.",
            Grade::Partly => "All invariants held, but not all tests ran.",
            Grade::NotShown if count.has_results() => {
                "No invariant was violated, but some tests failed to run."
            }
            Grade::NotShown if count.failed > 0 || count.skipped > 0 => {
                "Nothing was tested: all tests failed to run."
            }
            Grade::NotShown => "Nothing was tested.",
            Grade::Broken if has_double_signed(results) => {
                "Quorate double signed. Do not use this version."
            }
            Grade::Broken => "Quorate did not double sign, but another invariant was violated.",
        };

        let sentences = [
            count.real(results),
            count.simulated(results),
            count.mutants(results),
            count.skips(),
            count.missing(),
        ];
        Self {
            grade,
            headline: headline.into(),
            sentences: sentences.into_iter().flatten().collect(),
        }
    }
}

#[derive(Debug)]
struct Counts {
    held: usize,
    expected: usize,
    broken: usize,
    failed: usize,
    skipped: usize,
    seeds: u64,
    failing_seeds: usize,
    mutants: usize,
    caught: usize,
}

impl Counts {
    fn of(results: &Results) -> Self {
        let scenarios = |pick: fn(&ScenarioOutcome) -> bool| {
            let outcomes = results.scenarios.iter().map(|scenario| &scenario.outcome);
            outcomes.filter(|outcome| pick(outcome)).count()
        };

        Self {
            held: scenarios(|outcome| matches!(outcome, ScenarioOutcome::Held)),
            expected: scenarios(|outcome| matches!(outcome, ScenarioOutcome::FoundAsExpected(_))),
            broken: scenarios(|outcome| matches!(outcome, ScenarioOutcome::Broken)),
            failed: scenarios(|outcome| matches!(outcome, ScenarioOutcome::Failed(_))),
            skipped: scenarios(|outcome| matches!(outcome, ScenarioOutcome::Skipped(_))),
            seeds: results.simulations.iter().map(|range| range.seeds).sum(),
            failing_seeds: results
                .simulations
                .iter()
                .map(|range| range.failing.len())
                .sum(),
            mutants: results.mutants.len(),
            caught: results
                .mutants
                .iter()
                .filter(|mutant| mutant.caught > 0)
                .count(),
        }
    }

    const fn has_results(&self) -> bool {
        self.ran() > 0 || self.expected > 0 || self.seeds > 0 || self.mutants > 0
    }

    /// Returns how many scenarios ran to completion, excluding those that expect a violation.
    const fn ran(&self) -> usize {
        self.held.saturating_add(self.broken)
    }

    fn grade(&self) -> Grade {
        if self.broken > 0 || self.failing_seeds > 0 {
            Grade::Broken
        } else if !self.has_results() || self.failed > 0 || self.caught < self.mutants {
            Grade::NotShown
        } else if self.skipped > 0 || !self.untested_parts().is_empty() {
            Grade::Partly
        } else {
            Grade::Held
        }
    }

    /// Returns the parts of the suite that did not run.
    fn untested_parts(&self) -> Vec<&'static str> {
        let parts = [
            (self.seeds > 0, "simulation"),
            (self.mutants > 0, "mutants"),
            (self.ran() > 0, "real nodes"),
        ];
        parts
            .into_iter()
            .filter(|(has_run, _)| !has_run)
            .map(|(_, part)| part)
            .collect()
    }

    fn real(&self, results: &Results) -> Vec<String> {
        let ran: Vec<&ScenarioResult> = results
            .scenarios
            .iter()
            .filter(|scenario| {
                matches!(
                    scenario.outcome,
                    ScenarioOutcome::Held | ScenarioOutcome::Broken
                )
            })
            .collect();
        let faults: usize = ran
            .iter()
            .map(|scenario| scenario.figures.faults.len())
            .sum();

        let mut sentences = Vec::new();
        if self.ran() > 0 {
            sentences.push(format!(
                "Three real nodes ran {} with {}: {}.",
                pluralize(self.ran(), "scenario"),
                pluralize(faults, "fault"),
                match self.broken {
                    0 => "all invariants held".into(),
                    broken => format!("{broken} violated an invariant"),
                }
            ));
            sentences.extend(worst(&ran));
        }

        if self.expected > 0 {
            sentences.push(format!(
                "{} (not counted above) deliberately broke the guarantees, and the checker detected it.",
                pluralize(self.expected, "scenario")
            ));
        }

        if self.failed > 0 {
            sentences.push(format!(
                "{} failed to run and proved nothing.",
                pluralize(self.failed, "scenario")
            ));
        }
        sentences
    }

    fn simulated(&self, results: &Results) -> Vec<String> {
        if self.seeds == 0 {
            return Vec::new();
        }

        let minutes = results
            .simulations
            .iter()
            .map(|range| range.seeds.saturating_mul(range.virtual_ms))
            .sum::<u64>()
            / 60_000;
        vec![format!(
            "The simulator ran {} schedules covering {minutes} minutes of virtual time: {}.",
            self.seeds,
            match self.failing_seeds {
                0 => "all invariants held".into(),
                failing => format!("{failing} violated an invariant"),
            }
        )]
    }

    fn mutants(&self, results: &Results) -> Vec<String> {
        if self.mutants == 0 {
            return Vec::new();
        }

        let missed: Vec<&str> = results
            .mutants
            .iter()
            .filter(|mutant| mutant.caught == 0)
            .map(|mutant| mutant.name.as_str())
            .collect();

        let mut sentences = vec![format!(
            "{} of {} mutants (deliberate bugs) were caught.",
            self.caught, self.mutants
        )];
        if !missed.is_empty() {
            sentences.push(format!("Not caught: {}.", missed.join(", ")));
        }
        sentences
    }

    fn missing(&self) -> Vec<String> {
        let parts = self.untested_parts();
        if parts.is_empty() || !self.has_results() {
            return Vec::new();
        }
        vec![format!("Not tested: {}.", parts.join(", "))]
    }

    fn skips(&self) -> Vec<String> {
        if self.skipped == 0 {
            return Vec::new();
        }

        let scenarios = pluralize(self.skipped, "scenario");
        vec![format!("{scenarios} could not run on this machine.")]
    }
}

/// Returns whether two messages were signed for one level and round (I1), or two signatures of a
/// message were released (I7).
fn has_double_signed(results: &Results) -> bool {
    let real = results
        .scenarios
        .iter()
        .filter(|scenario| matches!(scenario.outcome, ScenarioOutcome::Broken))
        .flat_map(|scenario| &scenario.violations);
    let failing = results.simulations.iter().flat_map(|range| &range.failing);
    let simulated = failing.flat_map(|seed| &seed.violations);

    real.chain(simulated)
        .any(|broken| broken.invariant == "I1" || broken.invariant == "I7")
}

/// Describes the longest gap and the lost messages.
fn worst(ran: &[&ScenarioResult]) -> Option<String> {
    let worst = ran
        .iter()
        .max_by_key(|scenario| scenario.figures.worst_gap_ms())?;
    let lost: u64 = ran.iter().map(|scenario| scenario.figures.lost).sum();
    let requests: u64 = ran.iter().map(|scenario| scenario.figures.requests).sum();

    let missed = match lost {
        0 => "every message was signed or refused".into(),
        lost => {
            format!(
                "{} were neither signed nor refused",
                pluralize(usize::try_from(lost).unwrap_or(usize::MAX), "message")
            )
        }
    };
    Some(format!(
        "The longest signing gap was {} ms ({}). Across {requests} requests, {missed}.",
        worst.figures.worst_gap_ms(),
        worst.name
    ))
}

/// Formats a count, such as `1 fault` or `2 faults`.
fn pluralize(number: usize, noun: &str) -> String {
    let s = if number == 1 { "" } else { "s" };
    format!("{number} {noun}{s}")
}
