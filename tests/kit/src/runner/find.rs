//! Finds the tests: those of cargo, the simulated schedules, the scenarios with real nodes, and the
//! runs of the clumsy operator.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::Result;
use crate::plan::{self, Suite};
use crate::process::Test;

/// Compiles the tests of a suite. `programs` has our programs; `results` gets the results of the
/// fault tests.
pub(crate) fn all(suite: Suite, programs: &Path, results: &Path) -> Result<Vec<Test>> {
    let mut tests = Vec::new();
    // The mutants come first, because they leave a `quorate-chaos` behind that contains them.
    if suite != Suite::Quick {
        for mut test in of_cargo("--features chaos/mutants --test mutants")? {
            test.name.insert_str(0, "chaos-");
            test.variables = vec![("QUORATE_CHAOS_OUT", results.into())];
            tests.push(test);
        }
    }
    tests.extend(of_cargo("--all-targets")?);
    let doc = "test --workspace --locked --doc --no-fail-fast".split(' ');
    tests.push(Test::new("examples in doc comments", "cargo", doc));
    tests.extend(of_chaos(&programs.join("quorate-chaos"), results)?);
    if suite != Suite::Quick {
        plan::check(tests.iter().map(|test| test.name.as_str()))?;
    }
    tests.retain(|test| suite.has(&test.name));
    Ok(tests)
}

fn of_cargo(selection: &str) -> Result<Vec<Test>> {
    let build = "build --workspace --locked --message-format json-render-diagnostics";
    let mut cargo = Command::new("cargo");
    let built = output(cargo.args(build.split(' ').chain(selection.split(' '))))?;
    let mut tests = Vec::new();
    for line in built.lines() {
        let message: Value = serde_json::from_str(line)?;
        let text = |pointer| message.pointer(pointer).and_then(Value::as_str);
        let (Some(Value::Bool(true)), Some(program), Some(target), Some(manifest)) =
            (message.pointer("/profile/test"), text("/executable"), text("/target/name"), text("/manifest_path"))
        else {
            continue;
        };
        let list = output(Command::new(program).args(["--list", "--format", "terse"]))?;
        for name in list.lines().filter_map(|it| it.strip_suffix(": test")) {
            let options = ["--exact", "--include-ignored", "--nocapture", name];
            let mut test = Test::new(format!("{target}::{name}"), program, options);
            test.dir = Path::new(manifest).with_file_name("");
            tests.push(test);
        }
    }
    Ok(tests)
}

fn of_chaos(chaos: &Path, results: &Path) -> Result<Vec<Test>> {
    let schedules = plan::SCHEDULES.map(|options| {
        let words = ["sim"].into_iter().chain(options.split(' '));
        Test::new(format!("chaos-sim::{options}"), chaos, words)
    });
    let list = output(Command::new(chaos).args(["run", "--list"]))?;
    let names = list.lines().filter_map(|line| line.split('\t').next());
    let scenarios = names.map(str::trim_end).map(|name| {
        let words = ["run", "--seed", plan::SCENARIO_SEED, "--only", name];
        Test::new(format!("chaos-run::{name}"), chaos, words)
    });
    let mut tests: Vec<Test> = schedules.into_iter().chain(scenarios).collect();
    for (number, test) in tests.iter_mut().enumerate() {
        let file = results.join(format!("{number:03}.json"));
        test.words.extend(["--results".into(), file.into()]);
    }
    tests.extend(plan::OPERATORS.map(|(name, steps)| {
        let words = ["operator", "--steps", steps];
        Test::new(format!("chaos-operator::{name}"), chaos, words)
    }));
    let report = ["-c", r#"exec "$0" report "$1"/*.json"#]
        .map(OsStr::new)
        .into_iter()
        .chain([chaos, results].map(Path::as_os_str));
    tests.push(Test::new(plan::REPORT, "sh", report));
    Ok(tests)
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("cannot start {command:?}: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout)?),
        false => Err(format!("{command:?} ended with {}", output.status).into()),
    }
}
