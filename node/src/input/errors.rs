//! Errors about files that the user supplied.

use std::io;
use std::path::PathBuf;

/// Why a text file couldn't be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("{path}: cannot be read: {cause}")]
    Io { path: PathBuf, cause: io::Error },
    /// The file is too large, or isn't text.
    #[error("{path}: {problem}")]
    Content { path: PathBuf, problem: String },
}

impl ReadError {
    pub fn io_kind(&self) -> Option<io::ErrorKind> {
        match self {
            Self::Io { cause, .. } => Some(cause.kind()),
            Self::Content { .. } => None,
        }
    }

    /// Formats the error [with advice](with_advice), for a file that the operator has named.
    pub fn with_advice(&self) -> String {
        match self {
            Self::Io { path, cause } => {
                format!("{}: cannot be read: {}", path.display(), with_advice(cause))
            }
            Self::Content { .. } => self.to_string(),
        }
    }
}

/// Formats a file error, and suggests running as root if access was denied. Octez makes its
/// directories accessible only to their owner.
pub fn with_advice(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::PermissionDenied {
        format!("{error}; run this command as root")
    } else {
        error.to_string()
    }
}
