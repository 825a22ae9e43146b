//! Keeps the newest log entries in memory, so that a leader can replicate them while its own write
//! is still in progress.

use std::collections::VecDeque;
use std::ops::RangeBounds;

use crate::types::Entry;

/// The total encoded size above which the oldest entries are evicted.
const BYTES_MAX: usize = 1 << 20;

/// A contiguous suffix of the log.
///
/// **Invariant:** an entry isn't evicted until it is durable, and a truncated entry is removed from
/// the cache before it is removed from the database.
#[derive(Debug, Default)]
pub(super) struct EntryCache {
    entries: VecDeque<CachedEntry>,
    total_bytes: usize,
}

#[derive(Debug)]
struct CachedEntry {
    entry: Entry,
    /// The size of the entry's encoding.
    bytes: usize,
}

impl CachedEntry {
    fn index(&self) -> u64 {
        self.entry.log_id.index
    }
}

impl EntryCache {
    /// Appends an entry, replacing any entries at or after its index.
    pub(super) fn push(&mut self, entry: Entry, bytes: usize) {
        let previous_index = entry.log_id.index.checked_sub(1);
        self.truncate(previous_index);

        // The log skips ahead when a snapshot is installed, but the cache must stay contiguous.
        if self.last_index() != previous_index {
            *self = Self::default();
        }

        self.entries.push_back(CachedEntry { entry, bytes });
        self.total_bytes = self.total_bytes.saturating_add(bytes);
    }

    /// Shrinks the cache to its size limit, but keeps every entry after the index `durable`.
    pub(super) fn evict(&mut self, durable: Option<u64>) {
        while self.total_bytes > BYTES_MAX
            && let Some(oldest) = self.entries.front()
            && Some(oldest.index()) <= durable
        {
            self.total_bytes = self.total_bytes.saturating_sub(oldest.bytes);
            self.entries.pop_front();
        }
    }

    /// Removes all entries after the index `last`.
    pub(super) fn truncate(&mut self, last: Option<u64>) {
        while let Some(newest) = self.entries.back()
            && Some(newest.index()) > last
        {
            self.total_bytes = self.total_bytes.saturating_sub(newest.bytes);
            self.entries.pop_back();
        }
    }

    /// Returns the cached entries from `start` to the end of `range`, stopping early once they
    /// exceed `limit` bytes.
    pub(super) fn read(
        &self,
        start: u64,
        range: &impl RangeBounds<u64>,
        limit: usize,
    ) -> Vec<Entry> {
        let first = self
            .entries
            .partition_point(|cached| cached.index() < start);

        let mut entries = Vec::new();
        let mut bytes: usize = 0;
        for cached in self.entries.range(first..) {
            if bytes > limit || !range.contains(&cached.index()) {
                break;
            }
            bytes = bytes.saturating_add(cached.bytes);
            entries.push(cached.entry.clone());
        }
        entries
    }

    fn last_index(&self) -> Option<u64> {
        self.entries.back().map(CachedEntry::index)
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
            let log_id = LogId::new_term_index(1, index);
            let payload = EntryPayload::Blank;
            entry_cache.push(Entry { log_id, payload }, BYTES_MAX);
        }

        for (durable, left) in [(None, 5), (Some(1), 3), (Some(4), 1)] {
            entry_cache.evict(durable);
            assert_eq!(entry_cache.read(0, &(..), usize::MAX).len(), left);
        }
    }
}
