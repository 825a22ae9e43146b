//! Builds a whole screen before it is printed, so that its height is known.

use std::{fmt, mem};

use textwrap::core::display_width;

use super::styled::{Style, Text};
use super::table::Table;
use crate::overview::severity;
use crate::phrasing::capitalize;
use crate::{Headline, Problem};

/// Rendered lines with ANSI styles, which the caller strips if color isn't wanted.
#[derive(Debug)]
pub struct Screen {
    width: Option<usize>,
    lines: Vec<String>,
    /// Each headline so far, with a reason that makes sense without the problem list.
    verdicts: Vec<Headline>,
}

impl Screen {
    /// `width` is `None` for a pipe, where lines stay whole for the benefit of `grep`.
    pub const fn new(width: Option<usize>) -> Self {
        Self {
            width,
            lines: Vec::new(),
            verdicts: Vec::new(),
        }
    }

    pub const fn is_piped(&self) -> bool {
        self.width.is_none()
    }

    pub(super) fn columns(&self) -> usize {
        self.width.unwrap_or(usize::MAX)
    }

    pub fn lines(&self) -> &[String] {
        &self.lines
    }

    /// Starts a new section. This does nothing at the top of the screen.
    pub fn blank_line(&mut self) {
        if self.lines.last().is_some_and(|line| !line.is_empty()) {
            self.lines.push(String::new());
        }
    }

    pub fn text(&mut self, text: &Text) {
        self.item(&Text::default(), text);
    }

    /// Adds text after a marker such as "1. ", and indents its other lines to match.
    pub fn item(&mut self, marker: &Text, text: &Text) {
        let mut prefix = marker.render(None);
        let indent = display_width(&prefix);
        let width = self.width.map(|width| width.saturating_sub(indent));
        for line in text.render(width).lines() {
            self.lines.push(format!("{prefix}{line}"));
            prefix = " ".repeat(indent);
        }
    }

    pub fn table(&mut self, table: &Table) {
        self.lines.extend(table.render().lines().map(str::to_owned));
    }

    pub fn headline(&mut self, headline: &Headline, first_problem: Option<&Problem>) {
        self.draw_headline(headline, first_problem);

        let mut verdict = headline.clone();
        if let Some(problem) = first_problem.filter(|problem| problem.is_warning_or_worse()) {
            verdict.reason = format!("problem 1: {}", problem.diagnosis);
        }
        self.verdicts.push(verdict);
    }

    fn draw_headline(&mut self, headline: &Headline, first_problem: Option<&Problem>) {
        let style = Style::from(headline.outlook);
        let mut text = Text::new(style, capitalize(&headline.title));
        if let Some(explanation) = headline.explanation(first_problem) {
            text = text.then(Style::Plain, format!("\n{explanation}"));
        }
        self.item(
            &Text::new(style, format!("{} ", headline.outlook.symbol())),
            &text,
        );
    }

    pub fn problems<'a>(&mut self, problems: impl IntoIterator<Item = &'a Problem>) {
        self.problems_after(0, problems);
    }

    /// Continues a numbered list that already has `listed` problems.
    pub(super) fn problems_after<'a>(
        &mut self,
        listed: usize,
        problems: impl IntoIterator<Item = &'a Problem>,
    ) {
        for (number, problem) in (listed.saturating_add(1)..).zip(problems) {
            let (outlook, label) = severity(problem);
            let style = outlook.map_or(Style::Plain, Style::from);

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

    /// Repeats the worst headline at the end if the screen is taller than `rows`, because its top
    /// would scroll out of sight.
    pub fn keep_verdict_within(&mut self, rows: usize) {
        if self.lines_within(rows) == self.lines.len() {
            return;
        }

        let verdicts = mem::take(&mut self.verdicts);
        if let Some(worst) = verdicts.iter().max_by_key(|verdict| verdict.outlook) {
            self.blank_line();
            self.draw_headline(worst, None);
        }
    }

    /// Returns how many lines fit in `rows`.
    pub fn lines_within(&self, rows: usize) -> usize {
        let mut used = 0_usize;
        for (index, line) in self.lines.iter().enumerate() {
            used = used.saturating_add(self.rows_for(line));
            if used > rows {
                return index;
            }
        }
        self.lines.len()
    }

    /// Returns how many rows a line takes, given that the terminal wraps a long one.
    pub fn rows_for(&self, line: &str) -> usize {
        display_width(line).div_ceil(self.columns().max(1)).max(1)
    }
}

impl fmt::Display for Screen {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "{}", self.lines.join("\n").trim_end())
    }
}
