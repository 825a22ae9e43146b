//! Chooses which unsynced changes survive a power cut.

use std::{fmt, iter, str::FromStr};

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use crate::{
    convert::{to_u64, to_usize},
    image::{Image, InitialInodes},
    inode::Ino,
    op::{Op, Owner},
    options::Order,
};

/// The size of a sector. A disk writes it completely or not at all.
pub const SECTOR: u64 = 512;

/// Which unsynced changes survive a power cut.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Survival {
    /// None.
    Drop,
    /// All.
    Keep,
    /// The oldest changes, up to a random point.
    Prefix,
    /// The same, and the first sectors of the next write.
    Torn,
    /// Each sector of each write by chance. In strict mode, also each name by chance; with a
    /// journal, the oldest changes of names.
    Random,
}

impl Survival {
    /// All modes.
    pub const ALL: [Self; 5] = [
        Self::Drop,
        Self::Keep,
        Self::Prefix,
        Self::Torn,
        Self::Random,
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
        })
    }
}

/// An unknown mode.
#[derive(Debug, thiserror::Error)]
#[error("unknown mode {0}; use drop, keep, prefix, torn or random")]
pub struct ParseSurvivalError(String);

impl FromStr for Survival {
    type Err = ParseSurvivalError;

    fn from_str(word: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|survival| survival.to_string() == word)
            .ok_or_else(|| ParseSurvivalError(word.to_owned()))
    }
}

/// The result of a power cut.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Reboot {
    /// Which changes should survive.
    pub survival: Survival,
    /// The seed for the random choice.
    pub seed: u64,
    /// Changes that were not durable.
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

/// The state at a power cut.
pub(crate) struct CrashState<'a> {
    pub(crate) durable: &'a Image,
    pub(crate) pending: Vec<&'a Op>,
    pub(crate) initial_inodes: &'a InitialInodes,
    pub(crate) order: Order,
}

impl CrashState<'_> {
    /// Returns the image after the power cut. The same changes, mode and seed give the same image.
    pub(crate) fn survivors(&self, survival: Survival, seed: u64) -> (Image, Reboot) {
        let mut left = Survivors {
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
        left.image.create_missing_inodes(self.initial_inodes);
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        match survival {
            Survival::Drop => self.keep_prefix(0, 0, &mut left),
            Survival::Keep => self.keep_prefix(self.pending.len(), 0, &mut left),
            Survival::Prefix => {
                let point = random.random_range(0..=self.pending.len());
                self.keep_prefix(point, 0, &mut left);
            }
            Survival::Torn => {
                let (point, sectors) = self.choose_tear(&mut random);
                self.keep_prefix(point, sectors, &mut left);
            }
            Survival::Random => self.keep_random(&mut random, &mut left),
        }
        left.image.remove_unreachable();
        (left.image, left.report)
    }

    /// Keeps the changes before `point`, and some sectors of the next one.
    fn keep_prefix(&self, point: usize, sectors: usize, left: &mut Survivors<'_>) {
        for (at, op) in self.pending.iter().enumerate() {
            if at < point {
                left.keep(op);
            } else if at == point {
                let mut remaining = sectors;
                left.keep_sectors(op, || {
                    let kept = remaining > 0;
                    remaining = remaining.saturating_sub(1);
                    kept
                });
            } else {
                left.discard(op);
            }
        }
    }

    /// Draws how many sectors of a write survive: some, but not all.
    fn choose_tear(&self, random: &mut ChaCha8Rng) -> (usize, usize) {
        let writes: Vec<(usize, usize)> = self
            .pending
            .iter()
            .enumerate()
            .filter(|(_, op)| matches!(op, Op::Write { .. }))
            .map(|(at, op)| (at, sectors(op).count()))
            .collect();
        if writes.is_empty() {
            return (random.random_range(0..=self.pending.len()), 0);
        }
        let chosen = random.random_range(0..writes.len());
        let (at, count) = writes.get(chosen).copied().unwrap_or_default();
        (
            at,
            random
                .random_range(0..count.max(2))
                .max(usize::from(count > 1)),
        )
    }

    fn keep_random(&self, random: &mut ChaCha8Rng, left: &mut Survivors<'_>) {
        let is_metadata = |op: &Op| !matches!(op.owner(), Owner::Content(_));
        let metadata = self.pending.iter().filter(|op| is_metadata(op)).count();
        let mut committed = match self.order {
            Order::Journal => random.random_range(0..=metadata),
            Order::Strict => 0,
        };
        for op in &self.pending {
            if is_metadata(op) && self.order == Order::Journal {
                if committed > 0 {
                    committed -= 1;
                    left.keep(op);
                } else {
                    left.discard(op);
                }
            } else {
                left.keep_sectors(op, || random.random());
            }
        }
    }
}

/// The surviving image while it is created.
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

    /// Keeps the sectors of a write for which `keeps` returns true. Any other change is kept or
    /// lost as a whole.
    fn keep_sectors(&mut self, op: &Op, mut keeps: impl FnMut() -> bool) {
        let Op::Write { ino, .. } = op else {
            return if keeps() {
                self.keep(op)
            } else {
                self.discard(op)
            };
        };
        let (mut kept, mut lost) = (0, 0);
        for (offset, bytes) in sectors(op) {
            if keeps() {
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

/// Returns the sectors of a write. They are aligned to the start of the file.
fn sectors(op: &Op) -> impl Iterator<Item = (u64, &[u8])> {
    let (start, mut rest) = match op {
        Op::Write { offset, bytes, .. } => (*offset, bytes.as_slice()),
        Op::Truncate { .. }
        | Op::Reserve { .. }
        | Op::Punch { .. }
        | Op::Access { .. }
        | Op::Add { .. }
        | Op::Remove { .. }
        | Op::Move { .. } => (0, [].as_slice()),
    };
    let mut at = start;
    iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let room = to_usize(SECTOR - at % SECTOR);
        let (sector, after) = rest.split_at(room.min(rest.len()));
        let offset = at;
        at += to_u64(sector.len());
        rest = after;
        Some((offset, sector))
    })
}
