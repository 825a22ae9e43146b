//! The binaries of earlier releases, which `make` compiles from the commits in `releases.txt`.

use std::path::PathBuf;

use test_kit::releases::{self, OLDER_RELEASES};

/// Returns the binary of the newest release, which is the only one that CI compiles.
pub(crate) fn newest_release_build() -> PathBuf {
    let newest = releases::rolling_upgrade_versions().pop().unwrap();
    test_kit::require_ok("the newest release", releases::binary(newest))
}

/// Returns the binary of a particular version, for a test in `make test-all`.
pub(crate) fn release_build(version: &str) -> PathBuf {
    test_kit::require_ok(OLDER_RELEASES, releases::binary(version))
}
