//! Drops from root to the node's user, so that the node can read the files that a command writes.
//! Also keeps root from following symbolic links that another user has planted.

use std::ffi::CString;
use std::fs::{self, DirBuilder, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use nix::unistd::{User, getgrouplist};
use node::config::Config;
use node::exit::{Exit, ExitError};
use raft_store::disk::{self, FileError};
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use tezos::sanitize::shell_quote;

use crate::Result;

/// The package's data directory, which belongs to the service user.
pub(crate) const PACKAGE_DIR: &str = "/var/lib/quorate";

/// Switches to the node's user if we are root. Otherwise, checks that we already are that user.
///
/// Call this before starting a thread or reading a secret. Linux changes the user only for the
/// calling thread and the threads that it starts later.
pub(crate) fn become_owner(config: &Config) -> Result<()> {
    become_owner_of(&config.data_dir)
}

/// Like [`become_owner`], for any node's data directory.
pub(crate) fn become_owner_of(dir: &Path) -> Result<()> {
    let user = geteuid();
    if user.is_root() {
        return drop_privileges(dir);
    }

    match metadata(&dir.join("identity")) {
        Ok(Some(identity)) if identity.uid() != user.as_raw() => Err(wrong_user_error(dir)),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(wrong_user_error(dir)),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn drop_privileges(dir: &Path) -> Result<()> {
    check_links(dir)?;

    // Prefer the owner of the identity file, because in a container, root can run a node in another
    // user's directory. A link doesn't count, since it could lead to any of root's files.
    let owner = match fs::symlink_metadata(dir.join("identity")) {
        Ok(identity) if identity.is_file() && identity.nlink() == 1 => Some(identity),
        Ok(_) | Err(_) => metadata(dir).map_err(FileError::at(dir))?,
    };
    if let Some(owner) = owner
        && owner.uid() != 0
    {
        return switch_to(&owner).map_err(|error| {
            ExitError::io(format!("cannot become user {}: {error}", owner.uid()))
        });
    }

    // We remain root, so nothing in the directory must redirect our writes.
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        check_links(&entry.path())?;
    }
    Ok(())
}

/// Runs `work` on a separate thread, so that it can become the node's user while the caller remains
/// root.
pub(crate) fn on_own_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(work).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// When running as root, rejects a path that passes through another user's symbolic link, unless
/// that user also owns the target. Such a link could trick root into reading or overwriting any
/// file.
pub(crate) fn check_links(path: &Path) -> Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }

    // Remove any trailing slash, which would make a link look like its target.
    let path: PathBuf = path.components().collect();
    for ancestor in path.ancestors() {
        let Ok(link) = fs::symlink_metadata(ancestor) else {
            continue;
        };
        let Ok(destination) = fs::read_link(ancestor) else {
            continue;
        };

        let target_owner = fs::metadata(ancestor).ok().map(|target| target.uid());
        if link.uid() != 0 && target_owner != Some(link.uid()) {
            let path = shell_quote(ancestor);
            let message = format!(
                "{path} is a symbolic link whose owner (user {}) does not own its target, so root \
                 does not follow it; if you created the link, run `chown -h root {path}`",
                link.uid()
            );
            return Err(ExitError::new(Exit::Config, message));
        }

        // A cycle of links has no target, so the recursion terminates.
        if target_owner.is_some() {
            check_links(&ancestor.with_file_name(destination))?;
        }
    }
    Ok(())
}

/// Opens a file that the operator specified.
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

/// Hands a new or empty data directory to the service user, if we are root and the package is
/// installed.
pub(crate) fn chown_to_service_user(dir: &Path) -> Result<()> {
    let Ok(Some(service)) = metadata(Path::new(PACKAGE_DIR)) else {
        return Ok(());
    };
    check_links(dir)?;

    if !geteuid().is_root() || service.uid() == 0 {
        return Ok(());
    }
    create_dir_for(&service, dir)
}

fn create_dir_for(owner: &Metadata, dir: &Path) -> Result<()> {
    // The new owner must be able to traverse the parent directories.
    if let Some(parent) = dir.parent() {
        DirBuilder::new()
            .recursive(true)
            .mode(0o755)
            .create(parent)
            .map_err(FileError::at(parent))?;
    }
    disk::create_dir(dir)?;

    let metadata = fs::metadata(dir).map_err(FileError::at(dir))?;
    if metadata.uid() == 0 && is_empty(dir) {
        chown(dir, Some(owner.uid()), Some(owner.gid())).map_err(FileError::at(dir))?;
    }
    Ok(())
}

/// Ignores `lost+found`, which even a newly formatted volume contains.
fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).is_ok_and(|mut entries| entries.all(is_lost_and_found))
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

fn wrong_user_error(dir: &Path) -> ExitError {
    let we_own_dir = fs::metadata(dir).is_ok_and(|metadata| metadata.uid() == geteuid().as_raw());
    let dir = shell_quote(dir);

    let message = if we_own_dir {
        format!(
            "the files in {dir} belong to another user; run \
             `sudo chown -R --reference={dir} {dir}`"
        )
    } else {
        format!("the node in {dir} belongs to another user; run this command with `sudo`")
    };
    ExitError::new(Exit::Config, message)
}

fn switch_to(owner: &Metadata) -> io::Result<()> {
    let user = Uid::from_raw(owner.uid());
    let groups = groups(owner.uid());
    let group = groups
        .first()
        .copied()
        .unwrap_or_else(|| Gid::from_raw(owner.gid()));

    // Some HSMs are accessible only through a supplementary group. Change the user last, because
    // that gives up the right to change groups.
    set_thread_groups(&groups)?;
    set_thread_res_gid(group, group, group)?;
    Ok(set_thread_res_uid(user, user, user)?)
}

/// Returns a user's groups, starting with the primary one. The list is empty if the user has no
/// account, which is common in containers.
fn groups(user: u32) -> Vec<Gid> {
    let list = || {
        let account = User::from_uid(user.into()).ok()??;
        getgrouplist(&CString::new(account.name).ok()?, account.gid).ok()
    };

    list()
        .unwrap_or_default()
        .into_iter()
        .map(|group| Gid::from_raw(group.as_raw()))
        .collect()
}
