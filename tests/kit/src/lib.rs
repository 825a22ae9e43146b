//! Helpers for the tests of all crates. With them, a test can say what this machine lacks: `make test`
//! then names it as skipped, and in CI as failed.

#![expect(
    clippy::exit,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "this is a part of each test"
)]

pub mod device;
pub mod hostile;
pub mod octez_node;
pub mod reference;
pub mod releases;
mod wait;

use std::env;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{self, Command};

pub use self::wait::{CheckResult, TimedOut, wait_for, wait_for_blocking};

/// The variable with the file for the reasons. Only `run-tests` sets it, which gives each test a
/// separate process.
pub const SKIPS: &str = "QUORATE_SKIPS";

/// Reports that a test, or a part of it, cannot run on this machine. The caller continues.
///
/// # Panics
/// Panics if the reason cannot be stored, because the test would count as passed.
pub fn skip(reason: &str) {
    println!("SKIP: {reason}");
    if let Some(path) = env::var_os(SKIPS) {
        let file = OpenOptions::new().create(true).append(true).open(&path);
        if let Err(error) = file.and_then(|mut file| writeln!(file, "{reason}")) {
            panic!("{}: {error}", path.display());
        }
    }
}

/// Skips the rest of a test.
///
/// # Panics
/// Panics with the reason under plain `cargo test`, where the process has other tests too.
pub fn cannot_run(reason: &str) -> ! {
    skip(reason);
    match env::var_os(SKIPS) {
        Some(_) => process::exit(0),
        None => panic!("{reason}"),
    }
}

/// Finds a program, also where Debian has those of administrators. Skips the rest of the test
/// without it.
pub fn need(program: &str) -> PathBuf {
    let path = env::var_os("PATH").unwrap_or_default();
    // Debian's upsd in /usr/sbin needs a system-wide configuration.
    let dirs = [PathBuf::from("/lib/nut")].into_iter().chain(env::split_paths(&path));
    dirs.chain([PathBuf::from("/usr/sbin")])
        .map(|dir| dir.join(program))
        .find(|file| file.is_file())
        .unwrap_or_else(|| cannot_run(&format!("{program} is not installed")))
}

/// Returns a command for a program that the test [needs](need).
pub fn command(program: &str) -> Command {
    Command::new(need(program))
}

/// Runs the calling test in a network namespace of its own, so that it can listen on a well-known port without affecting
/// other tests. Skips the test if this user can't create one.
///
/// # Panics
/// Panics if the test fails.
pub fn in_private_network(test: impl FnOnce()) {
    const INSIDE: &str = "QUORATE_PRIVATE_NETWORK";
    if env::var_os(INSIDE).is_some() {
        assert!(command("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
        return test();
    }

    let works = |options: &&str| command("unshare").args([options, "true"]).output().unwrap().status.success();
    let Some(options) = ["--net", "-rn"].into_iter().find(works) else {
        cannot_run("this user cannot create a network namespace");
    };

    // The test harness names each thread after its test.
    let thread = std::thread::current();
    let output = command("unshare")
        .arg(options)
        .arg(env::current_exe().unwrap())
        .args(["--exact", "--include-ignored", thread.name().unwrap()])
        .env(INSIDE, "yes")
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains("running 1 test"), "{report}");
}

/// Runs a command that downloads something. Skips the rest of the test if it fails or takes four
/// minutes, as it does without a network.
pub fn download(what: &str, command: &Command) {
    let mut limited = Command::new("timeout");
    limited.args(["--kill-after=5", "240"]);
    limited.arg(command.get_program()).args(command.get_args());
    limited.current_dir(command.get_current_dir().unwrap_or_else(|| Path::new(".")));
    if !limited.status().is_ok_and(|status| status.success()) {
        cannot_run(&format!("cannot download {what}"));
    }
}

/// Returns whether `part` is in `bytes`. A loop in a test is not optimized, and takes minutes for the
/// files of three nodes.
pub fn contains(bytes: &[u8], part: &[u8]) -> bool {
    memchr::memmem::find(bytes, part).is_some()
}

/// Returns where to create the directories of nodes: `wanted`, unless that leaves no room for the
/// path of a Unix socket, which has at most 107 bytes. `/tmp` may be a tmpfs, which nodes refuse.
pub fn place_for_nodes(wanted: &Path) -> &Path {
    match wanted.as_os_str().len() <= 50 {
        true => wanted,
        false => Path::new("/var/tmp"),
    }
}

/// Copies all files of a directory into another, which is created if it is missing. Leaves out sockets.
pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (kind, target) = (entry.file_type().unwrap(), to.join(entry.file_name()));
        if kind.is_dir() {
            copy(&entry.path(), &target);
        } else if kind.is_file() {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}
