//! Reads a history from a file.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use crate::history::Line;
use crate::strict;

/// A history cannot be read. It is not checked at all, because the missing line may matter.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file cannot be opened.
    #[error("cannot open the history {path}", path = path.display())]
    Open {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// A line cannot be read.
    #[error("cannot read line {line} of the history")]
    Read {
        /// The line number, from 1.
        line: usize,
        /// The error of the system.
        source: io::Error,
    },
    /// A line is not an event.
    #[error(
        "line {line} of the history is not an event: {source}; see chaos/checker/src/history.rs"
    )]
    Event {
        /// The line number, from 1.
        line: usize,
        /// The error.
        source: serde_json::Error,
    },
}

/// Reads a history. Ignores empty lines, and the fields that only audit files have.
pub fn read(input: impl BufRead) -> Result<Vec<Line>, ReadError> {
    let mut lines = Vec::new();
    for (text, line) in input.lines().zip(1..) {
        let text = text.map_err(|source| ReadError::Read { line, source })?;
        if text.trim().is_empty() {
            continue;
        }
        let event = strict::parse_line(&text);
        lines.push(event.map_err(|source| ReadError::Event { line, source })?);
    }
    Ok(lines)
}

/// Reads a history from a file.
pub fn read_file(path: &Path) -> Result<Vec<Line>, ReadError> {
    let file = File::open(path).map_err(|source| ReadError::Open {
        path: path.to_owned(),
        source,
    })?;
    read(BufReader::new(file))
}
