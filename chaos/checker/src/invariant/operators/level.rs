//! The levels up to which nothing may be signed.

/// The highest level so far, by line.
#[derive(Default)]
pub(super) struct Levels(Vec<(usize, i64)>);

impl Levels {
    /// Adds a level that applies from `line` on.
    pub(super) fn add(&mut self, line: usize, level: i64) {
        let highest = self
            .0
            .last()
            .map_or(level, |(_, highest)| level.max(*highest));
        self.0.push((line, highest));
    }

    /// Returns the level that forbids `level` before `line`, and since when.
    pub(super) fn at_or_above(&self, level: i64, line: usize) -> Option<(usize, i64)> {
        let barring = self.0.partition_point(|(_, highest)| *highest < level);
        self.0
            .get(barring)
            .copied()
            .filter(|(since, _)| *since < line)
    }
}
