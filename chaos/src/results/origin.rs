//! Where results come from: the program, the machine, the time and the command.

use std::env;
use std::process::Command;
use std::thread::available_parallelism;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// A command that wrote results.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Origin {
    pub versions: Versions,
    /// The Git commit, if known, followed by `+` if there were uncommitted changes.
    pub commit: Option<String>,
    pub machine: Machine,
    /// A Unix timestamp in seconds.
    pub started: u64,
    /// The command, with its arguments.
    pub command: String,
}

/// Versions of important packages.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Versions {
    pub quorate: String,
    pub openraft: String,
    pub rocksdb: String,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Machine {
    /// The operating system and its version.
    pub kernel: String,
    pub architecture: String,
    /// The number of CPUs, or 0 if unknown.
    pub cores: u64,
}

impl Origin {
    /// Returns the origin of the current command.
    pub fn here() -> Self {
        let mut arguments = env::args();
        let program = arguments.next().unwrap_or_default();
        let name = program.rsplit('/').next().unwrap_or_default().to_owned();

        Self {
            versions: Versions::here(),
            commit: commit(),
            machine: Machine::here(),
            started: now(),
            command: std::iter::once(name)
                .chain(arguments)
                .collect::<Vec<_>>()
                .join(" "),
        }
    }

    /// Formats the start time for the report.
    pub fn date(&self) -> String {
        // `httpdate` panics from the year 10000 on.
        if self.started >= 253_402_300_800 {
            return format!("{} s after 1970", self.started);
        }

        let date = UNIX_EPOCH.checked_add(Duration::from_secs(self.started));
        date.map_or_default(httpdate::fmt_http_date)
    }
}

impl Versions {
    /// Returns the versions of this program.
    pub fn here() -> Self {
        Self {
            quorate: env!("CARGO_PKG_VERSION").into(),
            openraft: locked_version("openraft"),
            rocksdb: format!(
                "{} (librocksdb-sys {})",
                locked_version("rocksdb"),
                locked_version("librocksdb-sys")
            ),
        }
    }
}

impl Machine {
    pub fn here() -> Self {
        let system = rustix::system::uname();
        Self {
            kernel: format!(
                "{} {}",
                system.sysname().to_string_lossy(),
                system.release().to_string_lossy()
            ),
            architecture: env::consts::ARCH.into(),
            cores: available_parallelism()
                .map_or(0, |cores| u64::try_from(cores.get()).unwrap_or(u64::MAX)),
        }
    }
}

/// Returns the version of a package in `Cargo.lock`. There is only one of each: see `deny.toml`.
fn locked_version(package: &str) -> String {
    const LOCK: &str = include_str!("../../../Cargo.lock");

    let name = format!("name = \"{package}\"");
    let mut lines = LOCK.lines().skip_while(|line| *line != name);
    let version = lines
        .nth(1)
        .and_then(|line| line.strip_circumfix("version = \"", '"'));
    version.unwrap_or("not in Cargo.lock").to_owned()
}

/// Returns the commit of the current directory.
fn commit() -> Option<String> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok()?;
        if !output.status.success() {
            return None;
        }
        let text = String::from_utf8(output.stdout).ok()?;
        Some(text.trim().to_owned())
    };

    let commit = git(&["rev-parse", "--short=12", "HEAD"])?;
    let changed = git(&["status", "--porcelain", "--untracked-files=no"])?;
    let suffix = if changed.is_empty() { "" } else { "+" };
    Some(format!("{commit}{suffix}"))
}

fn now() -> u64 {
    #[expect(
        clippy::disallowed_methods,
        reason = "the date of a report decides nothing"
    )]
    let now = SystemTime::now();
    now.duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_come_from_the_lock_file() {
        let versions = Versions::here();
        assert!(versions.openraft.starts_with("0.10."), "{versions:?}");
        assert!(
            versions.rocksdb.contains("0.25.0 (librocksdb-sys 0."),
            "{versions:?}"
        );
        assert_eq!(locked_version("no-such-package"), "not in Cargo.lock");
    }

    #[test]
    fn date_is_human_readable() {
        let mut origin = Origin::here();
        origin.started = 1_795_259_222;
        assert_eq!(origin.date(), "Sat, 21 Nov 2026 11:07:02 GMT");

        origin.started = u64::MAX;
        assert_eq!(origin.date(), "18446744073709551615 s after 1970");
    }
}
