//! A scenario: three real nodes, and the faults that hit them.

use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use super::context::ScenarioContext;
use super::error::ScenarioError;

/// The future of a scenario. It is not `Send`, because nodes end with the thread that started them:
/// it must run on the main thread.
pub(crate) type ScenarioFuture<'a> = Pin<Box<dyn Future<Output = Result<(), ScenarioError>> + 'a>>;

/// A scenario.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    /// Its unique name.
    pub(crate) name: &'static str,
    /// What it tests, in one sentence.
    pub(crate) text: &'static str,
    /// What the machine must have.
    pub(crate) needs: &'static [Need],
    /// Whether it breaks more than Quorate can survive. Then the checker must find a violation.
    pub(crate) must_fail: bool,
    /// Ends a scenario that hangs. Several times longer than the scenario takes beside other tests.
    pub(crate) limit: Duration,
    /// Runs it. All faults must have ended at the end, except on nodes in `lost`.
    pub(crate) run: for<'a> fn(&'a mut ScenarioContext) -> ScenarioFuture<'a>,
}

/// Something that a machine may lack.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Need {
    /// `/dev/fuse`, and permission to mount.
    Fuse,
    /// User ID 0, for control groups.
    Root,
    /// A file, and the package that contains it.
    File(&'static str, &'static str),
}

/// The usual time limit.
pub(crate) const LIMIT: Duration = Duration::from_secs(480);

impl Need {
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
            Self::Root => (!rustix::process::geteuid().is_root()).then(|| "not root".to_owned()),
            Self::File(path, package) => {
                (!Path::new(path).exists()).then(|| format!("no {path} (package {package})"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_is_named_with_its_package() {
        assert_eq!(Need::File("/proc/self/stat", "linux").missing(), None);
        let missing = Need::File("/no/such/library", "faketime").missing();
        assert_eq!(missing.unwrap(), "no /no/such/library (package faketime)");
    }
}
