//! Lays out styled paragraphs, commands and tables for a terminal.
//!
//! **Invariant:** text is escaped before it is styled, so the only control sequences in the output
//! are our own.

use std::io::Write as _;

use anstyle::Style;
use tabwriter::TabWriter;
use textwrap::core::display_width;
use textwrap::{Options, WordSplitter};
use tezos::sanitize;

/// Stands in for a space at which a line must not break. Escaped text never contains it.
const GLUE: &str = "\u{a0}";

/// A single line of printable text in one style.
pub(crate) struct Span {
    text: String,
    style: Style,
}

impl Span {
    pub(crate) fn new(text: &str, style: Style) -> Self {
        Self {
            text: sanitize::single_line(text),
            style,
        }
    }

    pub(crate) fn plain(text: &str) -> Self {
        Self::new(text, Style::new())
    }

    fn render(&self) -> String {
        let Self { text, style } = self;
        format!("{style}{text}{style:#}")
    }
}

pub(super) struct Layout {
    width: usize,
    lines: Vec<String>,
}

impl Layout {
    pub(super) const fn new(width: usize) -> Self {
        Self {
            width,
            lines: Vec::new(),
        }
    }

    pub(super) const fn width(&self) -> usize {
        self.width
    }

    pub(super) fn blank_line(&mut self) {
        self.lines.push(String::new());
    }

    /// Adds a line without wrapping it.
    pub(super) fn line(&mut self, spans: &[Span]) {
        self.lines.push(spans.iter().map(Span::render).collect());
    }

    /// Adds wrapped text. `prefix` starts the first line, and the others are indented to match.
    pub(super) fn paragraph(&mut self, prefix: &str, text: &str, style: Style) {
        let indent = " ".repeat(display_width(prefix));
        let options = Options::new(self.width)
            .initial_indent(prefix)
            .subsequent_indent(&indent)
            .word_splitter(WordSplitter::NoHyphenation);

        let available = self.width.saturating_sub(indent.len());
        let glued = glue_commands(&sanitize::single_line(text), available);
        for line in textwrap::wrap(&glued, options) {
            self.line(&[Span::new(&line.replace(GLUE, " "), style)]);
        }
    }

    /// Adds a shell command, using line continuations so that it can still be pasted.
    pub(super) fn command(&mut self, indent: &str, command: &str, style: Style) {
        const CONTINUATION: &str = " \\";

        // A continuation inside quotes would change the argument.
        let width = if command.contains(['\'', '"']) {
            usize::MAX
        } else {
            self.width.saturating_sub(CONTINUATION.len())
        };
        let options = Options::new(width)
            .initial_indent(indent)
            .subsequent_indent(indent)
            .word_splitter(WordSplitter::NoHyphenation)
            .break_words(false);

        let wrapped = textwrap::wrap(&sanitize::single_line(command), options)
            .join(&format!("{CONTINUATION}\n"));
        for line in wrapped.lines() {
            self.line(&[Span::new(line, style)]);
        }
    }

    /// Adds a table, or one paragraph per row if the table doesn't fit.
    pub(super) fn table(&mut self, header: &[&str], header_style: Style, rows: &[Vec<Span>]) {
        let lines = align(header, header_style, rows);
        if lines.iter().all(|line| display_width(line) <= self.width) {
            self.lines.extend(lines);
            return;
        }

        for row in rows {
            let fields: Vec<_> = header
                .iter()
                .zip(row)
                .map(|(name, cell)| format!("{}: {}", name.to_lowercase(), cell.text))
                .collect();
            let style = row.first().map(|cell| cell.style).unwrap_or_default();
            self.paragraph("- ", &fields.join(", "), style);
        }
    }

    pub(super) fn finish(self) -> String {
        self.lines.join("\n") + "\n"
    }
}

/// Makes each command in backticks unbreakable, if it fits in `width` along with its punctuation.
fn glue_commands(text: &str, width: usize) -> String {
    let mut in_backticks = false;
    let phrases: Vec<_> = text
        .split(|c: char| {
            in_backticks ^= c == '`';
            c == ' ' && !in_backticks
        })
        .map(|phrase| {
            if display_width(phrase) <= width {
                phrase.replace(' ', GLUE)
            } else {
                phrase.to_owned()
            }
        })
        .collect();
    phrases.join(" ")
}

/// Returns the lines of a table with aligned columns.
pub(crate) fn align(header: &[&str], header_style: Style, rows: &[Vec<Span>]) -> Vec<String> {
    let header: Vec<_> = header
        .iter()
        .map(|name| Span::new(name, header_style))
        .collect();

    // Writing to memory can't fail.
    let mut writer = TabWriter::new(Vec::new()).ansi(true);
    for row in [&header].into_iter().chain(rows) {
        let cells: Vec<_> = row.iter().map(Span::render).collect();
        writeln!(writer, "{}", cells.join("\t")).ok();
    }
    let table = writer.into_inner().unwrap_or_default();

    String::from_utf8_lossy(&table)
        .lines()
        .map(|line| line.trim_end().to_owned())
        .collect()
}
