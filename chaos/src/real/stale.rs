//! Cleans up the directories, mounts and control groups that interrupted runs leave behind.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::control_group;
use crate::screen;

/// The prefix of a run's directory. The process ID follows.
const PREFIX: &str = "quorate-run-";

/// The process name of this program.
const THIS_PROGRAM: &str = "quorate-chaos";

/// The process name of a node.
const NODE: &str = "quorate";

/// The directory of this run. Dropping it removes the directory.
#[derive(Debug)]
pub(crate) struct Scratch(PathBuf);

impl Scratch {
    /// Returns the directory for this process, without creating it.
    pub(crate) fn of_this_process(root: &Path) -> Self {
        Self(root.join(format!("{PREFIX}{}", std::process::id())))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // It does not exist if no scenario ran.
        drop(fs::remove_dir_all(&self.0));
    }
}

/// Cleans up after interrupted runs. Failures are only reported, because leftovers do no harm.
pub(crate) fn sweep(root: &Path) {
    for directory in find_stale(root, PREFIX, THIS_PROGRAM) {
        match remove(&directory) {
            Ok(0) => screen::note(&format!(
                "removed {} of an interrupted run",
                directory.display()
            )),
            Ok(mounts) => screen::note(&format!(
                "removed {} of an interrupted run, with {mounts} mounts",
                directory.display()
            )),
            Err(error) => screen::note(&format!(
                "cannot remove {} of an interrupted run: {error}",
                directory.display()
            )),
        }
    }

    for root in [control_group::V1_ROOT, control_group::V2_ROOT] {
        for group in find_stale(Path::new(root), control_group::NAME_PREFIX, NODE) {
            // The kernel refuses to remove a group that is still in use.
            let removed = fs::remove_dir(&group);
            if removed.is_ok() {
                screen::note(&format!(
                    "removed {} of an interrupted run",
                    group.display()
                ));
            }
        }
    }
}

/// Unmounts first, so that nothing is deleted through a mount.
fn remove(directory: &Path) -> io::Result<usize> {
    let mounts = lossyfs::detach_below(directory)?;
    fs::remove_dir_all(directory)?;
    Ok(mounts.len())
}

/// Finds directories that are named after a process that has exited.
///
/// Process IDs are reused, so the ID may now belong to another program. It may even be ours,
/// because this process hasn't created a directory yet.
fn find_stale(parent: &Path, prefix: &str, program: &str) -> Vec<PathBuf> {
    let is_stale = |name: &str| {
        let pid: Option<u32> = name.strip_prefix(prefix).and_then(|pid| pid.parse().ok());
        pid.is_some_and(|pid| pid == std::process::id() || !is_running(pid, program))
    };
    let Ok(entries) = fs::read_dir(parent) else {
        return Vec::new();
    };

    entries
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .filter(|entry| entry.file_name().to_str().is_some_and(is_stale))
        .map(|entry| entry.path())
        .collect()
}

/// Returns whether a process runs this program.
fn is_running(pid: u32, program: &str) -> bool {
    fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name.trim_end() == program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_directories_of_exited_processes_are_stale() {
        let root = tempfile::tempdir().unwrap();
        let own = std::process::id();
        let parent = std::os::unix::process::parent_id();
        for name in [
            "quorate-run-4294967295".to_owned(),
            format!("quorate-run-{own}"),
            format!("quorate-run-{parent}"),
            "quorate-run-kept".to_owned(),
            "histories".to_owned(),
        ] {
            fs::create_dir(root.path().join(name)).unwrap();
        }
        let stale_for = |program: &str| {
            let mut names = find_stale(root.path(), PREFIX, program);
            names.sort();
            names
        };

        let comm = fs::read_to_string(format!("/proc/{parent}/comm")).unwrap();
        let mut dead = vec![
            root.path().join("quorate-run-4294967295"),
            root.path().join(format!("quorate-run-{own}")),
        ];
        dead.sort();
        assert_eq!(stale_for(comm.trim_end()), dead);

        // Another program has the process ID now.
        dead.push(root.path().join(format!("quorate-run-{parent}")));
        dead.sort();
        assert_eq!(stale_for("another program"), dead);

        assert!(find_stale(&root.path().join("none"), PREFIX, THIS_PROGRAM).is_empty());
    }

    #[test]
    fn the_directory_of_an_interrupted_run_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("quorate-run-4294967295");
        fs::create_dir_all(directory.join("7/node1/data")).unwrap();

        assert_eq!(remove(&directory).unwrap(), 0);
        assert!(!directory.exists());
    }
}
