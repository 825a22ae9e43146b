//! Access to earlier releases: their binaries, and the interfaces and stored data that
//! `tests/released` records.

mod table;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

include!(concat!(env!("OUT_DIR"), "/release_scripts.rs"));

/// What a test needs if it names a version. CI compiles only the newest release, so `run-tests`
/// fails such a test unless it is in `make test-all`.
pub const OLDER_RELEASES: &str = "older releases";

/// Returns the versions from which a running cluster can be upgraded, oldest first.
pub fn rolling_upgrade_versions() -> Vec<&'static str> {
    let numbered = table::rows().filter(|(version, commit)| version != commit);
    numbered.map(|(version, _)| version).collect()
}

/// Returns the `quorate` of a release, where `tests/scripts/earlier-build.sh` puts it. The error says
/// how to build it.
pub fn binary(version: &str) -> Result<PathBuf, String> {
    let Some((_, commit)) = table::rows().find(|(listed, _)| *listed == version) else {
        panic!("{version} is missing from tests/compatibility/releases.txt");
    };

    env::var_os("CACHE")
        .map(|cache| Path::new(&cache).join(format!("quorate-{commit}")))
        .filter(|binary| binary.exists())
        .ok_or_else(|| {
            format!(
                "select this test with `make test RELEASES={version} ONLY=...` to build {version}, \
                 or with `make test-all ONLY=...` to build every release"
            )
        })
}

/// Returns the folder of each released version.
pub fn releases() -> Vec<PathBuf> {
    let all = concat!(env!("CARGO_MANIFEST_DIR"), "/../released");
    let folders = fs::read_dir(all).unwrap();
    let mut folders: Vec<PathBuf> = folders.map(|folder| folder.unwrap().path()).collect();
    folders.sort();
    folders
}

/// Unpacks the files that a release's three nodes left behind after `kill -9`.
pub fn unpack(release: &Path, dir: &Path) {
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(release.join("data.tar.gz"));
    assert!(tar.arg("-C").arg(dir).status().unwrap().success());
}
