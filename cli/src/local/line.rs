//! Commands that run as a particular user, and that can be shown to the operator first.

use std::process::Command;

use nix::unistd::{Uid, User};
use tezos::printed::shell;

use super::machine::run;
use crate::Result;

/// A command that is shown before it runs.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Line(Vec<String>);

impl Line {
    /// Creates a command that runs as a user. So root runs no program of another user, and writes no file of one.
    pub(crate) fn of<'a>(user: Uid, words: impl IntoIterator<Item = &'a str>) -> Self {
        let mut line = match account(user) {
            _ if user == Uid::effective() => Vec::new(),
            Some(account) => ["runuser", "-u", &account.name, "--"]
                .map(str::to_owned)
                .into(),
            // `runuser` needs an account, which the owner of a container's volume often lacks.
            None => [
                "setpriv",
                &format!("--reuid={user}"),
                "--regid=65534",
                "--clear-groups",
            ]
            .map(str::to_owned)
            .into(),
        };
        line.extend(words.into_iter().map(str::to_owned));
        Self(line)
    }

    pub(crate) fn run(&self) -> Result<String> {
        self.run_for("600")
    }

    /// Runs a quick, read-only command. Its output is empty if it fails.
    pub(super) fn query(&self) -> String {
        self.run_for("10").unwrap_or_default()
    }

    /// Runs it without this terminal, which a program of another user could read and type into.
    pub(crate) fn run_for(&self, seconds: &str) -> Result<String> {
        run(Command::new("setsid")
            .args(["--wait", "timeout", "--verbose", "-s", "KILL", seconds])
            .args(&self.0)
            .current_dir("/"))
    }

    pub(crate) fn text(&self) -> String {
        Vec::from_iter(self.0.iter().map(shell)).join(" ")
    }
}

pub(crate) fn account(user: Uid) -> Option<User> {
    User::from_uid(user).ok()?
}
