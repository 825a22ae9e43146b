//! Commands that run as a particular user, and that can be shown to the operator first.

use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fmt};

use nix::unistd::{Uid, User};
use node::exit::ExitError;
use tezos::sanitize::shell_quote;

use super::worker::exit_from_code;
use crate::Result;

const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// A complete command line, including any prefix that switches to another user.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct ShellCommand(Vec<String>);

/// The answer to a question about this machine, unless we couldn't look.
pub(crate) type Inspection<T> = Result<T, NotInspected>;

/// Something that we couldn't look at. It proves nothing, so it must neither pass a check nor
/// justify stopping a program.
#[derive(Clone, Debug)]
pub(crate) struct NotInspected {
    subject: String,
    reason: String,
}

impl NotInspected {
    pub(crate) fn new(subject: impl fmt::Display, reason: impl fmt::Display) -> Self {
        Self {
            subject: subject.to_string(),
            reason: reason.to_string().trim_end_matches('.').to_owned(),
        }
    }
}

impl fmt::Display for NotInspected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Quorate could not inspect {}: {}",
            self.subject, self.reason
        )
    }
}

impl From<NotInspected> for String {
    fn from(gap: NotInspected) -> Self {
        format!("{gap}.")
    }
}

impl ShellCommand {
    /// Creates a command that runs as `user`, so that root never executes another user's programs
    /// or writes to their files.
    pub(crate) fn for_user<'a>(user: Uid, words: impl IntoIterator<Item = &'a str>) -> Self {
        let mut line = switch_user_prefix(user);
        line.extend(words.into_iter().map(str::to_owned));
        Self(line)
    }

    pub(crate) fn run(&self) -> Result<String> {
        self.run_with_timeout(Duration::from_mins(10))
    }

    /// Runs a quick, read-only command that inspects `subject`.
    pub(super) fn query(&self, subject: &str) -> Inspection<String> {
        self.search(subject)?
            .ok_or_else(|| NotInspected::new(subject, format!("`{}` failed", self.text())))
    }

    /// Like `query`, for a command such as `grep`, which fails without a message if it finds
    /// nothing.
    pub(super) fn search(&self, subject: &str) -> Inspection<Option<String>> {
        match self.run_with_timeout(QUERY_TIMEOUT) {
            Ok(output) => Ok(Some(output)),
            Err(error) if error.message.is_empty() => Ok(None),
            Err(error) => Err(NotInspected::new(subject, error)),
        }
    }

    /// Runs the command with a time limit. It's detached from our terminal, because another user's
    /// program could otherwise read from the terminal or inject input.
    pub(crate) fn run_with_timeout(&self, timeout: Duration) -> Result<String> {
        let seconds = timeout.as_secs_f64().to_string();
        run(Command::new("setsid")
            .args(["--wait", "timeout", "--verbose", "-s", "KILL", &seconds])
            .args(&self.0)
            .current_dir("/"))
    }

    /// Returns the command, quoted for a shell.
    pub(crate) fn text(&self) -> String {
        Vec::from_iter(self.0.iter().map(shell_quote)).join(" ")
    }
}

fn switch_user_prefix(user: Uid) -> Vec<String> {
    if user == Uid::effective() {
        return Vec::new();
    }
    if let Some(account) = account(user) {
        // The operator may paste this command into a shell whose `PATH` lacks the system
        // directories.
        let runuser = if is_in_path("runuser") {
            "runuser"
        } else {
            "/sbin/runuser"
        };
        return [runuser, "-u", &account.name, "--"]
            .map(str::to_owned)
            .into();
    }

    // `runuser` needs an account, which the owner of a container's volume often lacks. Such a user
    // has no group either, so use 65534 (`nogroup`) rather than keep root's.
    let set_user = format!("--reuid={user}");
    ["setpriv", &set_user, "--regid=65534", "--clear-groups"]
        .map(str::to_owned)
        .into()
}

/// Runs a program and returns its standard output, or its standard error if it fails.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    // After a plain `su`, and in cron jobs, `PATH` lacks some of these.
    let mut path = env::var_os("PATH").unwrap_or_default();
    if !path.is_empty() {
        path.push(":");
    }
    path.push("/usr/sbin:/usr/bin:/sbin:/bin");

    let output = command
        .env("PATH", path)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| {
            ExitError::io(format!(
                "cannot run {}: {error}",
                command.get_program().display()
            ))
        })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }

    let error = String::from_utf8_lossy(&output.stderr);
    Err(ExitError::new(
        exit_from_code(output.status.code()),
        error.trim(),
    ))
}

/// Returns whether the operator's shell can find a program.
pub(crate) fn is_in_path(program: &str) -> bool {
    env::split_paths(&env::var_os("PATH").unwrap_or_default())
        .any(|dir| dir.join(program).is_file())
}

pub(crate) fn account(user: Uid) -> Option<User> {
    User::from_uid(user).ok()?
}
