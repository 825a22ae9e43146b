//! Runs consecutive seeds in parallel, and combines their outcomes into a report.

use std::thread;
use std::time::{Duration, Instant};

use tezos::Digest;

use super::coverage::Counts;
use super::schedule::{Outcome, Schedule};
use super::theme::Theme;
use crate::results;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SeedRange {
    pub first: u64,
    pub count: u64,
    /// How long faults occur in each schedule.
    pub fault_duration: Duration,
    /// The theme; `None` if each seed draws its own.
    pub theme: Option<Theme>,
    /// How many schedules run at the same time.
    pub threads: u64,
}

#[derive(Clone, Debug)]
pub struct Report {
    pub range: SeedRange,
    /// The wall-clock time.
    pub duration: Duration,
    /// The hash of all history hashes.
    pub history_hash: String,
    pub counts: Counts,
    /// The seeds that failed.
    pub failing: Vec<(u64, Outcome)>,
}

impl SeedRange {
    /// Runs all seeds. Calls `report` for each of them, in order.
    #[must_use]
    pub fn run(&self, mut report: impl FnMut(u64, &Outcome)) -> Report {
        let began = Instant::now();
        let mut counts = Counts::default();
        let mut failing = Vec::new();
        let mut history_hashes = Vec::new();

        let end = self.first.saturating_add(self.count);
        let mut next = self.first;
        while next < end {
            let batch_end = next.saturating_add(self.threads.max(1)).min(end);
            for (seed, outcome) in (next..batch_end).zip(self.run_parallel(next, batch_end)) {
                report(seed, &outcome);
                counts.add(&outcome.counts);
                history_hashes.extend(outcome.history_hash.as_bytes());
                if !outcome.is_ok() {
                    failing.push((seed, outcome));
                }
            }
            next = batch_end;
        }

        Report {
            range: *self,
            duration: began.elapsed(),
            history_hash: hex::encode(Digest::of(&history_hashes).as_bytes()),
            counts,
            failing,
        }
    }

    /// Runs each seed in its own thread, with its own runtime and clock.
    fn run_parallel(&self, first: u64, batch_end: u64) -> Vec<Outcome> {
        let schedule = |seed| Schedule {
            seed,
            fault_duration: self.fault_duration,
            theme: self.theme,
        };
        if batch_end.saturating_sub(first) == 1 {
            return vec![schedule(first).run()];
        }

        thread::scope(|scope| {
            let running: Vec<_> = (first..batch_end)
                .map(|seed| scope.spawn(move || schedule(seed).run()))
                .collect();
            running
                .into_iter()
                .map(|thread| match thread.join() {
                    Ok(outcome) => outcome,
                    Err(panic) => std::panic::resume_unwind(panic),
                })
                .collect()
        })
    }
}

impl Report {
    /// Returns the number of schedules per minute.
    pub fn per_minute(&self) -> u64 {
        let duration = self.duration.as_millis().max(1);
        let count = u128::from(self.range.count).saturating_mul(60_000);
        count
            .checked_div(duration)
            .and_then(|rate| u64::try_from(rate).ok())
            .unwrap_or(u64::MAX)
    }

    /// Returns the result for the results file.
    pub fn result(&self) -> results::Simulation {
        let SeedRange {
            first,
            count,
            fault_duration,
            ..
        } = self.range;
        let failing = self
            .failing
            .iter()
            .map(|(seed, outcome)| results::FailingSeed {
                seed: *seed,
                violations: violations(outcome),
                reproduce: reproduce_command(*seed, 1, fault_duration, self.range.theme),
            });

        results::Simulation {
            first_seed: first,
            seeds: count,
            virtual_ms: millis(fault_duration),
            wall_ms: millis(self.duration),
            schedules_per_minute: self.per_minute(),
            trace_hash: self.history_hash.clone(),
            failing: failing.collect(),
            coverage: self.counts.0.clone(),
            reproduce: reproduce_command(first, count, fault_duration, self.range.theme),
        }
    }
}

/// Lists the checker's violations, followed by the simulator's own.
fn violations(outcome: &Outcome) -> Vec<results::ViolationRecord> {
    let checked = outcome
        .result
        .violations
        .iter()
        .map(|violation| results::ViolationRecord {
            invariant: format!("{:?}", violation.invariant),
            at_ms: violation.at_us / 1000,
            text: violation.text.clone(),
        });
    let unexplained = outcome
        .unexplained
        .iter()
        .map(|text| results::ViolationRecord {
            invariant: "unexplained".to_owned(),
            at_ms: 0,
            text: text.clone(),
        });
    checked.chain(unexplained).collect()
}

/// Returns the command that runs these seeds again.
#[must_use]
pub fn reproduce_command(
    first: u64,
    count: u64,
    fault_duration: Duration,
    theme: Option<Theme>,
) -> String {
    let theme = match theme {
        Some(theme) => format!(" --theme {}", theme.name()),
        None => String::new(),
    };
    format!(
        "quorate-chaos sim --seed {first} --count {count} --seconds {}{theme}",
        fault_duration.as_secs()
    )
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
