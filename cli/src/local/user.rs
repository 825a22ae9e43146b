//! Runs commands as the user of the node, also if root types them. Otherwise, the node could not read the
//! files that a command writes.

use std::fs::{self, DirBuilder, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use node::config::Config;
use node::exit::{Exit, ExitError};
use raft_store::disk;
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use tezos::printed::shell;

use crate::Result;

/// The data directory of the package. It belongs to the user of the service.
pub(crate) const PACKAGE_DIR: &str = "/var/lib/quorate";

/// Makes this process the owner of the node, if root has started it.
///
/// Call this before any thread starts and before a secret is read: Linux changes the user of one thread,
/// and new threads inherit it.
pub(crate) fn become_owner(config: &Config) -> Result<()> {
    become_owner_of(&config.data_dir)
}

/// The same for the data directory of any node.
///
/// # Errors
/// Returns the same errors.
pub(crate) fn become_owner_of(dir: &Path) -> Result<()> {
    let user = geteuid();
    if user.is_root() {
        check_links(dir)?;
        // In a container, root can run a node in the directory of another user.
        let owner = match fs::symlink_metadata(dir.join("identity")) {
            Ok(node) if node.is_file() && node.nlink() == 1 => Ok(Some(node)),
            Ok(_) | Err(_) => metadata(dir),
        };
        let owner = owner.map_err(|error| ExitError::io(disk::at(dir, error)))?;
        return match owner {
            Some(owner) if owner.uid() != 0 => switch_to(&owner).map_err(|error| {
                ExitError::io(format!("cannot become user {}: {error}", owner.uid()))
            }),
            Some(_) | None => {
                let mut paths = fs::read_dir(dir).into_iter().flatten().flatten();
                paths.try_for_each(|it| check_links(&it.path()))
            }
        };
    }
    match metadata(&dir.join("identity")) {
        Ok(Some(node)) if node.uid() != user.as_raw() => Err(other_user(dir)),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(other_user(dir)),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Runs work that becomes the user of the node, while the rest of the command stays root.
pub(crate) fn on_own_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(work).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Checks that no link on a path leads root from another user's directory to a file that is not that user's.
pub(crate) fn check_links(path: &Path) -> Result<()> {
    // With a slash at its end, a link looks like its target.
    let path: PathBuf = path.components().collect();
    for part in path.ancestors().filter(|_| geteuid().is_root()) {
        let (Ok(link), Ok(to)) = (fs::symlink_metadata(part), fs::read_link(part)) else {
            continue;
        };
        let target = fs::metadata(part);
        if link.uid() != 0
            && !target
                .as_ref()
                .is_ok_and(|target| target.uid() == link.uid())
        {
            return Err(ExitError::new(
                Exit::Config,
                format!(
                    "{} is a link of user {} to a file that is not that user's, so root does not follow it; if you have made \
                 it, run `chown -h root {0}`",
                    shell(part),
                    link.uid()
                ),
            ));
        }
        // A loop has no target.
        if target.is_ok() {
            check_links(&part.with_file_name(to))?;
        }
    }
    Ok(())
}

/// Opens a file that the user has named.
pub(crate) fn open(path: &Path) -> Result<fs::File> {
    check_links(path)?;
    fs::File::open(path).map_err(|error| {
        ExitError::io(format!(
            "cannot read {}: {}",
            path.display(),
            node::input::with_advice(&error)
        ))
    })
}

/// Gives an empty or missing directory to the user of the service, if root creates the node for that.
pub(crate) fn give_to_service(dir: &Path) -> Result<()> {
    let Ok(Some(service)) = metadata(Path::new(PACKAGE_DIR)) else {
        return Ok(());
    };
    check_links(dir)?;
    let is_empty = || fs::read_dir(dir).is_ok_and(|mut names| names.all(is_lost_and_found));
    let give = || {
        // Others must be able to reach the directory.
        if let Some(parent) = dir.parent() {
            DirBuilder::new()
                .recursive(true)
                .mode(0o755)
                .create(parent)?;
        }
        disk::create_dir(dir)?;
        match fs::metadata(dir)?.uid() == 0 && is_empty() {
            true => chown(dir, Some(service.uid()), Some(service.gid())),
            false => Ok(()),
        }
    };
    match geteuid().is_root() && service.uid() != 0 {
        true => give().map_err(ExitError::io),
        false => Ok(()),
    }
}

fn is_lost_and_found(entry: io::Result<fs::DirEntry>) -> bool {
    entry.is_ok_and(|entry| entry.file_name() == "lost+found")
}

fn metadata(path: &Path) -> io::Result<Option<Metadata>> {
    match fs::metadata(path) {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the error for a command that only root can run.
pub(crate) fn needs_root() -> ExitError {
    let words: Vec<_> = std::env::args_os().skip(1).map(shell).collect();
    ExitError::new(
        Exit::Config,
        format!("this needs root. Run: sudo quorate {}", words.join(" ")),
    )
}

fn other_user(dir: &Path) -> ExitError {
    let is_own = fs::metadata(dir).is_ok_and(|found| found.uid() == geteuid().as_raw());
    let dir = shell(dir);
    let what = match is_own {
        true => format!(
            "the files in {dir} belong to another user; run `sudo chown -R --reference={dir} {dir}`"
        ),
        false => format!("the node in {dir} belongs to another user; run this command with `sudo`"),
    };
    ExitError::new(Exit::Config, what)
}

fn switch_to(owner: &Metadata) -> io::Result<()> {
    let groups = groups(owner.uid());
    let (user, group) = (Uid::from_raw(owner.uid()), Gid::from_raw(owner.gid()));
    let group = groups.first().copied().unwrap_or(group);
    set_thread_groups(&groups)?;
    set_thread_res_gid(group, group, group)?;
    Ok(set_thread_res_uid(user, user, user)?)
}

/// Returns the groups of a user, the primary one first. Some HSMs are only for a group. A container may not
/// know the user.
fn groups(user: u32) -> Vec<Gid> {
    let ids = Command::new("id").arg("-G").arg(user.to_string()).output();
    let ids = ids.map(|ids| ids.stdout).unwrap_or_default();
    let ids = String::from_utf8_lossy(&ids);
    let ids = ids.split_whitespace().filter_map(|id| id.parse().ok());
    ids.map(Gid::from_raw).collect()
}
