//! Lets a test state what it needs from the machine, such as root or SoftHSM.
//!
//! Such a test must also be marked `#[ignore = "needs ..."]`, so that plain `cargo test` passes on
//! any machine. `run-tests` runs ignored tests too, and fails any test that has a requirement but
//! lacks the attribute.
//!
//! **Invariant:** a test with an unmet requirement is never reported as passed. It fails under
//! `cargo test`, and `run-tests` reports it as skipped.

use std::env;
use std::fmt::Display;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{self, Command};

/// The environment variable with the file in which `run-tests` collects a test's requirements.
pub const NEEDS: &str = "QUORATE_NEEDS";

/// The environment variable with the file in which `run-tests` collects the reasons for skipping a
/// test.
pub const SKIPS: &str = "QUORATE_SKIPS";

/// Programs that we expect on any development machine, so they are no reason to ignore a test.
const COMMON_PROGRAMS: [&str; 5] = ["bash", "curl", "script", "timeout", "unshare"];

/// Ends the test unless `what` is available.
pub fn require(what: &str, is_available: bool) {
    require_some(what, is_available.then_some(()));
}

/// Returns the result of looking for `what`, or ends the test if it wasn't found.
pub fn require_some<T>(what: &str, found: Option<T>) -> T {
    append_line(NEEDS, what);
    found.unwrap_or_else(|| abandon(what))
}

/// Like [`require_some`], for a check that can explain what is wrong.
pub fn require_ok<T>(what: &str, found: Result<T, impl Display>) -> T {
    append_line(NEEDS, what);
    found.unwrap_or_else(|error| abandon(&format!("{what} ({error})")))
}

/// Ends the test unless it is running as root.
pub fn require_root() {
    require("root", rustix::process::geteuid().is_root());
}

/// Returns the path of a program, or ends the test if it isn't installed.
pub fn need(program: &str) -> PathBuf {
    // /lib/nut comes first, because Debian's upsd in /usr/sbin needs a system-wide configuration.
    let mut dirs = vec![PathBuf::from("/lib/nut")];
    dirs.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    dirs.push(PathBuf::from("/usr/sbin"));

    if !COMMON_PROGRAMS.contains(&program) {
        append_line(NEEDS, program);
    }
    dirs.iter()
        .map(|dir| dir.join(program))
        .find(|file| file.is_file())
        .unwrap_or_else(|| abandon(program))
}

/// Returns a command for a program that the test [needs](need).
pub fn command(program: &str) -> Command {
    Command::new(need(program))
}

/// Runs a command that downloads `what`. Ends the test if that fails or takes four minutes, as it
/// does without a network.
pub fn download(what: &str, command: &Command) {
    let mut limited = Command::new("timeout");
    limited.args(["--kill-after=5", "240"]);
    limited.arg(command.get_program()).args(command.get_args());
    limited.current_dir(command.get_current_dir().unwrap_or_else(|| Path::new(".")));
    require(what, limited.status().is_ok_and(|status| status.success()));
}

/// Tells `run-tests` that the test was skipped, and returns `false` if `run-tests` didn't start it.
/// This is for `quorate-chaos`, which continues with its other scenarios. Ordinary tests use
/// [`require`].
#[must_use = "unless the skip was recorded, a successful exit counts as a pass"]
pub fn record_skip(reason: &str) -> bool {
    println!("SKIP: {reason}");
    append_line(SKIPS, reason)
}

fn abandon(missing: &str) -> ! {
    // Exiting is safe because `run-tests` gives each test its own process.
    if record_skip(&format!("needs {missing}")) {
        process::exit(0);
    }
    panic!("this test needs {missing}; see docs/dev/testing.md");
}

/// Appends to the file that an environment variable names. Returns whether the variable is set.
fn append_line(variable: &str, line: &str) -> bool {
    let Some(path) = env::var_os(variable) else {
        return false;
    };

    let mut file = OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .unwrap();
    file.write_all(format!("{line}\n").as_bytes()).unwrap();
    true
}
