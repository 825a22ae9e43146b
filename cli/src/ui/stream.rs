//! The two output streams, and what each of them can display.

use std::io::{self, Write as _};
use std::sync::OnceLock;

use anstream::{AutoStream, ColorChoice};
use rustix::termios::tcgetwinsize;

/// The first error on standard output. A command runs to its end regardless, because stopping at an
/// arbitrary line of output could leave its work half done.
static STDOUT_ERROR: OnceLock<io::Error> = OnceLock::new();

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

    /// Writes text that has already been escaped.
    pub(super) fn write(self, rendered: &str) {
        let color = match self.width() {
            Some(_) => ColorChoice::Auto,
            None => ColorChoice::Never,
        };
        let bytes = rendered.as_bytes();
        match self {
            Self::Stdout => record(AutoStream::new(io::stdout(), color).write_all(bytes)),
            // There is nowhere to report this error.
            Self::Stderr => drop(AutoStream::new(io::stderr(), color).write_all(bytes)),
        }
    }
}

/// Records the result of a write to standard output.
pub(super) fn record(written: io::Result<()>) {
    if let Err(error) = written {
        STDOUT_ERROR.set(error).ok();
    }
}

/// Flushes standard output, and returns the first error that it has had.
pub(super) fn flush() -> Result<(), &'static io::Error> {
    record(io::stdout().flush());
    match STDOUT_ERROR.get() {
        Some(error) => Err(error),
        None => Ok(()),
    }
}
