//! Errors in reading or writing a results file.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

#[derive(Debug, Error)]
pub enum ResultsError {
    #[error("{what} {path}: {source}")]
    File {
        /// The start of the message, such as "cannot read".
        what: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error(
        "{path} line {} column {}: invalid or outdated results file ({source}); regenerate it \
         with `quorate-chaos run`, `sim` or `make chaos-mutants`",
        source.line(),
        source.column()
    )]
    Format {
        path: PathBuf,
        source: serde_json::Error,
    },
}
