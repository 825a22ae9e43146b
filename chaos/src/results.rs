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
    pub measured: Vec<Measurement>,
}

/// A range of simulated seeds.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Simulation {
    pub first_seed: u64,
    /// The number of seeds.
    pub seeds: u64,
    /// The duration of each schedule, in milliseconds of virtual time.
    pub virtual_ms: u64,
    /// How long the whole range took, in milliseconds.
    pub wall_ms: u64,
    pub schedules_per_minute: u64,
    /// A hash of all histories, which shows whether two runs were identical.
    pub trace_hash: String,
    pub failing: Vec<FailingSeed>,
    /// How often each situation occurred, for example a fault or a refusal.
    pub coverage: BTreeMap<String, u64>,
    /// The command that runs the range again.
    pub reproduce: String,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct FailingSeed {
    pub seed: u64,
    pub violations: Vec<ViolationRecord>,
    /// The command that runs the seed again.
    pub reproduce: String,
}

/// A violation of an invariant.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ViolationRecord {
    /// The invariant: `I1` to `I14`, or `evidence`.
    pub invariant: String,
    /// Milliseconds since the start of the history.
    pub at_ms: u64,
    /// What happened.
    pub text: String,
}

/// The result of searching for a [mutant](rules::mutant).
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MutantResult {
    pub name: String,
    /// The first violation that the mutant caused.
    pub text: String,
    /// The number of seeds.
    pub seeds: u64,
    /// How many of them caught it.
    pub caught: u64,
    /// The first seed that caught it.
    pub needed: Option<u64>,
    /// The invariants that detected it, most frequent first.
    pub invariants: Vec<String>,
    /// The command that repeats the search.
    pub reproduce: String,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "outcome", content = "reason", rename_all = "snake_case")]
pub enum ScenarioOutcome {
    /// The faults had an effect, and all invariants held.
    Held,
    /// The scenario deliberately exceeded Quorate's fault model, and the checker detected it.
    FoundAsExpected(String),
    /// An invariant was violated.
    Broken,
    /// The scenario proves nothing: a fault had no effect, or a step failed.
    Failed(String),
    /// This machine lacks something that the scenario needs.
    Skipped(String),
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ScenarioResult {
    /// Its name, for `quorate-chaos run --only NAME`.
    pub name: String,
    /// What it tests.
    pub text: String,
    pub seed: u64,
    #[serde(flatten)]
    pub outcome: ScenarioOutcome,
    pub violations: Vec<ViolationRecord>,
    pub figures: Figures,
    /// How long it took, in milliseconds.
    pub wall_ms: u64,
    /// The command that runs it again.
    pub reproduce: String,
    /// The path of its history, relative to the results file.
    pub history: Option<String>,
}

/// The interval during which a fault was active.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct FaultBand {
    pub name: String,
    /// The affected nodes.
    pub nodes: Vec<u64>,
    /// Its start, in milliseconds since the start of the history.
    pub from_ms: u64,
    pub to_ms: u64,
    /// The proof that it had an effect.
    pub proof: String,
}

/// A period without a signature while a baker was waiting.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Gap {
    /// Its start, in milliseconds since the start of the history.
    pub from_ms: u64,
    /// Its end: the next signature.
    pub to_ms: u64,
}

impl Gap {
    pub const fn ms(&self) -> u64 {
        self.to_ms.saturating_sub(self.from_ms)
    }
}

/// The signing gap after the leader was killed or shut down.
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
pub struct Measurement {
    pub what: String,
    pub p50_us: u64,
    pub p99_us: u64,
}
