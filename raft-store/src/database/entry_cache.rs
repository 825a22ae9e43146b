//! The newest entries of the log in memory, so that a leader sends them while it writes them.

use std::collections::VecDeque;
use std::ops::RangeBounds;

use crate::types::Entry;

/// Above this size of all entries, as they are stored, the oldest ones are forgotten.
const BYTES_MAX: usize = 1 << 20;

/// The newest entries, without a gap.
///
/// **Invariant:** an entry stays here until the database has it, and is removed before it is truncated.
#[derive(Debug, Default)]
pub(super) struct EntryCache {
    /// The entries with their sizes.
    entries: VecDeque<(Entry, usize)>,
    bytes: usize,
}

impl EntryCache {
    /// Adds an entry.
    pub(super) fn push(&mut self, entry: Entry, bytes: usize) {
        let before = entry.log_id.index.checked_sub(1);
        self.truncate(before);
        if self.last() != before {
            *self = Self::default();
        }
        self.entries.push_back((entry, bytes));
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Forgets old entries, but none after the index `durable`.
    pub(super) fn evict(&mut self, durable: Option<u64>) {
        let is_durable = |(entry, _): &mut (Entry, usize)| Some(entry.log_id.index) <= durable;
        while self.bytes > BYTES_MAX
            && let Some((_, bytes)) = self.entries.pop_front_if(is_durable)
        {
            self.bytes = self.bytes.saturating_sub(bytes);
        }
    }

    /// Forgets all entries after the index `last`.
    pub(super) fn truncate(&mut self, last: Option<u64>) {
        while self.last() > last
            && let Some((_, bytes)) = self.entries.pop_back()
        {
            self.bytes = self.bytes.saturating_sub(bytes);
        }
    }

    /// Returns the entries from `start` on that are here and in `range`, until they have more than `limit`
    /// bytes.
    pub(super) fn read(
        &self,
        start: u64,
        range: &impl RangeBounds<u64>,
        limit: usize,
    ) -> Vec<Entry> {
        let is_before = |(entry, _): &(Entry, usize)| entry.log_id.index < start;
        let wanted = self
            .entries
            .range(self.entries.partition_point(is_before)..);
        let mut bytes: usize = 0;
        let wanted = wanted.take_while(|(entry, size)| {
            let has_room = bytes <= limit;
            bytes = bytes.saturating_add(*size);
            has_room && range.contains(&entry.log_id.index)
        });
        wanted.map(|(entry, _)| entry.clone()).collect()
    }

    fn last(&self) -> Option<u64> {
        self.entries.back().map(|(entry, _)| entry.log_id.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{EntryPayload, LogId};

    #[test]
    fn an_entry_is_not_evicted_until_it_is_durable() {
        let mut entry_cache = EntryCache::default();
        for index in 0..5 {
            let (log_id, payload) = (LogId::new_term_index(1, index), EntryPayload::Blank);
            entry_cache.push(Entry { log_id, payload }, BYTES_MAX);
        }
        for (durable, left) in [(None, 5), (Some(1), 3), (Some(4), 1)] {
            entry_cache.evict(durable);
            assert_eq!(entry_cache.read(0, &(..), usize::MAX).len(), left);
        }
    }
}
