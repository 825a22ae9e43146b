//! The entries on a disk.

use std::collections::BTreeMap;

use super::{Advanced, advanced};
use crate::history::{Entry, HighWatermark};

/// The content of all entries that were durable on any disk.
pub(super) type Known<'c> = BTreeMap<Entry, Option<&'c HighWatermark>>;

#[derive(Default)]
pub(super) struct Disk<'c> {
    pub(super) log: BTreeMap<u64, (u64, Option<&'c HighWatermark>)>,
    /// The entries that it had when a fault replaced it.
    taken: Known<'c>,
    /// The last entry of its newest snapshot.
    pub(super) snapshot: Option<Entry>,
}

/// What an entry must do to allow a release.
#[derive(Clone, Copy)]
pub(super) enum Needed<'c> {
    /// Grant this message.
    Advance(Advanced<'c>),
    /// Record a signature, or permit another message.
    Other,
    /// Either of them, because the signature mode of the key changed.
    Either(Advanced<'c>),
}

impl Needed<'_> {
    fn is_done_by(self, watermark: Option<&HighWatermark>) -> bool {
        match self {
            Self::Advance(needed) => watermark.map(advanced) == Some(needed),
            Self::Other => watermark.is_none(),
            Self::Either(needed) => watermark.is_none_or(|watermark| advanced(watermark) == needed),
        }
    }
}

impl Disk<'_> {
    /// Returns whether the disk has the entry, and the entry does what is needed. A snapshot does
    /// not contain the entries, so their content is known from other disks. An entry that no disk
    /// had was never committed.
    pub(super) fn has(&self, entry: Entry, needed: Needed<'_>, known: &Known<'_>) -> bool {
        let is_covered = self
            .snapshot
            .is_some_and(|upto| entry.index <= upto.index && entry.term <= upto.term);
        if is_covered {
            return known
                .get(&entry)
                .is_some_and(|watermark| needed.is_done_by(*watermark));
        }
        let here = self
            .log
            .get(&entry.index)
            .filter(|(term, _)| *term == entry.term);
        match (here, self.taken.get(&entry)) {
            (Some((_, watermark)), _) | (None, Some(watermark)) => needed.is_done_by(*watermark),
            (None, None) => false,
        }
    }

    pub(super) fn take(&mut self) {
        for (index, (term, watermark)) in std::mem::take(&mut self.log) {
            self.taken.insert(Entry { term, index }, watermark);
        }
    }
}
