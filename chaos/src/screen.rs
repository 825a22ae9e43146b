//! Terminal output that, unlike `println!`, doesn't panic on a closed pipe.

use std::error::Error;
use std::io::{self, Write as _};

/// Prints a line to standard output.
pub fn line(text: &str) {
    writeln!(io::stdout(), "{text}").ok();
}

/// Prints a line to standard error.
pub fn note(text: &str) {
    writeln!(io::stderr(), "{text}").ok();
}

/// Prints an error and its causes as one line to standard error.
pub fn error(error: &dyn Error) {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let reason = next.to_string();
        // Some errors contain the text of their cause.
        if !text.contains(&reason) {
            text = format!("{text}: {reason}");
        }
        cause = next.source();
    }
    note(&text);
}
