//! Records how far operators have raised a key's watermarks over time.

/// The running maximum of the raised levels, which keeps the list sorted by both line and level.
#[derive(Default)]
pub(super) struct RaisedLevels(Vec<Raise>);

/// From `line` onward, nothing at or below `level` can be signed.
#[derive(Clone, Copy)]
pub(super) struct Raise {
    pub(super) line: usize,
    pub(super) level: i64,
}

impl RaisedLevels {
    pub(super) fn add(&mut self, line: usize, level: i64) {
        let level = match self.0.last() {
            Some(previous) => level.max(previous.level),
            None => level,
        };
        self.0.push(Raise { line, level });
    }

    /// Returns the first raise that forbids `level`, provided that it took effect before `line`.
    pub(super) fn forbidding(&self, level: i64, line: usize) -> Option<Raise> {
        let index = self.0.partition_point(|raise| raise.level < level);
        self.0.get(index).copied().filter(|raise| raise.line < line)
    }
}
