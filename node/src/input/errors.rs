//! Errors about files that the user supplied, and hints for them.

use std::io;
use std::path::PathBuf;

use tezos::user_input::is_hidden;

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

/// Points out a typographic quote or an invisible character on the line of a TOML syntax error.
pub fn suspicious_character_hint(text: &str, error: &toml::de::Error) -> Option<String> {
    let before = text.get(..error.span()?.start)?;
    let start = before.rfind('\n').map_or(0, |end| end.saturating_add(1));
    let line = text.get(start..)?.split(['\r', '\n', '#']).next()?;
    let character = line
        .chars()
        .find(|&c| "“”„‘’‚«»´`".contains(c) || (is_hidden(c) && c != '\t'))?;

    let description = if is_hidden(character) {
        format!(
            "U+{:04X}, which is invisible in most editors",
            u32::from(character)
        )
    } else {
        format!("{character} instead of a straight quote")
    };
    Some(format!(
        "contains the character {description}; retype this line"
    ))
}
