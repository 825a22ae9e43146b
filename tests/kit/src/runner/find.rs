//! Builds the test binaries and lists their tests.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::Result;
use crate::plan;
use crate::process::Test;
use crate::suite::{Class, Suite};

/// Builds and lists the tests in `suite` whose names contain one of the `filters`, or all of them
/// without filters. `programs` is the directory of our binaries, and the fault-injection tests
/// write to `results`.
pub(crate) fn all(
    suite: Suite,
    filters: &[String],
    programs: &Path,
    results: &Path,
) -> Result<Vec<Test>> {
    // The mutants need a second build of the whole node, for which CI has no time. For the same
    // reason, a filtered run only includes them on request.
    let wants_mutants =
        filters.is_empty() || filters.iter().any(|filter| filter.contains("mutant"));
    let has_mutants = suite == Suite::All && wants_mutants;

    // Build the mutants first, so that the normal build overwrites their `quorate-chaos` binary.
    let mut tests = Vec::new();
    if has_mutants {
        for mut test in build_tests("--features chaos/mutants --test mutants")? {
            test.class.suite = Suite::All;
            test.variables.push(("QUORATE_CHAOS_OUT", results.into()));
            tests.push(test);
        }
    }
    tests.extend(build_tests("--all-targets")?);
    let doc = "test --workspace --locked --doc --no-fail-fast".split(' ');
    tests.push(Test::new("examples in doc comments", "cargo", doc));
    tests.push(report(&programs.join("quorate-chaos"), results));
    plan::check(tests.iter().map(|test| test.name.as_str()))?;

    tests.retain(|test| {
        filters.is_empty() || filters.iter().any(|filter| test.name.contains(filter))
    });
    if tests.is_empty() {
        return Err(format!("no test's name contains any of {filters:?}").into());
    }

    tests.retain(|test| suite.has(test.class));
    if tests.is_empty() {
        return Err(
            "the matching tests belong to another suite; use `make test-all` with the same ONLY"
                .into(),
        );
    }
    Ok(tests)
}

fn build_tests(selection: &str) -> Result<Vec<Test>> {
    let build = "build --workspace --locked --message-format json-render-diagnostics";
    let mut cargo = Command::new("cargo");
    let built = output(cargo.args(build.split(' ').chain(selection.split(' '))))?;

    let mut tests = Vec::new();
    for line in built.lines() {
        let message: Value = serde_json::from_str(line)?;
        if message.pointer("/profile/test") != Some(&Value::Bool(true)) {
            continue;
        }

        let text = |pointer| message.pointer(pointer).and_then(Value::as_str);
        let (Some(program), Some(target), Some(manifest)) = (
            text("/executable"),
            text("/target/name"),
            text("/manifest_path"),
        ) else {
            continue;
        };

        let ignored = list(program, "--ignored")?;
        let reasons = ignore_reasons(program)?;
        for name in list(program, "--include-ignored")? {
            // Other tests start this function as their child process. On its own, it does nothing.
            if name.ends_with("subprocess_main") {
                continue;
            }

            let options = ["--exact", "--include-ignored", "--nocapture", &name];
            let mut test = Test::new(format!("{target}::{name}"), program, options);
            test.dir = Path::new(manifest).with_file_name("");
            if ignored.contains(&name) {
                let reason = reasons.get(&name).map_or("", String::as_str);
                test.class = Class::parse(reason).map_err(|error| format!("{name}: {error}"))?;
            }
            tests.push(test);
        }
    }
    Ok(tests)
}

/// Returns the names of the tests that a binary would run with the given option.
fn list(program: &str, selection: &str) -> Result<Vec<String>> {
    let listing = output(Command::new(program).args(["--list", "--format", "terse", selection]))?;
    Ok(listing
        .lines()
        .filter_map(|line| line.strip_suffix(": test"))
        .map(str::to_owned)
        .collect())
}

/// Returns the reason in each test's `#[ignore]` attribute. `--list` omits the reasons, whereas
/// `--bench` prints them without running any test.
fn ignore_reasons(program: &str) -> Result<BTreeMap<String, String>> {
    let listing = output(Command::new(program).args(["--bench", "--color", "never"]))?;

    let mut reasons = BTreeMap::new();
    for line in listing
        .lines()
        .filter_map(|line| line.strip_prefix("test "))
    {
        // Rust's harness prints `ignored, REASON`, and libtest-mimic prints `ignored (REASON)`.
        if let Some((name, reason)) = line.split_once(" ... ignored") {
            let reason = reason.trim_matches([',', ' ', '(', ')']);
            reasons.insert(name.trim_end().to_owned(), reason.to_owned());
        }
    }
    Ok(reasons)
}

/// Returns the final step, which combines the results of all fault-injection tests.
fn report(chaos: &Path, results: &Path) -> Test {
    let script = OsStr::new(r#"exec "$0" report "$1"/*.json"#);
    let mut test = Test::new(
        plan::REPORT,
        "sh",
        [
            OsStr::new("-c"),
            script,
            chaos.as_os_str(),
            results.as_os_str(),
        ],
    );
    test.class.suite = Suite::Rest;
    test
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("cannot start {command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?} failed with {}", output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
