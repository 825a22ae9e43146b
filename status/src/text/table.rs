//! Tables with aligned columns.

use std::io::Write as _;

use tabwriter::TabWriter;

use super::styled::{Style, Text};

/// Rows of cells, which are never wrapped or truncated. The default table has no header.
#[derive(Clone, Debug, Default)]
pub struct Table {
    rows: Vec<Vec<Text>>,
    indent: usize,
}

impl Table {
    pub fn with_header<'a>(titles: impl IntoIterator<Item = &'a str>) -> Self {
        let mut table = Self::default();
        table.row(
            titles
                .into_iter()
                .map(|title| Text::new(Style::Heading, title)),
        );
        table
    }

    #[must_use]
    pub fn indented(self, indent: usize) -> Self {
        Self { indent, ..self }
    }

    pub fn row(&mut self, cells: impl IntoIterator<Item = Text>) {
        self.rows.push(cells.into_iter().collect());
    }

    pub fn render(&self) -> String {
        // Writing to a vector can't fail.
        let mut writer = TabWriter::new(Vec::new()).minwidth(0).padding(2).ansi(true);
        for row in &self.rows {
            let cells: Vec<_> = row
                .iter()
                .map(|cell| cell.render(None).replace('\n', " "))
                .collect();
            writeln!(writer, "{}", cells.join("\t")).ok();
        }
        let aligned = writer.into_inner().unwrap_or_default();

        let indent = " ".repeat(self.indent);
        String::from_utf8_lossy(&aligned)
            .lines()
            .flat_map(|line| [&indent, line.trim_end(), "\n"])
            .collect()
    }
}
