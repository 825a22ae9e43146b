//! Classifies database errors as either corruption, which is permanent, or I/O errors, which a
//! restart might resolve.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use rocksdb::ErrorKind;

use crate::cause::Cause;
use crate::codec::{CodecError, NewerFormat};
use crate::disk::FileError;

/// A failure to open or read the database.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Data is missing or corrupt. We never attempt a repair, which could lose a high watermark.
    #[error("{path}: {reason}")]
    Damaged { path: PathBuf, reason: String },
    #[error("{path}: {error}")]
    NewerVersion { path: PathBuf, error: NewerFormat },
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<FileError> for StoreError {
    fn from(error: FileError) -> Self {
        Self::Io(error.into())
    }
}

impl StoreError {
    pub(crate) fn damaged(path: &Path, reason: impl Into<String>) -> Self {
        Self::Damaged {
            path: path.to_owned(),
            reason: reason.into(),
        }
    }

    pub(super) fn newer_version(path: &Path, error: NewerFormat) -> Self {
        Self::NewerVersion {
            path: path.to_owned(),
            error,
        }
    }

    /// Classifies a failure to decode the row that `row` describes.
    pub(super) fn undecodable(path: &Path, row: &str, error: &CodecError) -> Self {
        match error.newer_format() {
            Some(newer) => Self::newer_version(path, newer),
            None => Self::damaged(path, format!("{row}: {error}")),
        }
    }

    /// Classifies an error from the RocksDB database in the directory `path`.
    pub(crate) fn from_rocksdb(path: &Path, error: &rocksdb::Error) -> Self {
        let kind = error.kind();
        let text = error.as_ref();

        // A database that refers to a nonexistent file is corrupt, although RocksDB reports that as
        // an I/O error. Likewise, it reports a lost `CURRENT` file or column family as an invalid
        // argument.
        let is_missing = kind == ErrorKind::IOError && text.contains("No such file or directory");
        if is_missing || matches!(kind, ErrorKind::Corruption | ErrorKind::InvalidArgument) {
            Self::damaged(&damaged_file(path, text), text)
        } else {
            Self::Io(FileError::new(path, io::Error::other(error.to_string())).into())
        }
    }

    /// Rewrites an error about a temporary copy of the database to refer to the original.
    pub(crate) fn with_path(self, copy: &Path, original: &Path) -> Self {
        let copy = copy.display().to_string();
        let original = original.display().to_string();

        match self {
            Self::Damaged { path, reason } => Self::Damaged {
                path: path.to_string_lossy().replace(&copy, &original).into(),
                reason: reason.replace(&copy, &original),
            },
            Self::NewerVersion { path, error } => Self::NewerVersion {
                path: path.to_string_lossy().replace(&copy, &original).into(),
                error,
            },
            other @ Self::Io(_) => other,
        }
    }

    /// Classifies an error from reading one of our own files, such as the snapshot.
    pub(crate) fn from_read(path: &Path, error: io::Error) -> Self {
        if let Some(newer) = error.get_ref().and_then(|inner| inner.downcast_ref()) {
            return Self::newer_version(path, *newer);
        }

        if Cause::of_storage(&error) == Cause::DataDamaged {
            Self::damaged(path, error.to_string())
        } else {
            Self::Io(FileError::new(path, error).into())
        }
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Io(error) => error,
            StoreError::Damaged { .. } => Cause::DataDamaged.io_error(error),
            StoreError::NewerVersion { .. } => Cause::NewerFormat.io_error(error),
        }
    }
}

/// Identifies the file that a RocksDB error is about, falling back to the database's directory.
fn damaged_file(dir: &Path, message: &str) -> PathBuf {
    let name = find_file_name(message)
        .or_else(|| find_wal_by_number(message))
        .or_else(|| find_in_info_log(dir));
    match name {
        Some(name) => dir.join(name),
        None => dir.to_owned(),
    }
}

fn find_file_name(text: &str) -> Option<String> {
    text.split(|c: char| c.is_whitespace() || ":,;()'\"".contains(c))
        .filter_map(|name| name.rsplit('/').next())
        .find(|name| is_database_file(name))
        .map(str::to_owned)
}

/// Parses messages such as "WAL (log number: 8)" and "Missing WAL with log number: 8."
fn find_wal_by_number(message: &str) -> Option<String> {
    let (_before, after) = message.split_once("log number: ")?;
    let digits: String = after.chars().take_while(char::is_ascii_digit).collect();
    Some(format!("{:06}.log", digits.parse::<u64>().ok()?))
}

/// Searches RocksDB's diagnostic log, which names a corrupt write-ahead log even when the error
/// doesn't.
fn find_in_info_log(dir: &Path) -> Option<String> {
    let text = fs::read(dir.join("LOG")).ok()?;
    String::from_utf8_lossy(&text)
        .lines()
        .rev()
        .filter(|line| line.contains("dropping") || line.contains("orruption"))
        .find_map(find_file_name)
}

fn is_database_file(name: &str) -> bool {
    name.strip_suffix(".log")
        .or_else(|| name.strip_suffix(".sst"))
        .or_else(|| name.strip_prefix("MANIFEST-"))
        .is_some_and(|number| {
            !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
        })
}
