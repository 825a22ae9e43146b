//! Defines a fault scenario and what it requires of the host.

use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use super::context::ScenarioContext;
use super::error::ScenarioError;

/// Deliberately not `Send`. A node is killed when the thread that started it exits, so scenarios
/// must stay on the main thread.
pub(crate) type ScenarioFuture<'a> = Pin<Box<dyn Future<Output = Result<(), ScenarioError>> + 'a>>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    /// Must not be a substring of another scenario's name, so that `--only` can select it.
    pub(crate) name: &'static str,
    pub(crate) text: &'static str,
    pub(crate) needs: &'static [Requirement],
    /// Whether the faults exceed what Quorate tolerates, so that the checker must find a violation.
    pub(crate) expects_violation: bool,
    /// Only meant to catch hangs, so it's several times the normal duration on a busy machine.
    pub(crate) limit: Duration,
    /// Must clear every fault before returning, except on nodes that it has marked as lost.
    pub(crate) run: for<'a> fn(&'a mut ScenarioContext) -> ScenarioFuture<'a>,
}

/// A host requirement. Scenarios are skipped if one isn't met.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Requirement {
    /// `/dev/fuse`, and permission to mount.
    Fuse,
    /// User ID 0, for control groups.
    Root,
    /// A file, and the package that contains it.
    File(&'static str, &'static str),
}

pub(crate) const SCENARIO_TIMEOUT: Duration = Duration::from_secs(480);

impl Requirement {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Fuse => "FUSE",
            Self::Root => "root",
            Self::File(_, package) => package,
        }
    }

    /// Returns what is missing; `None` if the machine has it.
    pub(crate) fn missing(self) -> Option<String> {
        match self {
            Self::Fuse => lossyfs::available().err().map(|error| error.to_string()),
            Self::Root if rustix::process::geteuid().is_root() => None,
            Self::Root => Some("not root".to_owned()),
            Self::File(path, _) if Path::new(path).exists() => None,
            Self::File(path, package) => Some(format!("no {path} (package {package})")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_is_named_with_its_package() {
        assert_eq!(
            Requirement::File("/proc/self/stat", "linux").missing(),
            None
        );
        let missing = Requirement::File("/no/such/library", "faketime").missing();
        assert_eq!(missing.unwrap(), "no /no/such/library (package faketime)");
    }
}
