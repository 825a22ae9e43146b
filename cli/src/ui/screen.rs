//! Builds a whole status screen before printing it, so that `--watch` can redraw without flicker.

use std::env;
use std::io::{self, Write as _};

use rustix::termios::tcgetwinsize;
use status::phrasing::capitalize;
use status::{Headline, Outlook, Overview, Problem, TextOptions, severity};
use textwrap::core::display_width;

use super::progress::suspend;
use super::stream::Stream;
use super::table::Table;
use super::text::{Style, Text};

const CURSOR_HOME: &str = "\x1b[H";
const ERASE_LINE: &str = "\x1b[K";
const ERASE_BELOW: &str = "\x1b[J";

/// Rendered lines for standard output.
pub(crate) struct Screen {
    /// `None` for a pipe, where lines stay whole for the benefit of `grep`.
    width: Option<usize>,
    lines: Vec<String>,
}

impl Screen {
    pub(crate) fn new() -> Self {
        Self {
            width: Stream::Stdout.width(),
            lines: Vec::new(),
        }
    }

    /// Starts a new section. This does nothing at the top of the screen.
    pub(crate) fn blank_line(&mut self) {
        if self.lines.last().is_some_and(|line| !line.is_empty()) {
            self.lines.push(String::new());
        }
    }

    pub(crate) fn text(&mut self, text: &Text) {
        self.item(&Text::default(), text);
    }

    /// Adds text after a marker such as "1. ", and indents its other lines to match.
    pub(crate) fn item(&mut self, marker: &Text, text: &Text) {
        let mut prefix = marker.render(None);
        let indent = display_width(&prefix);
        let width = self.width.map(|width| width.saturating_sub(indent));
        for line in text.render(width).lines() {
            self.lines.push(format!("{prefix}{line}"));
            prefix = " ".repeat(indent);
        }
    }

    pub(crate) fn table(&mut self, table: &Table) {
        self.lines.extend(table.render().lines().map(str::to_owned));
    }

    pub(crate) fn overview(&mut self, overview: &Overview, verbose: bool) {
        let text = overview.to_text(TextOptions {
            width: self.width.unwrap_or(usize::MAX),
            verbose,
            piped: self.width.is_none(),
        });
        self.lines.extend(text.lines().map(str::to_owned));
    }

    pub(crate) fn headline(&mut self, headline: &Headline, first_problem: Option<&Problem>) {
        let style = style_of(headline.outlook);
        let mut text = Text::new(style, capitalize(&headline.title));
        if let Some(explanation) = headline.explanation(first_problem) {
            text = text.then(Style::Plain, format!("\n{explanation}"));
        }
        self.item(
            &Text::new(style, format!("{} ", headline.outlook.symbol())),
            &text,
        );
    }

    pub(crate) fn problems<'a>(&mut self, problems: impl IntoIterator<Item = &'a Problem>) {
        for (number, problem) in (1_usize..).zip(problems) {
            let (outlook, label) = severity(problem);
            let style = outlook.map_or(Style::Plain, style_of);

            let mut text = Text::new(style, format!("[{label}] {}.", problem.diagnosis));
            for paragraph in problem.fix.lines() {
                text = text.then(Style::Plain, format!("\n{paragraph}"));
            }
            for command in &problem.commands {
                text = text.then(Style::Command, format!("\n  {command}"));
            }

            self.blank_line();
            self.item(&Text::new(style, format!("{number}. ")), &text);
        }
    }

    #[cfg(test)]
    pub(crate) fn last_line(&self) -> &str {
        self.lines.last().map_or("", String::as_str)
    }

    pub(crate) fn print(&self) {
        let text = self.lines.join("\n");
        suspend(|| Stream::Stdout.write(&format!("{}\n", text.trim_end())));
    }

    /// Returns how many lines fit in `rows`, given that the terminal wraps the long ones.
    fn lines_within(&self, rows: usize) -> usize {
        let width = self.width.unwrap_or(usize::MAX);
        let mut used = 0_usize;
        for (index, line) in self.lines.iter().enumerate() {
            used = used.saturating_add(display_width(line).div_ceil(width).max(1));
            if used > rows {
                return index;
            }
        }
        self.lines.len()
    }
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
    pub(crate) fn show(&mut self, screen: &Screen) -> io::Result<()> {
        // Cursor movements bypass `Stream`, which would strip them when color is turned off.
        let mut stdout = io::stdout();
        let Some(rows) = redrawable_rows() else {
            screen.print();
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
        for line in screen.lines.iter().take(shown) {
            // `ERASE_LINE` clears only one row, which would leave old text after the end of a line
            // that wraps.
            let wraps = screen
                .width
                .is_some_and(|width| display_width(line) > width);
            write!(stdout, "{}", if wraps { ERASE_BELOW } else { ERASE_LINE })?;
            Stream::Stdout.write(&format!("{line}\n"));
        }

        // Truncation may have cut off the end of a style, so reset it.
        Stream::Stdout.write(&anstyle::Reset.to_string());
        write!(stdout, "{ERASE_BELOW}")?;
        let hint = if shown < screen.lines.len() {
            "(truncated) Press Ctrl-C to exit. "
        } else {
            "Press Ctrl-C to exit. "
        };
        Stream::Stdout.write(&Text::new(Style::Dim, hint).render(None));
        stdout.flush()
    }
}

fn redrawable_rows() -> Option<usize> {
    let size = tcgetwinsize(io::stdout()).ok()?;
    if size.ws_row == 0 || env::var_os("TERM").is_none_or(|term| term == "dumb") {
        return None;
    }
    Some(size.ws_row.into())
}

const fn style_of(outlook: Outlook) -> Style {
    match outlook {
        Outlook::Good => Style::Success,
        Outlook::Warning => Style::Warning,
        Outlook::Bad => Style::Error,
    }
}

#[cfg(test)]
mod tests {
    use anstream::adapter::strip_str;
    use status::{Code, Severity};

    use super::*;

    #[test]
    fn a_slashing_risk_is_red_and_labeled_and_its_command_stays_whole() {
        let mut problem = Problem::new(Code::Other, Severity::Stake, "Another signer is running");
        problem
            .commands
            .push("systemctl disable --now octez-signer".to_owned());
        let mut screen = Screen {
            width: Some(30),
            lines: Vec::new(),
        };
        screen.problems([&problem]);

        assert!(screen.lines[0].contains("\x1b[31m"));
        let plain: Vec<_> = screen
            .lines
            .iter()
            .map(|line| strip_str(line).to_string())
            .collect();
        assert_eq!(
            plain,
            [
                "1. [slashing risk] Another",
                "   signer is running.",
                "     systemctl disable --now octez-signer"
            ]
        );
        assert_eq!(screen.lines_within(3), 2, "the command takes two rows");
    }
}
