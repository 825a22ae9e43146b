//! Tracks which log entries are durable on one node's disk.

use std::collections::BTreeMap;

use crate::history::{Entry, HighWatermark};
use crate::message::LevelRound;
use crate::parsed::{Message, WatermarkKey};

/// Log entries, each with the watermark that it grants, if any.
pub(super) type EntryContents<'h> = BTreeMap<Entry, Option<&'h HighWatermark>>;

#[derive(Default)]
pub(super) struct Disk<'h> {
    /// The current log, by index.
    log: BTreeMap<u64, StoredEntry<'h>>,
    /// The entries that were in the log when a fault replaced the disk.
    replaced: EntryContents<'h>,
    /// The last entry in the newest snapshot.
    snapshot: Option<Entry>,
}

struct StoredEntry<'h> {
    entry: Entry,
    watermark: Option<&'h HighWatermark>,
}

impl<'h> Disk<'h> {
    pub(super) fn store(&mut self, entry: Entry, watermark: Option<&'h HighWatermark>) {
        self.log
            .insert(entry.index, StoredEntry { entry, watermark });
    }

    pub(super) fn store_snapshot(&mut self, last_entry: Entry) {
        self.snapshot = self.snapshot.max(Some(last_entry));
    }

    pub(super) fn truncate(&mut self, from_index: u64) {
        self.log.split_off(&from_index);
    }

    /// Starts an empty log. The old entries still count, because the node had stored them properly
    /// when it acknowledged them.
    pub(super) fn replace(&mut self) {
        for stored in std::mem::take(&mut self.log).into_values() {
            self.replaced.insert(stored.entry, stored.watermark);
        }
    }

    /// Returns whether `entry` is durable here with the expected content. `known` contains every
    /// entry that any disk has stored.
    pub(super) fn contains(
        &self,
        entry: Entry,
        expected: ExpectedContent<'_>,
        known: &EntryContents<'_>,
    ) -> bool {
        // A snapshot doesn't list its entries, so their content has to come from some node's log.
        // An entry that no disk ever stored can't have been committed.
        if let Some(last) = self.snapshot
            && entry.index <= last.index
            && entry.term <= last.term
        {
            return known
                .get(&entry)
                .is_some_and(|watermark| expected.matches(*watermark));
        }

        if let Some(stored) = self.log.get(&entry.index)
            && stored.entry == entry
        {
            return expected.matches(stored.watermark);
        }

        self.replaced
            .get(&entry)
            .is_some_and(|watermark| expected.matches(*watermark))
    }
}

/// What an entry must contain to authorize a release.
#[derive(Clone, Copy)]
pub(super) enum ExpectedContent<'h> {
    Grant(Grant<'h>),
    /// The entry records a signature or permits a generic operation. The history shows only that
    /// such an entry has no watermark.
    NoGrant,
    /// Either of the above, because the key's signature mode varies.
    Either(Grant<'h>),
}

impl ExpectedContent<'_> {
    fn matches(self, watermark: Option<&HighWatermark>) -> bool {
        let actual = watermark.map(Grant::from_watermark);
        match self {
            Self::Grant(grant) => actual == Some(grant),
            Self::NoGrant => actual.is_none(),
            Self::Either(grant) => actual.is_none() || actual == Some(grant),
        }
    }
}

/// Permission to sign one particular consensus message.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Grant<'h> {
    watermark_key: WatermarkKey<'h>,
    level_round: LevelRound,
    digest: &'h str,
}

impl<'h> Grant<'h> {
    pub(super) fn from_watermark(watermark: &'h HighWatermark) -> Self {
        let (watermark_key, level_round) = WatermarkKey::split(watermark);
        Self {
            watermark_key,
            level_round,
            digest: &watermark.digest,
        }
    }

    /// Returns the grant that `message` needs, or `None` if it isn't a consensus message.
    pub(super) fn for_message(message: &'h Message<'h>) -> Option<Self> {
        let (watermark_key, level_round) = message.consensus()?;
        Some(Self {
            watermark_key,
            level_round,
            digest: &message.digest,
        })
    }
}
