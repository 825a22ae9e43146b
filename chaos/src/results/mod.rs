//! The results of the fault tests, as JSON files and for the report.
//!
//! All numbers are integers, so that the report shows exactly what is in the file. Each part of the
//! suite writes its own file; [`Results::absorb`] combines them.

mod dir;
mod error;
mod figures;
mod file;
mod origin;
mod summary;
mod tally;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use dir::results_dir;
pub use error::ResultsError;
pub use figures::{Figures, KILL_LEADER, TRANSFER};
pub use origin::{Machine, Origin, Versions};
pub use summary::{Grade, Summary};
pub use tally::Tally;

/// The results of one or several commands.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Results {
    /// The commands, and where they ran.
    pub origins: Vec<Origin>,
    /// The simulated ranges of seeds.
    #[serde(default)]
    pub simulations: Vec<Simulation>,
    /// The mutants, and whether they were caught.
    #[serde(default)]
    pub mutants: Vec<MutantResult>,
    /// The scenarios with real nodes.
    #[serde(default)]
    pub scenarios: Vec<ScenarioResult>,
    /// Measurements of the machine.
    #[serde(default)]
    pub measured: Vec<Measured>,
}

/// A range of simulated seeds.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Simulation {
    /// The first seed.
    pub first_seed: u64,
    /// The number of seeds.
    pub seeds: u64,
    /// The duration of each schedule, in milliseconds of virtual time.
    pub virtual_ms: u64,
    /// How long the whole range took, in milliseconds.
    pub wall_ms: u64,
    /// Schedules per minute.
    pub schedules_per_minute: u64,
    /// The hash of all histories. It is the same each time.
    pub trace_hash: String,
    /// The seeds that failed.
    pub failing: Vec<FailingSeed>,
    /// How often each situation occurred, for example a fault or a refusal.
    pub coverage: BTreeMap<String, u64>,
    /// The command that runs the range again.
    pub reproduce: String,
}

/// A failed seed.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct FailingSeed {
    /// The seed.
    pub seed: u64,
    /// The violations.
    pub violations: Vec<Broken>,
    /// The command that runs the seed again.
    pub reproduce: String,
}

/// A violation.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Broken {
    /// The invariant: `I1` to `I14`, or `evidence`.
    pub invariant: String,
    /// Milliseconds since the start of the history.
    pub at_ms: u64,
    /// What happened.
    pub text: String,
}

/// A mutant: a bug that was built into the signer on purpose.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MutantResult {
    /// Its name.
    pub name: String,
    /// How it was noticed first.
    pub text: String,
    /// The number of seeds.
    pub seeds: u64,
    /// How many of them caught it.
    pub caught: u64,
    /// The first seed that caught it.
    pub needed: Option<u64>,
    /// The invariants that noticed it, most frequent first.
    pub invariants: Vec<String>,
    /// The command that repeats the search.
    pub reproduce: String,
}

/// The outcome of a scenario.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "outcome", content = "reason", rename_all = "snake_case")]
pub enum ScenarioOutcome {
    /// The faults had an effect, and all promises held.
    Held,
    /// The scenario broke more than Quorate can survive, and the checker found the broken promises.
    FoundAsExpected(String),
    /// A promise was broken.
    Broken,
    /// The scenario proves nothing: a fault had no effect, or a step failed.
    Failed(String),
    /// This machine lacks something that the scenario needs.
    Skipped(String),
}

/// The result of a scenario.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ScenarioResult {
    /// Its name, for `quorate-chaos run --only NAME`.
    pub name: String,
    /// What it tests.
    pub text: String,
    /// Its seed.
    pub seed: u64,
    /// Its outcome.
    #[serde(flatten)]
    pub outcome: ScenarioOutcome,
    /// The violations.
    pub violations: Vec<Broken>,
    /// Its figures.
    pub figures: Figures,
    /// How long it took, in milliseconds.
    pub wall_ms: u64,
    /// The command that runs it again.
    pub reproduce: String,
    /// The path of its history, relative to the results file.
    pub history: Option<String>,
}

/// A fault on the time axis.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct FaultBand {
    /// Its name.
    pub name: String,
    /// The affected nodes.
    pub nodes: Vec<u64>,
    /// Its start, in milliseconds since the start of the history.
    pub from_ms: u64,
    /// Its end.
    pub to_ms: u64,
    /// The proof that it had an effect.
    pub proof: String,
}

/// A time without a signature while a baker was waiting.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Gap {
    /// Its start, in milliseconds since the start of the history.
    pub from_ms: u64,
    /// Its end: the next signature.
    pub to_ms: u64,
}

impl Gap {
    /// Returns its length in milliseconds.
    pub const fn ms(&self) -> u64 {
        self.to_ms.saturating_sub(self.from_ms)
    }
}

/// The gap after a fault that ended or changed the leader.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct GapAfter {
    /// The name of the fault: [`KILL_LEADER`] or [`TRANSFER`].
    pub fault: String,
    /// The length of the gap, in milliseconds.
    pub ms: u64,
}

/// A measurement of the machine, in microseconds.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Measured {
    /// What was measured.
    pub what: String,
    /// The median.
    pub p50_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
}
