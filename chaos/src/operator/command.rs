//! Runs commands, each with a deadline.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use test_kit::wait_for_blocking;

/// How long a command may take. Some wait half a minute for a node.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a terminal may show a question that the operator cannot answer.
const PROMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a command.
#[derive(Debug)]
pub(super) struct CommandOutput {
    pub(super) is_ok: bool,
    /// Both outputs.
    pub(super) text: String,
}

/// Runs shell commands that must succeed.
pub(super) fn sh(commands: &str) -> io::Result<()> {
    let status = Command::new("sh").args(["-ec", commands]).status()?;
    let failed = || io::Error::other(format!("`{commands}` failed"));
    status.success().then_some(()).ok_or_else(failed)
}

/// Returns the words from `join` on, if a command has printed the line for other machines.
pub(super) fn join_command(text: &str) -> Option<String> {
    text.split("quorate join ").skip(1).find_map(|rest| {
        let (address, code) = rest.split_once('\n')?.0.trim().split_once(' ')?;
        let is_code = code.len() >= 20 && !code.contains(char::is_lowercase);
        is_code.then(|| format!("join {address} {code}"))
    })
}

/// Runs a command line without a terminal.
pub(super) fn run_unattended(line: &str) -> io::Result<CommandOutput> {
    let output = tempfile::NamedTempFile::new_in(".")?;
    let mut child = spawn(&format!("exec {line} </dev/null"), output.path())?;
    let is_ok = wait_or_kill(&mut child, COMMAND_TIMEOUT)?;
    let text = read(output.path());
    Ok(CommandOutput { is_ok, text })
}

/// Runs a command line in a terminal, and says yes to everything. Presses Ctrl-C when the command waits for other
/// machines or for the chain, or has another question.
pub(super) fn run_in_terminal(line: &str) -> io::Result<CommandOutput> {
    let output = tempfile::NamedTempFile::new_in(".")?;
    let line =
        format!("exec env --default-signal SHELL=/bin/sh script -qefc \"exec {line}\" /dev/null");
    let mut child = spawn(&line, output.path())?;
    let mut keys = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let (mut text, mut changed, mut answered) = (String::new(), Instant::now(), 0);
    let answer_prompts = || {
        let now = read(output.path());
        if now != text {
            (text, changed) = (now, Instant::now());
        }
        let questions = text
            .matches("(yes/no)")
            .chain(text.matches("[later]"))
            .count();
        if questions > answered {
            answered = questions;
            let wants_url = text.rfind("[later]") > text.rfind("(yes/no)");
            keys.write_all(if wants_url { b"\n" } else { b"yes\n" })
                .ok();
        }
        let waits =
            text.ends_with(": ") || text.contains("Waiting until the chain shows no signature");
        let has_ended = !matches!(child.try_wait(), Ok(None));
        has_ended || join_command(&text).is_some() || waits && changed.elapsed() > PROMPT_TIMEOUT
    };
    wait_for_blocking("the command to finish", COMMAND_TIMEOUT, answer_prompts).ok();
    // This fails if the command has ended.
    keys.write_all(&[3]).ok();
    let is_ok = wait_or_kill(&mut child, PROMPT_TIMEOUT)? || join_command(&text).is_some();
    let text = read(output.path());
    Ok(CommandOutput { is_ok, text })
}

/// The output is a file, because a pipe would stay open in a node that the command starts.
fn spawn(line: &str, output: &Path) -> io::Result<Child> {
    let (output, mut shell) = (
        File::options().append(true).open(output)?,
        Command::new("sh"),
    );
    shell.args(["-c", line]).stdin(Stdio::piped());
    shell.stdout(output.try_clone()?).stderr(output).spawn()
}

/// Waits for a process, and kills it if it is late. Returns whether it has succeeded.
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
