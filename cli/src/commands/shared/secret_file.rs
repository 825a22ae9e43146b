//! Reads an option's value from a file, which keeps it out of process lists and logs.

use std::fs::File;
use std::io;
use std::path::Path;

use node::exit::{Exit, ExitError};
use node::input;
use tezos::user_input::trim;

use crate::Result;

const BYTES_MAX: usize = 8 * 1024;

/// Returns the trimmed contents of a file, or of standard input if the path is `-`.
pub(in crate::commands) fn read(option: &str, path: &Path) -> Result<String> {
    let bytes = if path == Path::new("-") {
        input::read_bytes(io::stdin(), BYTES_MAX)
    } else {
        File::open(path)
            .map_err(|error| format!("cannot be read: {error}"))
            .and_then(|file| input::read_bytes(file, BYTES_MAX))
    };

    // The error omits the path, in case the secret itself was passed by mistake.
    let problem = match bytes.and_then(|bytes| input::decode_text(&bytes)) {
        Ok(text) if !trim(&text).is_empty() => return Ok(trim(&text).to_owned()),
        Ok(_) => "is empty".to_owned(),
        Err(problem) => problem,
    };
    Err(ExitError::new(
        Exit::Config,
        format!("the file for `{option}` {problem}"),
    ))
}
