//! Runs commands with a timeout, either unattended or in a terminal whose prompts it answers.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use test_kit::wait_for_blocking;

/// Generous, because some commands wait 90 seconds for another signer to stop.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_mins(2);

/// How long to wait at an unknown prompt before pressing Ctrl-C.
const PROMPT_TIMEOUT: Duration = Duration::from_secs(3);

const CTRL_C: u8 = 3;

#[derive(Debug)]
pub(super) struct CommandOutput {
    pub(super) is_ok: bool,
    /// Standard output and standard error, interleaved.
    pub(super) text: String,
}

/// Runs shell commands that must succeed.
pub(super) fn sh(commands: &str) -> io::Result<()> {
    let status = Command::new("sh").args(["-ec", commands]).status()?;
    if !status.success() {
        return Err(io::Error::other(format!("`{commands}` failed")));
    }
    Ok(())
}

/// Finds a join command in `text`, and returns it without the program name.
pub(super) fn join_command(text: &str) -> Option<String> {
    text.split("quorate join ").skip(1).find_map(|rest| {
        let (address, code) = rest.split_once('\n')?.0.trim().split_once(' ')?;
        let is_code = code.len() >= 20 && !code.contains(char::is_lowercase);
        is_code.then(|| format!("join {address} {code}"))
    })
}

pub(super) fn run_unattended(line: &str) -> io::Result<CommandOutput> {
    let output = tempfile::NamedTempFile::new_in(".")?;
    let mut child = spawn(&format!("exec {line} </dev/null"), output.path())?;
    let is_ok = wait_or_kill(&mut child, COMMAND_TIMEOUT)?;
    let text = read(output.path());
    Ok(CommandOutput { is_ok, text })
}

/// Runs a command in a terminal and confirms every prompt. Presses Ctrl-C if the command waits for
/// other machines or the chain, or asks an unknown question.
pub(super) fn run_in_terminal(line: &str) -> io::Result<CommandOutput> {
    let output = tempfile::NamedTempFile::new_in(".")?;
    let line =
        format!("exec env --default-signal SHELL=/bin/sh script -qefc \"exec {line}\" /dev/null");
    let mut child = spawn(&line, output.path())?;
    let mut keyboard = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;

    let mut text = String::new();
    let mut changed_at = Instant::now();
    let mut answered = 0;
    let answer_prompts = || {
        let latest = read(output.path());
        if latest != text {
            text = latest;
            changed_at = Instant::now();
        }

        let questions = text
            .matches("(yes/no)")
            .chain(text.matches("[later]"))
            .count();
        if questions > answered {
            answered = questions;
            let wants_url = text.rfind("[later]") > text.rfind("(yes/no)");
            let answer = if wants_url { "\n" } else { "yes\n" };
            keyboard.write_all(answer.as_bytes()).ok();
        }

        let is_waiting =
            text.ends_with(": ") || text.contains("Waiting until the chain shows no signature");
        let is_stuck = is_waiting && changed_at.elapsed() > PROMPT_TIMEOUT;
        let has_exited = !matches!(child.try_wait(), Ok(None));
        has_exited || is_stuck || join_command(&text).is_some()
    };
    wait_for_blocking("the command to finish", COMMAND_TIMEOUT, answer_prompts).ok();

    // This fails if the command has already exited.
    keyboard.write_all(&[CTRL_C]).ok();
    let is_ok = wait_or_kill(&mut child, PROMPT_TIMEOUT)? || join_command(&text).is_some();
    let text = read(output.path());
    Ok(CommandOutput { is_ok, text })
}

/// Output goes to a file, because a node that the command starts would keep a pipe open.
fn spawn(line: &str, output: &Path) -> io::Result<Child> {
    let output = File::options().append(true).open(output)?;
    Command::new("sh")
        .args(["-c", line])
        .stdin(Stdio::piped())
        .stdout(output.try_clone()?)
        .stderr(output)
        .spawn()
}

/// Returns whether the process exited successfully within `limit`.
pub(super) fn wait_or_kill(child: &mut Child, limit: Duration) -> io::Result<bool> {
    wait_for_blocking("the process to exit", limit, || {
        !matches!(child.try_wait(), Ok(None))
    })
    .ok();
    child.kill()?;
    Ok(child.wait()?.success())
}

fn read(file: &Path) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).replace('\r', "")
}
