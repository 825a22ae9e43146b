//! Access to earlier releases: their binaries, and the interfaces and stored data that
//! `tests/released` records.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// A row of `tests/compatibility/releases.txt`.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    pub version: &'static str,
    commit: &'static str,
}

impl Release {
    /// Returns the oldest release that can run beside this build, which is the one that CI compiles.
    pub fn previous() -> Self {
        Self::all().next().unwrap()
    }

    /// Returns the last release. It differs from [`Self::previous`] only until the first change after
    /// a release.
    pub fn newest() -> Self {
        Self::all().last().unwrap()
    }

    /// Returns its `quorate`, where `tests/scripts/earlier-build.sh` puts it. The error says how to
    /// build it.
    pub fn binary(self) -> Result<PathBuf, String> {
        let Self { version, commit } = self;
        env::var_os("CACHE")
            .map(|cache| Path::new(&cache).join(format!("quorate-{commit}")))
            .filter(|binary| binary.exists())
            .ok_or_else(|| {
                format!("select this test with `make test RELEASES={version} ONLY=...` to build {version}")
            })
    }

    fn all() -> impl Iterator<Item = Self> {
        let lines = include_str!("../../compatibility/releases.txt").lines();
        let rows = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));

        rows.map(|row| match row.split_whitespace().collect::<Vec<_>>()[..] {
            [version, commit] => Self { version, commit },
            _ => panic!("releases.txt: expected a version and a commit, but found {row:?}"),
        })
    }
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
