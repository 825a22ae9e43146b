//! Text with semantic styles, and how it is escaped and wrapped.

use anstyle::AnsiColor;
use textwrap::{Options, WordSeparator, WordSplitter};
use tezos::sanitize::escape_invisible;

use crate::Outlook;

/// Stands in for a space at which a line must not break. Escaped text never contains it.
const GLUE: &str = "\u{a0}";

/// Outside backticks, each of these starts a command that extends to the end of its line.
const COMMAND_STARTS: [&str; 6] = [
    "run: ",
    "Run: ",
    "quorate ",
    "sudo ",
    "systemctl ",
    "octez-client ",
];

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Style {
    Plain,
    Success,
    Warning,
    Error,
    Heading,
    Dim,
    Highlight,
    /// A command to copy. It is never wrapped.
    Command,
    /// A key, a path or anything that a script reads. It is neither colored nor wrapped.
    Verbatim,
}

impl Style {
    fn ansi(self) -> anstyle::Style {
        match self {
            Self::Plain | Self::Verbatim => anstyle::Style::new(),
            Self::Success => AnsiColor::Green.on_default(),
            Self::Warning => AnsiColor::Yellow.on_default().bold(),
            Self::Error => AnsiColor::Red.on_default().bold(),
            Self::Heading => anstyle::Style::new().bold(),
            Self::Dim => anstyle::Style::new().dimmed(),
            Self::Highlight => AnsiColor::Blue.on_default(),
            Self::Command => AnsiColor::Cyan.on_default(),
        }
    }
}

impl From<Outlook> for Style {
    fn from(outlook: Outlook) -> Self {
        match outlook {
            Outlook::Good => Self::Success,
            Outlook::Warning => Self::Warning,
            Outlook::Bad => Self::Error,
        }
    }
}

/// A sequence of styled strings.
///
/// On a terminal, prose wraps between words. It doesn't wrap inside backticks or on a line that is
/// indented by four spaces, so a plain string can contain commands too.
#[derive(Clone, Debug, Default)]
pub struct Text {
    spans: Vec<(Style, String)>,
}

impl Text {
    pub fn new(style: Style, text: impl Into<String>) -> Self {
        Self::default().then(style, text)
    }

    pub fn plain(text: impl Into<String>) -> Self {
        Self::new(Style::Plain, text)
    }

    /// Appends a string, without a separator.
    #[must_use]
    pub fn then(mut self, style: Style, text: impl Into<String>) -> Self {
        self.spans.push((style, text.into()));
        self
    }

    /// Rewrites each string, and keeps its style.
    #[must_use]
    pub fn map(&self, rewrite: impl Fn(&str) -> String) -> Self {
        let spans = self
            .spans
            .iter()
            .map(|(style, text)| (*style, rewrite(text)));
        Self {
            spans: spans.collect(),
        }
    }

    /// Escapes and styles the text, and wraps it if there is a `width`.
    pub fn render(&self, width: Option<usize>) -> String {
        let mut rendered = String::new();
        for (style, text) in &self.spans {
            let escaped = escape_invisible(text);
            let lines: Vec<_> = escaped
                .split('\n')
                .map(|line| paint(*style, line))
                .collect();
            rendered.push_str(&lines.join("\n"));
        }

        if let Some(width) = width {
            let lines: Vec<_> = rendered.split('\n').map(|line| wrap(line, width)).collect();
            rendered = lines.join("\n");
        }
        rendered.replace(GLUE, " ")
    }
}

fn paint(style: Style, line: &str) -> String {
    if line.is_empty() {
        return String::new();
    }

    let glued = if matches!(style, Style::Command | Style::Verbatim) || line.starts_with("    ") {
        line.replace(' ', GLUE)
    } else {
        glue_commands(line)
    };
    let ansi = style.ansi();
    let indent = indentation(&glued);
    format!("{indent}{ansi}{}{ansi:#}", glued.trim_start())
}

fn glue_commands(line: &str) -> String {
    let mut glued = String::new();
    let mut in_backticks = false;
    let mut in_command = false;
    for word in line.split_inclusive(' ') {
        if !in_backticks && COMMAND_STARTS.contains(&word) {
            in_command = true;
        }
        let has_unpaired_backtick = word.matches('`').count() % 2 == 1;
        if has_unpaired_backtick {
            in_backticks = !in_backticks;
        }

        if in_backticks || in_command {
            glued.push_str(&word.replace(' ', GLUE));
        } else {
            glued.push_str(word);
        }
    }
    glued
}

fn wrap(line: &str, width: usize) -> String {
    let indent = indentation(line);
    let options = Options::new(width)
        .initial_indent(indent)
        .subsequent_indent(indent)
        .break_words(false)
        .word_separator(WordSeparator::AsciiSpace)
        .word_splitter(WordSplitter::NoHyphenation);
    textwrap::fill(line.trim_start(), options)
}

fn indentation(line: &str) -> &str {
    line.strip_suffix(line.trim_start()).unwrap_or_default()
}
