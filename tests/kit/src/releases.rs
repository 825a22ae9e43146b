//! Access to `tests/released`, which records the interfaces and stored data of each release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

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
