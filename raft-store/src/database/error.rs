//! Errors of the database.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use rocksdb::ErrorKind;

use crate::disk;

/// The database, or a row of it, cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Something is missing or damaged. It is never repaired.
    #[error("{path}: {reason}")]
    Damaged {
        /// The file or directory.
        path: PathBuf,
        /// What is wrong, and in which row if that is known.
        reason: String,
    },
    /// An error of the disk.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl StoreError {
    pub(crate) fn damaged(path: &Path, reason: impl Into<String>) -> Self {
        Self::Damaged {
            path: path.to_owned(),
            reason: reason.into(),
        }
    }

    /// Converts an error of RocksDB. For a damaged write-ahead log it names no file, but RocksDB's
    /// text log does.
    pub(crate) fn opening(path: &Path, error: &rocksdb::Error) -> Self {
        let (kind, text) = (error.kind(), error.as_ref());
        // The database exists, so a missing file that it refers to is damage.
        let is_missing = kind == ErrorKind::IOError && text.contains("No such file or directory");
        if is_missing || matches!(kind, ErrorKind::Corruption | ErrorKind::InvalidArgument) {
            Self::damaged(&damaged_file(path, text), text)
        } else {
            Self::Io(disk::at(path, io::Error::other(error.to_string())))
        }
    }

    /// Replaces the path of a copy by that of the original.
    pub(crate) fn with_path(self, copy: &Path, dir: &Path) -> Self {
        let (copy, dir) = (copy.display().to_string(), dir.display().to_string());
        match self {
            Self::Damaged { path, reason } => Self::Damaged {
                path: path.to_string_lossy().replace(&copy, &dir).into(),
                reason: reason.replace(&copy, &dir),
            },
            other @ Self::Io(_) => other,
        }
    }

    /// Converts an error of reading our own files. Wrong bytes are damage.
    pub(crate) fn from_read(path: &Path, error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::InvalidData {
            Self::damaged(path, error.to_string())
        } else {
            Self::Io(disk::at(path, error))
        }
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Io(error) => error,
            damaged @ StoreError::Damaged { .. } => {
                Self::new(io::ErrorKind::InvalidData, damaged.to_string())
            }
        }
    }
}

/// Returns the file that RocksDB names in its error, or the last one that its text log calls
/// damaged, or the directory.
fn damaged_file(dir: &Path, message: &str) -> PathBuf {
    let named_file = |text: &str| {
        text.split(|c: char| c.is_whitespace() || ":,;()'\"".contains(c))
            .filter_map(|name| name.rsplit('/').next())
            .find(|name| is_database_file(name))
            .map(str::to_owned)
    };
    let logged = || {
        let text = fs::read(dir.join("LOG")).ok()?;
        String::from_utf8_lossy(&text)
            .lines()
            .rev()
            .filter(|line| line.contains("dropping") || line.contains("orruption"))
            .find_map(named_file)
    };
    // "WAL (log number: 8)" and "Missing WAL with log number: 8."
    let numbered = || {
        let (_before, after) = message.split_once("log number: ")?;
        let digits: String = after.chars().take_while(char::is_ascii_digit).collect();
        Some(format!("{:06}.log", digits.parse::<u64>().ok()?))
    };
    named_file(message)
        .or_else(numbered)
        .or_else(logged)
        .map_or_else(|| dir.to_owned(), |name| dir.join(name))
}

fn is_database_file(name: &str) -> bool {
    let stem = name
        .strip_suffix(".log")
        .or_else(|| name.strip_suffix(".sst"));
    stem.or_else(|| name.strip_prefix("MANIFEST-"))
        .is_some_and(|number| {
            !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
        })
}
