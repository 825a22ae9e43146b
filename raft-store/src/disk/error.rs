//! The error of a file operation, which names the path and suggests a fix.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::process::geteuid;
use tezos::sanitize::shell_quote;

use super::parent;

/// A failed operation on one of Quorate's own files.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {cause}; {advice}")]
pub struct FileError {
    path: PathBuf,
    cause: io::Error,
    advice: String,
}

impl FileError {
    /// Adds the path and a suggested fix to a file system error.
    #[must_use]
    pub fn new(path: &Path, cause: io::Error) -> Self {
        Self {
            path: path.to_owned(),
            advice: advice(parent(path), cause.kind()),
            cause,
        }
    }

    /// Returns [`FileError::new`] for this path, for use with [`Result::map_err`].
    pub fn at(path: &Path) -> impl Fn(io::Error) -> Self {
        |cause| Self::new(path, cause)
    }
}

/// The storage traits return an [`io::Error`], whose kind decides whether we retry.
impl From<FileError> for io::Error {
    fn from(error: FileError) -> Self {
        Self::new(error.cause.kind(), error)
    }
}

/// Suggests a fix for an error with a file in `dir`.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "most kinds of error have no specific fix"
)]
fn advice(dir: &Path, kind: io::ErrorKind) -> String {
    match kind {
        io::ErrorKind::PermissionDenied if is_owned_by_current_user(dir) => {
            let dir = shell_quote(dir);
            format!("fix its ownership with `sudo chown -R --reference={dir} {dir}`")
        }
        io::ErrorKind::PermissionDenied => "run this as the user who owns it".to_owned(),
        io::ErrorKind::ReadOnlyFilesystem => format!(
            "remount the disk read-write. If it is already writable, systemd is restricting the \
             node's access: run `systemctl edit quorate` and add the lines `[Service]` and \
             `ReadWritePaths=-{}`",
            shell_quote(dir)
        ),
        io::ErrorKind::NotFound => "check that its disk is mounted".to_owned(),
        io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory => {
            "move the file that is in the way, or choose another path".to_owned()
        }
        io::ErrorKind::StorageFull => "free up space on this disk".to_owned(),
        io::ErrorKind::QuotaExceeded => "free up space or raise the disk quota".to_owned(),
        _ => "check `dmesg` for disk errors".to_owned(),
    }
}

fn is_owned_by_current_user(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.uid() == geteuid().as_raw())
}

#[cfg(test)]
mod tests {
    use crate::disk;

    #[test]
    fn a_file_in_place_of_a_directory_is_not_blamed_on_the_disk() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for dir in [file.path(), &file.path().join("backups")] {
            let error = disk::create_dir(dir).unwrap_err().to_string();
            assert!(error.starts_with(&dir.display().to_string()), "{error}");
            assert!(error.ends_with("choose another path"), "{error}");
        }
    }
}
