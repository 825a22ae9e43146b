//! Chooses which unsynced changes survive a power cut.

use std::{fmt, iter};

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::{
    convert::{to_u64, to_usize},
    image::{Image, InitialInodes},
    inode::Ino,
    op::Op,
    options::FsyncOrdering,
};

/// The size of a sector. A disk writes it completely or not at all.
pub const SECTOR: u64 = 512;

/// Which unsynced changes survive a power cut.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Survival {
    /// No unsynced change survives.
    Drop,
    /// Every change survives.
    Keep,
    /// The oldest changes, up to a random point.
    Prefix,
    /// The oldest changes up to a random write, plus the first sectors of that write.
    Torn,
    /// A random subset of the written sectors and other changes. A journal is written in order, so
    /// with [`FsyncOrdering::Journal`], the surviving metadata changes are always the oldest ones.
    Random,
    /// Like `Random` on a journaling file system, whatever the [`FsyncOrdering`].
    Journaled,
}

impl Survival {
    pub const ALL: [Self; 6] = [
        Self::Drop,
        Self::Keep,
        Self::Prefix,
        Self::Torn,
        Self::Random,
        Self::Journaled,
    ];
}

impl fmt::Display for Survival {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Drop => "drop",
            Self::Keep => "keep",
            Self::Prefix => "prefix",
            Self::Torn => "torn",
            Self::Random => "random",
            Self::Journaled => "journaled",
        })
    }
}

/// A report of what a power cut kept and lost.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Reboot {
    pub survival: Survival,
    pub seed: u64,
    /// Changes that weren't durable when the power was cut.
    pub pending_ops: u64,
    /// Changes that survived completely.
    pub kept_ops: u64,
    /// Writes that survived in part.
    pub torn_ops: u64,
    /// Changes that were lost.
    pub dropped_ops: u64,
    /// Lost bytes of data.
    pub dropped_bytes: u64,
}

/// The state of the disk at the moment of a power cut.
pub(crate) struct CrashState<'a> {
    pub(crate) durable: &'a Image,
    pub(crate) pending: Vec<&'a Op>,
    pub(crate) initial_inodes: &'a InitialInodes,
    pub(crate) order: FsyncOrdering,
}

impl CrashState<'_> {
    /// Returns the image after the power cut. The same changes, mode and seed give the same image.
    pub(crate) fn survivors(&self, survival: Survival, seed: u64) -> (Image, Reboot) {
        let mut survivors = Survivors {
            image: self.durable.clone(),
            initial_inodes: self.initial_inodes,
            report: Reboot {
                survival,
                seed,
                pending_ops: to_u64(self.pending.len()),
                kept_ops: 0,
                torn_ops: 0,
                dropped_ops: 0,
                dropped_bytes: 0,
            },
        };
        survivors.image.create_missing_inodes(self.initial_inodes);

        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        match survival {
            Survival::Drop => self.keep_prefix(0, 0, &mut survivors),
            Survival::Keep => self.keep_prefix(self.pending.len(), 0, &mut survivors),
            Survival::Prefix => {
                let count = rng.random_range(0..=self.pending.len());
                self.keep_prefix(count, 0, &mut survivors);
            }
            Survival::Torn => {
                let tear = self.choose_tear(&mut rng);
                self.keep_prefix(tear.position, tear.kept_sectors, &mut survivors);
            }
            Survival::Random => self.keep_random(self.order, &mut rng, &mut survivors),
            Survival::Journaled => {
                self.keep_random(FsyncOrdering::Journal, &mut rng, &mut survivors)
            }
        }

        survivors.image.remove_unreachable();
        (survivors.image, survivors.report)
    }

    /// Keeps the first `count` changes, plus the first `sectors` sectors of the next one.
    fn keep_prefix(&self, count: usize, sectors: usize, survivors: &mut Survivors<'_>) {
        for (position, op) in self.pending.iter().enumerate() {
            if position < count {
                survivors.keep(op);
            } else if position == count {
                let mut remaining = sectors;
                survivors.keep_sectors(op, || {
                    let kept = remaining > 0;
                    remaining = remaining.saturating_sub(1);
                    kept
                });
            } else {
                survivors.discard(op);
            }
        }
    }

    /// Picks the write that the power cut interrupts, or any position if no write is pending.
    fn choose_tear(&self, rng: &mut ChaCha8Rng) -> Tear {
        let mut writes = Vec::new();
        for (position, op) in self.pending.iter().enumerate() {
            if let Op::Write { offset, bytes, .. } = op {
                writes.push((position, sectors(*offset, bytes).count()));
            }
        }
        if writes.is_empty() {
            return Tear {
                position: rng.random_range(0..=self.pending.len()),
                kept_sectors: 0,
            };
        }

        let chosen = rng.random_range(0..writes.len());
        let (position, sector_count) = writes.get(chosen).copied().unwrap_or_default();

        // Keep some sectors but not all. A single sector can't tear, so it's either kept or lost.
        let kept_sectors = if sector_count > 1 {
            rng.random_range(0..sector_count).max(1)
        } else {
            rng.random_range(0..2)
        };
        Tear {
            position,
            kept_sectors,
        }
    }

    fn keep_random(
        &self,
        order: FsyncOrdering,
        rng: &mut ChaCha8Rng,
        survivors: &mut Survivors<'_>,
    ) {
        let metadata_count = self.pending.iter().filter(|op| op.is_metadata()).count();
        let mut journaled_to_keep = match order {
            FsyncOrdering::Journal => rng.random_range(0..=metadata_count),
            FsyncOrdering::Strict => 0,
        };

        for op in &self.pending {
            let is_journaled = order == FsyncOrdering::Journal && op.is_metadata();
            if !is_journaled {
                survivors.keep_sectors(op, || rng.random());
            } else if journaled_to_keep > 0 {
                journaled_to_keep -= 1;
                survivors.keep(op);
            } else {
                survivors.discard(op);
            }
        }
    }
}

/// Where a power cut interrupts the pending changes.
struct Tear {
    position: usize,
    kept_sectors: usize,
}

/// Builds the image and the report as each pending change is kept or discarded.
struct Survivors<'a> {
    image: Image,
    initial_inodes: &'a InitialInodes,
    report: Reboot,
}

impl Survivors<'_> {
    fn keep(&mut self, op: &Op) {
        self.image.apply(op, self.initial_inodes);
        self.report.kept_ops += 1;
    }

    fn discard(&mut self, op: &Op) {
        self.report.dropped_ops += 1;
        self.report.dropped_bytes += op.bytes();
    }

    /// Calls `survives` for each sector of a write, or once for any other change, and keeps the
    /// parts for which it returns true.
    fn keep_sectors(&mut self, op: &Op, mut survives: impl FnMut() -> bool) {
        let Op::Write { ino, offset, bytes } = op else {
            if survives() {
                self.keep(op);
            } else {
                self.discard(op);
            }
            return;
        };

        let mut kept = 0;
        let mut lost = 0;
        for (offset, bytes) in sectors(*offset, bytes) {
            if survives() {
                kept += to_u64(bytes.len());
                self.write(*ino, offset, bytes);
            } else {
                lost += to_u64(bytes.len());
            }
        }

        self.report.dropped_bytes += lost;
        match (kept, lost) {
            (0, _) => self.report.dropped_ops += 1,
            (_, 0) => self.report.kept_ops += 1,
            (_, _) => self.report.torn_ops += 1,
        }
    }

    fn write(&mut self, ino: Ino, offset: u64, bytes: &[u8]) {
        let sector = Op::Write {
            ino,
            offset,
            bytes: bytes.to_vec(),
        };
        self.image.apply(&sector, self.initial_inodes);
    }
}

/// Splits a write at the file's sector boundaries, yielding the offset and bytes of each piece.
fn sectors(mut offset: u64, mut bytes: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    iter::from_fn(move || {
        if bytes.is_empty() {
            return None;
        }

        let start = offset;
        let to_boundary = to_usize(SECTOR - start % SECTOR);
        let (sector, rest) = bytes.split_at(to_boundary.min(bytes.len()));
        offset += to_u64(sector.len());
        bytes = rest;
        Some((start, sector))
    })
}
