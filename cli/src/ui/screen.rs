//! Prints whole screens, either once or repeatedly for `--watch`.

use std::env;
use std::io::{self, Write as _};

use rustix::termios::tcgetwinsize;
use status::text::{Screen, Style, Text};

use super::progress::suspend;
use super::stream::Stream;

const CURSOR_HOME: &str = "\x1b[H";
const ERASE_LINE: &str = "\x1b[K";
const ERASE_BELOW: &str = "\x1b[J";

/// Starts a screen that fits standard output.
pub(crate) fn new() -> Screen {
    Screen::new(Stream::Stdout.width())
}

pub(crate) fn print(mut screen: Screen) {
    if let Some(rows) = terminal_rows() {
        // The shell's prompt takes one row.
        screen.keep_verdict_within(rows.saturating_sub(1));
    }
    suspend(|| Stream::Stdout.write(&screen.to_string()));
}

/// Shows a series of screens: in place on a terminal, and one after another elsewhere.
///
/// It changes no terminal modes, so there is nothing to restore after Ctrl-C.
#[derive(Default)]
pub(crate) struct LiveView {
    has_drawn: bool,
}

impl LiveView {
    /// Fails once nobody is reading the output.
    pub(crate) fn show(&mut self, screen: Screen) -> io::Result<()> {
        // Cursor movements bypass `Stream`, which would strip them when color is turned off.
        let mut stdout = io::stdout();
        let Some(rows) = redrawable_rows() else {
            print(screen);
            return writeln!(stdout);
        };

        if !self.has_drawn {
            // Move the shell's output into the scrollback instead of overwriting it.
            write!(stdout, "{}", "\n".repeat(rows))?;
            self.has_drawn = true;
        }

        // A screen that is too tall would scroll its headline out of sight.
        let shown = screen.lines_within(rows.saturating_sub(1));
        write!(stdout, "{CURSOR_HOME}")?;
        for line in screen.lines().iter().take(shown) {
            // `ERASE_LINE` clears only one row, which would leave old text after the end of a line
            // that wraps.
            let wraps = screen.rows_for(line) > 1;
            write!(stdout, "{}", if wraps { ERASE_BELOW } else { ERASE_LINE })?;
            Stream::Stdout.write(&format!("{line}\n"));
        }

        // Truncation may have cut off the end of a style, so reset it.
        Stream::Stdout.write(&anstyle::Reset.to_string());
        write!(stdout, "{ERASE_BELOW}")?;
        let hint = if shown < screen.lines().len() {
            "(truncated) Press Ctrl-C to exit. "
        } else {
            "Press Ctrl-C to exit. "
        };
        Stream::Stdout.write(&Text::new(Style::Dim, hint).render(None));
        stdout.flush()
    }
}

fn terminal_rows() -> Option<usize> {
    let size = tcgetwinsize(io::stdout()).ok()?;
    Some(usize::from(size.ws_row)).filter(|rows| *rows > 0)
}

fn redrawable_rows() -> Option<usize> {
    if env::var_os("TERM").is_none_or(|term| term == "dumb") {
        return None;
    }
    terminal_rows()
}
