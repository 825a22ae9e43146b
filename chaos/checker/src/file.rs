//! Reads a history in JSON Lines format.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use crate::history::Line;
use crate::strict;

/// An error in reading a history. Line numbers start at 1.
///
/// One bad line fails the whole history, because skipping it could hide a violation.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("cannot open the history {path}", path = path.display())]
    Open { path: PathBuf, source: io::Error },
    #[error("cannot read line {line} of the history")]
    Read { line: usize, source: io::Error },
    #[error(
        "line {line} of the history is not a valid event: {source}; the format is defined in \
         chaos/checker/src/history.rs"
    )]
    Event {
        line: usize,
        source: serde_json::Error,
    },
}

/// Reads a history or an audit file, skipping blank lines.
pub fn read(input: impl BufRead) -> Result<Vec<Line>, ReadError> {
    let mut lines = Vec::new();
    for (text, line) in input.lines().zip(1..) {
        let text = text.map_err(|source| ReadError::Read { line, source })?;
        if text.trim().is_empty() {
            continue;
        }

        let parsed =
            strict::parse_line(&text).map_err(|source| ReadError::Event { line, source })?;
        lines.push(parsed);
    }
    Ok(lines)
}

/// Like [`read`], for the file at `path`.
pub fn read_file(path: &Path) -> Result<Vec<Line>, ReadError> {
    let file = File::open(path).map_err(|source| ReadError::Open {
        path: path.to_owned(),
        source,
    })?;
    read(BufReader::new(file))
}
