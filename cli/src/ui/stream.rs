//! The two output streams, and what each of them can display.

use std::io::{self, Write as _};

use anstream::{AutoStream, ColorChoice};
use rustix::termios::tcgetwinsize;

#[derive(Clone, Copy)]
pub(super) enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    /// Returns the width of the terminal, or `None` if the output must be plain.
    ///
    /// A terminal without a size counts as a pipe, because it's usually a serial console or a
    /// program such as `expect` that matches on our output.
    pub(super) fn width(self) -> Option<usize> {
        let size = match self {
            Self::Stdout => tcgetwinsize(io::stdout()),
            Self::Stderr => tcgetwinsize(io::stderr()),
        };
        Some(usize::from(size.ok()?.ws_col)).filter(|width| *width > 0)
    }

    /// Writes text that has already been escaped. A closed pipe is not an error.
    pub(super) fn write(self, rendered: &str) {
        let color = match self.width() {
            Some(_) => ColorChoice::Auto,
            None => ColorChoice::Never,
        };
        let bytes = rendered.as_bytes();
        let written = match self {
            Self::Stdout => AutoStream::new(io::stdout(), color).write_all(bytes),
            Self::Stderr => AutoStream::new(io::stderr(), color).write_all(bytes),
        };
        written.ok();
    }
}
