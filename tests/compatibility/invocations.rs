//! Scripts written for a release keep working, with the same exit codes.
//!
//! `tests/invocations` contains one script per topic. Running them against the newest release
//! proves that the expectations are real, and `tests/scripts/check-released.sh` prevents later
//! edits.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use test_kit::releases::Release;

use crate::support::world::{directory, quorate};

macro_rules! frozen_scripts {
    ($($test:ident: $script:literal,)*) => {
        const SCRIPTS: &[&str] = &[$($script),*];

        mod current_build_passes {
            $(#[test]
            #[ignore = "needs Node.js and user namespaces"]
            fn $test() {
                super::run_on_current_build(concat!("invocations/", $script));
            })*
        }

        mod release_passes {
            $(#[test]
            #[ignore = "in test-all; needs a release, Node.js and user namespaces"]
            fn $test() {
                super::run_on_release(concat!("invocations/", $script));
            })*
        }
    };
}

frozen_scripts! {
    cached_key: "cached-key.sh",
    commands: "commands.sh",
    key_split: "key-split.sh",
    old_signer: "old-signer.sh",
    recovery: "recovery.sh",
    safety_stops: "safety-stops.sh",
    several_keys: "several-keys.sh",
}

#[test]
fn every_frozen_script_has_a_test_r34() {
    for entry in fs::read_dir(tests_dir().join("invocations")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        assert!(SCRIPTS.contains(&name.as_str()), "add {name} to this file");
    }
}

#[test]
#[ignore = "needs Node.js and user namespaces"]
fn risky_invocations_warn_and_a_signer_with_our_key_fails_the_check() {
    run_on_current_build("compatibility/invocations/warnings.sh");
}

#[test]
#[ignore = "needs Node.js and user namespaces"]
fn an_omitted_option_is_never_the_dangerous_choice_r54() {
    run_on_current_build("compatibility/invocations/defaults.sh");
}

#[test]
#[ignore = "needs Node.js and user namespaces"]
fn check_and_setup_advise_reinstalling_the_version_that_wrote_the_data() {
    run_on_current_build("compatibility/invocations/newer-data.sh");
}

fn run_on_current_build(script: &str) {
    if let Err(log) = run_script(script, quorate().as_ref()) {
        panic!("{script} failed:\n{log}");
    }
}

/// A release gets a second attempt, because one pass proves the expectations, and a race in a
/// released binary can't be fixed.
fn run_on_release(script: &str) {
    let program = test_kit::require_ok("a release", Release::newest().binary());
    if let Err(first) = run_script(script, &program)
        && let Err(second) = run_script(script, &program)
    {
        panic!("{script} failed twice:\n{first}\n{second}");
    }
}

fn tests_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests")
}

/// Runs a script, given by its path below `tests`, against `program`. The error is its output.
fn run_script(script: &str, program: &Path) -> Result<(), String> {
    for tool in ["curl", "ip", "node", "pkill", "script"] {
        test_kit::need(tool);
    }
    test_kit::require(
        "user namespaces",
        in_namespaces("true").status().unwrap().success(),
    );

    let tests = tests_dir();
    let dir = directory();
    let output = in_namespaces("bash")
        .arg(tests.join("compatibility/invocations/harness.sh"))
        .arg(tests.join(script))
        .env("QUORATE", program)
        .current_dir(dir.path())
        .output()
        .unwrap();

    if output.status.success() {
        return Ok(());
    }

    let log = [output.stdout, output.stderr].concat();
    Err(String::from_utf8_lossy_owned(log))
}

fn in_namespaces(program: &str) -> Command {
    let mut command = test_kit::command("timeout");
    command
        .args(["--verbose", "--signal=KILL", "600"])
        .arg(test_kit::need("unshare"));
    command.args([
        "--map-root-user",
        "--net",
        "--pid",
        "--mount-proc",
        "--kill-child",
        program,
    ]);
    command
}
