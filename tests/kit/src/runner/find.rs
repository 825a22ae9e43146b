//! Builds the test binaries and lists their tests.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::Result;
use crate::plan;
use crate::process::Test;
use crate::suite::{self, Class, Suite};

/// Builds and lists the tests that [`select`] chooses. `programs` is the directory of our binaries,
/// and the fault-injection tests write to `results`.
pub(crate) fn all(
    suite: Suite,
    filters: &[String],
    programs: &Path,
    results: &Path,
) -> Result<Vec<Test>> {
    // The mutants need a second build of the whole node, for which CI has no time. For the same
    // reason, a filtered run only includes them on request.
    let has_mutants = if filters.is_empty() {
        suite == Suite::All
    } else {
        filters.iter().any(|filter| filter.contains("mutant"))
    };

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
    suite::check(tests.iter().map(|test| (test.name.as_str(), test.class)))?;

    select(tests, suite, filters)
}

/// Keeps the tests of any suite whose names contain one of the `filters`, or without filters, those
/// in `suite`.
fn select(mut tests: Vec<Test>, suite: Suite, filters: &[String]) -> Result<Vec<Test>> {
    if filters.is_empty() {
        tests.retain(|test| suite.has(test.class));
        return Ok(tests);
    }

    tests.retain(|test| match test.name.as_str() {
        // The report fails without the results of the scenarios, so it must not match by accident.
        plan::REPORT => filters.contains(&test.name),
        name => filters.iter().any(|filter| name.contains(filter)),
    });
    if tests.is_empty() {
        return Err(format!("no test's name contains any of {filters:?}").into());
    }
    Ok(tests)
}

fn build_tests(selection: &str) -> Result<Vec<Test>> {
    let build = "build --workspace --locked --message-format json-render-diagnostics";
    let mut cargo = Command::new("cargo");
    let built = output(cargo.args(build.split(' ').chain(selection.split(' '))))?;
    let shim = test_kit::shim_built_in(&built);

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
            if let Some(shim) = &shim {
                test.variables.push((test_kit::SHIM, shim.into()));
            }

            let reason = reasons.get(&name).map_or("", String::as_str);
            let ignore_reason = ignored.contains(&name).then_some(reason);
            test.class =
                Class::of(&test.name, ignore_reason).map_err(|error| format!("{name}: {error}"))?;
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

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(suite: Suite, filters: &[&str]) -> Result<Vec<String>> {
        let tests = [
            ("rules::reports_a_conflict", Suite::Quick),
            ("e2e::reports_an_outage", Suite::Rest),
            ("e2e::upgrades", Suite::All),
            (plan::REPORT, Suite::Rest),
        ];
        let tests = tests.map(|(name, suite)| {
            let mut test = Test::new(name, "true", [""]);
            test.class.suite = suite;
            test
        });

        let filters: Vec<_> = filters.iter().map(ToString::to_string).collect();
        let tests = select(tests.into(), suite, &filters)?;
        Ok(tests.into_iter().map(|test| test.name).collect())
    }

    #[test]
    fn a_filter_finds_tests_in_every_suite() {
        assert_eq!(
            selected(Suite::Quick, &[]).unwrap(),
            ["rules::reports_a_conflict"]
        );
        assert_eq!(
            selected(Suite::Quick, &["outage", "upgrade"]).unwrap(),
            ["e2e::reports_an_outage", "e2e::upgrades"]
        );
        selected(Suite::All, &["misspelled"]).unwrap_err();
    }

    #[test]
    fn a_filter_selects_the_report_only_by_its_full_name() {
        assert_eq!(
            selected(Suite::All, &["report"]).unwrap(),
            ["rules::reports_a_conflict", "e2e::reports_an_outage"]
        );
        assert_eq!(
            selected(Suite::All, &[plan::REPORT]).unwrap(),
            [plan::REPORT]
        );
    }
}
