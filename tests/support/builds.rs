//! The binary of the previous release, which `make` compiles from its commit in `releases.txt`.

use std::path::PathBuf;

use test_kit::releases::Release;

pub(crate) fn previous_release() -> PathBuf {
    test_kit::require_ok("the previous release", Release::previous().binary())
}
