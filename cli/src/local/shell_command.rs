//! Commands that run as a particular user, and that can be shown to the operator first.

use std::process::Command;
use std::time::Duration;

use nix::unistd::{Uid, User};
use tezos::sanitize::shell_quote;

use super::machine::run;
use crate::Result;

/// A complete command line, including any prefix that switches to another user.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct ShellCommand(Vec<String>);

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

    /// Runs a quick, read-only command. Its output is empty if it fails.
    pub(super) fn query(&self) -> String {
        self.run_with_timeout(Duration::from_secs(10))
            .unwrap_or_default()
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
        return ["runuser", "-u", &account.name, "--"]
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

pub(crate) fn account(user: Uid) -> Option<User> {
    User::from_uid(user).ok()?
}
