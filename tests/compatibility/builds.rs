//! The binaries of earlier releases, which `make test-all` compiles.

use std::env;
use std::path::PathBuf;

/// Returns the releases from which a running cluster can be upgraded, oldest first.
pub(crate) fn rolling_upgrade_builds() -> Vec<PathBuf> {
    set_by_make("QUORATE_UPGRADES_FROM")
        .split_whitespace()
        .map(release_build)
        .collect()
}

/// Returns the binary of a commit, spelled as in `RELEASES` in `deploy/build/release.mk`.
pub(crate) fn release_build(commit: &str) -> PathBuf {
    let builds = set_by_make("QUORATE_EARLIER_BUILDS");
    let name = format!("quorate-{commit}");
    let Some(build) = builds
        .lines()
        .map(PathBuf::from)
        .find(|path| path.ends_with(&name))
    else {
        panic!("{commit} is missing from RELEASES in deploy/build/release.mk");
    };

    test_kit::require("the Git history", build.exists());
    build
}

fn set_by_make(variable: &str) -> String {
    test_kit::require_some(
        "the earlier releases that `make test-all` builds",
        env::var(variable).ok(),
    )
}
