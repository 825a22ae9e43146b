//! Tests the `lossyfs` executable and its control socket.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

/// A running `lossyfs` process. Dropping it kills the process and removes its mount.
struct Program {
    child: Child,
    directory: TempDir,
}

impl Drop for Program {
    fn drop(&mut self) {
        // Errors are expected if the test has already stopped the process.
        let _killed = self.child.kill();
        let _reaped = self.child.wait();
        let _unmounted = lossyfs::detach_below(self.directory.path());
    }
}

fn lossyfs() -> Command {
    Command::new(env!("CARGO_BIN_EXE_lossyfs"))
}

impl Program {
    fn start() -> Self {
        crate::test_mount::require_fuse();
        Self::start_in(tempfile::tempdir().unwrap(), "control")
    }

    fn start_in(directory: TempDir, control: &str) -> Self {
        fs::create_dir(directory.path().join("data")).unwrap();
        let mut child = lossyfs()
            .arg(directory.path().join("data"))
            .arg("--control")
            .arg(directory.path().join(control))
            .arg("--strict")
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        // The first line of output means that the file system is ready.
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        assert!(line.starts_with("mounted on "), "{line}");
        Self { child, directory }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join("data").join(name)
    }

    fn ctl(&self, command: &str) -> Output {
        lossyfs()
            .arg("ctl")
            .arg(self.directory.path().join("control"))
            .args(command.split(' '))
            .output()
            .unwrap()
    }

    fn json(&self, command: &str) -> Value {
        let output = self.ctl(command);
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }
}

fn is_mounted(directory: &Path) -> bool {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    mounts.contains(&format!(" {} ", directory.display()))
}

#[test]
#[ignore = "needs FUSE"]
fn a_power_cut_reports_how_much_was_lost() {
    let program = Program::start();
    fs::write(program.file("file"), [1; 1000]).unwrap();
    assert_eq!(program.json("stats")["pending_bytes"], 1000);

    assert_eq!(program.json("cut")["trigger"], "command");
    assert!(fs::read(program.file("file")).is_err());

    assert_eq!(program.json("reboot drop 7")["dropped_bytes"], 1000);
    assert!(!program.file("file").exists());
    assert_eq!(program.json("stats")["is_cut"], false);

    assert!(program.ctl("cut-at-fsync 1 after").status.success());
    let file = fs::File::create(program.file("file")).unwrap();
    assert!(file.sync_all().is_err());
    assert_eq!(program.json("wait-cut 5")["when"], "after");
}

#[test]
#[ignore = "needs FUSE"]
fn an_invalid_command_returns_an_error() {
    let program = Program::start();
    for (command, expected) in [
        ("explode", "unknown command \"explode\""),
        ("reboot never 1", "unknown mode never; use drop"),
        ("cut-at-fsync 0 before", "counted from 1"),
        ("eio-fsync many", "not a number"),
        ("slow 10 5", "10 ms exceeds the maximum of 5 ms"),
        ("wait-cut 0", "did not happen within"),
    ] {
        let output = program.ctl(command);
        assert_eq!(output.status.code(), Some(1), "{command}");
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(stderr.contains(expected), "{command}: {stderr}");
    }
}

#[test]
fn a_command_without_a_mount_fails() {
    let output = lossyfs().args(["ctl", "nowhere", "cut"]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("--control nowhere"), "{stderr}");
}

#[test]
#[ignore = "needs FUSE"]
fn a_command_waits_for_the_mount() {
    crate::test_mount::require_fuse();
    let directory = tempfile::tempdir().unwrap();
    let early_client = lossyfs()
        .arg("ctl")
        .arg(directory.path().join("control"))
        .arg("stats")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();

    let program = Program::start_in(directory, "control");
    assert!(early_client.wait_with_output().unwrap().status.success());
    drop(program);
}

/// Runs the first shell block of the README.
#[test]
#[ignore = "needs FUSE"]
fn the_example_in_the_readme_works() {
    crate::test_mount::require_fuse();
    let readme = include_str!("../../README.md");
    let block = readme
        .split("```sh\n")
        .nth(1)
        .unwrap()
        .split("```")
        .next()
        .unwrap();

    let directory = tempfile::tempdir().unwrap();
    let program = Path::new(env!("CARGO_BIN_EXE_lossyfs"));
    let path = std::env::var("PATH").unwrap();
    let path = format!("{}:{path}", program.parent().unwrap().display());
    let output = Command::new("sh")
        .args(["-c", block])
        .env("PATH", path)
        .current_dir(directory.path())
        .output()
        .unwrap();

    let stderr = String::from_utf8(output.stderr.clone()).unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(!stderr.contains("error: "), "{stderr}");

    let stdout = String::from_utf8(output.stdout).unwrap();
    for part in ["\"trigger\":\"fsync\"", "\"kept_ops\"", "total 0"] {
        assert!(stdout.contains(part), "{part} in {stdout}");
    }
}

/// Returns the error message of a mount that must fail.
fn mount_error(point: &Path, control: &Path) -> String {
    let output = lossyfs()
        .arg(point)
        .arg("--control")
        .arg(control)
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
#[ignore = "needs FUSE"]
fn the_socket_never_replaces_a_regular_file_or_symlink() {
    crate::test_mount::require_fuse();
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    fs::create_dir(&data).unwrap();
    let file = directory.path().join("thesis");
    fs::write(&file, "years of work").unwrap();
    let link = directory.path().join("link");
    std::os::unix::fs::symlink(&file, &link).unwrap();

    for control in [&file, &link] {
        let stderr = mount_error(&data, control);
        assert!(stderr.contains("is not a socket"), "{stderr}");
        assert!(stderr.contains(control.to_str().unwrap()), "{stderr}");
        assert!(control.symlink_metadata().is_ok());
    }
    assert_eq!(fs::read_to_string(&file).unwrap(), "years of work");
}

#[test]
#[ignore = "needs FUSE"]
fn the_mount_point_must_be_an_existing_directory() {
    crate::test_mount::require_fuse();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    fs::write(&file, "here").unwrap();
    let control = directory.path().join("control");

    for (point, expected) in [
        (file.clone(), "not a directory"),
        (directory.path().join("none"), "No such"),
    ] {
        let stderr = mount_error(&point, &control);
        assert!(stderr.contains(expected), "{stderr}");
        assert!(stderr.contains(point.to_str().unwrap()), "{stderr}");
        assert!(!is_mounted(&point) && !control.exists());
    }
    assert_eq!(fs::read_to_string(&file).unwrap(), "here");
}

#[test]
#[ignore = "needs FUSE"]
fn a_socket_on_the_mount_is_an_error() {
    crate::test_mount::require_fuse();
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    fs::create_dir_all(data.join("sub")).unwrap();
    let indirect = data.join("sub/../control");

    for control in [data.join("control"), data.join("sub/control"), indirect] {
        let stderr = mount_error(&data, &control);
        assert!(stderr.contains("is on the mount"), "{stderr}");
        assert!(!is_mounted(&data) && !control.exists());
    }
}

#[test]
#[ignore = "needs FUSE"]
fn only_an_unused_socket_is_replaced() {
    let program = Program::start();
    let other = tempfile::tempdir().unwrap();
    let control = program.directory.path().join("control");

    let stderr = mount_error(other.path(), &control);
    assert!(stderr.contains("another process is listening"), "{stderr}");
    assert_eq!(program.json("stats")["is_cut"], false);

    let dead = other.path().join("dead");
    drop(std::os::unix::net::UnixListener::bind(&dead).unwrap());
    let _second = Program::start_in(other, "dead");
}

#[test]
#[ignore = "needs FUSE"]
fn stop_removes_the_mount_and_the_socket() {
    let mut program = Program::start();
    let data = program.directory.path().join("data");
    assert!(is_mounted(&data));

    assert!(program.ctl("stop").status.success());
    assert!(program.child.wait().unwrap().success());
    assert!(!is_mounted(&data));
    assert!(!program.directory.path().join("control").exists());
}

#[test]
#[ignore = "needs FUSE"]
fn a_stale_mount_is_unmounted_and_returned() {
    for is_killed in [false, true] {
        let mut program = Program::start();
        let data = program
            .directory
            .path()
            .join("data")
            .canonicalize()
            .unwrap();
        if is_killed {
            program.child.kill().unwrap();
            program.child.wait().unwrap();
        }

        let detach = || lossyfs::detach_below(program.directory.path()).unwrap();
        assert_eq!(detach(), std::slice::from_ref(&data));
        assert!(!is_mounted(&data));
        assert!(detach().is_empty());
    }
}

#[test]
#[ignore = "needs FUSE"]
fn a_signal_removes_the_mount_and_the_socket() {
    for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 143)] {
        let mut program = Program::start();
        let pid = i32::try_from(program.child.id()).unwrap();
        kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();

        assert_eq!(program.child.wait().unwrap().code(), Some(code));
        assert!(!is_mounted(&program.directory.path().join("data")));
        assert!(!program.directory.path().join("control").exists());
    }
}
