//! Checks whether the host provides what a scenario needs.

use std::path::Path;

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
