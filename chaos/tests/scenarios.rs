//! Registers the fault-injection scenarios as Cargo tests: simulated schedules, faults on real
//! nodes and operator errors.
//!
//! Each test runs `quorate-chaos` in a child process, because a scenario needs the main thread and
//! its own signal handlers.

use std::mem;
use std::process::{Command, ExitCode};

use chaos::results::results_dir;
use libtest_mimic::{Arguments, Completion, Failed, Trial};

/// The options of each run of `quorate-chaos sim`, and its suite. For `make test`, `simulation.rs`
/// samples every theme.
const SCHEDULES: [(&str, &str); 15] = [
    ("--seed 1 --count 10", IN_REST),
    ("--theme shares --seed 1 --count 5", IN_REST),
    ("--seed 11 --count 30", IN_REST),
    ("--seed 41 --count 40", IN_ALL),
    ("--seed 81 --count 40", IN_ALL),
    ("--seed 121 --count 40", IN_ALL),
    ("--seed 161 --count 40", IN_ALL),
    ("--theme shares --seed 6 --count 15", IN_REST),
    ("--theme devices --count 8", IN_REST),
    ("--theme bakers --count 20", IN_REST),
    ("--theme slow --count 12", IN_REST),
    ("--theme slow --seed 13 --count 8", IN_REST),
    ("--theme combined --count 30", IN_REST),
    ("--theme traitor --count 60", IN_ALL),
    ("--theme rivals --seed 19 --count 14", IN_REST),
];

/// A fixed seed gives every run the same faults. `make chaos-long` uses new seeds.
const SCENARIO_SEED: &str = "11";

/// Ignore reasons that assign a scenario to a suite other than `make test`.
const IN_REST: &str = "in test-rest";
const IN_ALL: &str = "in test-all";

/// The only scenario that `make test` runs.
const QUICK_SCENARIO: &str = "power cut of all three";

/// The scenarios that `make test-rest` runs. Each keeps a core busy, so CI has time only for a
/// sample of the kinds of fault. The others are in `make test-all`.
const SAMPLED_SCENARIOS: [&str; 10] = [
    "power cut of the leader",
    "power cut during a snapshot",
    "failed fsync",
    "full disk",
    "one lying disk",
    // No other scenario expects a violation, so this one proves that the checker can detect it.
    "two lying disks",
    "partial partition behind HAProxy",
    "data directory restored from an older copy",
    "wall clocks jump and drift",
    "leader paused for 5 s",
];

/// The name and steps of each run of `quorate-chaos operator`. `make chaos-operator` plays random
/// steps.
const OPERATOR_RUNS: [(&str, &str); 12] = [
    (
        "an old signer bridges the outage, and is still running during the recovery",
        "1 script 1,2,3; 2 wait 1; 3 reinstall 1,2,3; 4 old-signer 1; 5 setup-backup 1 @2",
    ),
    (
        "both machines with devices are lost, and return",
        "0 devices 3; 1 script 1,2,3; 2 wait 1; 3 off 1,2; 4 setup 3; 5 wait 1",
    ),
    (
        "a restored node meets the cluster that has recovered it",
        "1 script 1; 2 wait 1; 3 off 1; 4 setup-backup 2 @2; 5 wait 1; 6 restore 1 @1",
    ),
    (
        "the load balancer still points at an abandoned second cluster",
        "1 script 1,2,3; 2 wait 1; 3 off 1,2,3; 4 script 4; 5 reinstall 4",
    ),
    (
        "the only remaining node has been fenced",
        "1 script 1; 2 wait 1; 3 off 1; 4 setup-backup 2 @2; 5 on 1; 6 wait 2; 7 reinstall 2",
    ),
    (
        "the only key was disabled before a recovery",
        "1 script 1,2,3; 2 wait 1; 3 disable 3; 4 reinstall 2,1; 5 advice 3; 6 reinstall 3",
    ),
    (
        "a reinstalled node runs the script again",
        "1 script 1,2,3; 2 wait 1; 3 reinstall 1; 4 script 1",
    ),
    (
        "provisioning is repeated after the key was disabled",
        "1 script 1; 2 wait 1; 3 apply 1; 4 disable 1; 5 replay 1; 6 replay 1; 7 replay 1",
    ),
    (
        "the first node is restored to the time when it was alone",
        "1 script 1; 2 wait 1; 3 invite 1,2,3; 4 restore 1 @2; 5 invite 3,4",
    ),
    (
        "the lost cluster of a threshold key returns",
        "1 split 1,2,3; 2 wait 1; 3 off 1,2,3; 4 setup-backup 4,5,6 @2; 5 wait 1",
    ),
    (
        "the lost cluster of a threshold key signs before its replacement",
        "1 split 1,2,3; 2 wait 1; 3 off 1,2,3; 4 setup-backup 4,5,6 @2; 5 on 1,2,3; 6 wait 1",
    ),
    (
        "the previous release is upgraded, lost and restored",
        "1 earlier 1,2,3; 2 script 1,2,3; 3 wait 1; 4 upgrade 1,2; 5 off 1,2,3; 6 setup-backup 4 @3; 7 restore 1,2 @3",
    ),
];

struct Scenario {
    name: String,
    command: Command,
    /// Why plain `cargo test` doesn't run it.
    ignore_reason: Option<String>,
}

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();

    let mut scenarios = Vec::new();
    scenarios.extend(SCHEDULES.map(|(options, suite)| Scenario::simulated(options, suite)));
    scenarios
        .extend(chaos::real::catalog().map(|(name, needs)| Scenario::on_real_nodes(name, &needs)));

    // `quorate-chaos report` combines these files, in order.
    for (number, scenario) in scenarios.iter_mut().enumerate() {
        let file = results_dir().join(format!("results/{number:03}.json"));
        scenario.command.arg("--results").arg(file);
    }
    scenarios.extend(OPERATOR_RUNS.map(|(name, steps)| Scenario::operator(name, steps)));

    for chosen in SAMPLED_SCENARIOS.into_iter().chain([QUICK_SCENARIO]) {
        assert!(
            chaos::real::catalog().any(|(name, _)| name == chosen),
            "there is no scenario {chosen:?}"
        );
    }

    // `run-tests` reads the ignore reasons with `--bench`, which runs no test. Unlike Rust's own
    // harness, this one would omit them.
    if mem::take(&mut arguments.bench) {
        scenarios.retain(|scenario| scenario.ignore_reason.is_some());
    }

    let trials = scenarios
        .into_iter()
        .map(|scenario| scenario.into_trial(&arguments))
        .collect();
    libtest_mimic::run(&arguments, trials).exit_code()
}

impl Scenario {
    fn simulated(options: &str, suite: &str) -> Self {
        let mut command = quorate_chaos();
        command.arg("sim").args(options.split(' '));
        Self {
            name: format!("sim::{options}"),
            command,
            ignore_reason: Some(suite.to_owned()),
        }
    }

    fn on_real_nodes(name: &str, needs: &[&str]) -> Self {
        let mut command = quorate_chaos();
        command.args(["run", "--seed", SCENARIO_SEED, "--only", name]);

        let suite = match name {
            QUICK_SCENARIO => None,
            _ if SAMPLED_SCENARIOS.contains(&name) => Some(IN_REST.to_owned()),
            _ => Some(IN_ALL.to_owned()),
        };
        let needs = (!needs.is_empty()).then(|| format!("needs {}", needs.join(", ")));
        let reasons: Vec<_> = suite.into_iter().chain(needs).collect();
        Self {
            name: format!("run::{name}"),
            command,
            ignore_reason: (!reasons.is_empty()).then(|| reasons.join("; ")),
        }
    }

    fn operator(name: &str, steps: &str) -> Self {
        let mut command = quorate_chaos();
        command.args(["operator", "--steps", steps]);

        Self {
            name: format!("operator::{name}"),
            command,
            ignore_reason: Some(format!("{IN_REST}; needs root and HAProxy")),
        }
    }

    fn into_trial(self, arguments: &Arguments) -> Trial {
        let Self {
            name,
            command,
            ignore_reason,
        } = self;
        let is_ignored = ignore_reason.is_some();

        // The harness only prints a reason when a test ignores itself at run time.
        if let Some(reason) = ignore_reason
            && !(arguments.ignored || arguments.include_ignored)
        {
            return Trial::ignorable_test(name, || Ok(Completion::ignored_with(reason)));
        }

        let show_output = arguments.nocapture;
        Trial::test(name, move || run(command, show_output)).with_ignored_flag(is_ignored)
    }
}

fn quorate_chaos() -> Command {
    Command::new(env!("CARGO_BIN_EXE_quorate-chaos"))
}

fn run(mut command: Command, show_output: bool) -> Result<(), Failed> {
    let output = if show_output {
        command.spawn()?.wait_with_output()?
    } else {
        command.output()?
    };
    if output.status.success() {
        return Ok(());
    }

    let log = [output.stdout, output.stderr].concat();
    Err(format!(
        "{command:?} failed ({})\n{}",
        output.status,
        String::from_utf8_lossy(&log)
    )
    .into())
}
