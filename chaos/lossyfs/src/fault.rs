//! The faults of the disk.

use std::time::{Duration, Instant};

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

/// When the power is cut, relative to an fsync. The fsync fails in both cases.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum When {
    /// Before the fsync: its data is lost.
    Before,
    /// After the fsync: its data is stored.
    After,
}

/// The reason for a power cut.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case", tag = "trigger")]
pub enum Trigger {
    /// A command.
    Command,
    /// An fsync.
    Fsync {
        /// Its number since the start of the mount, from 1.
        number: u64,
        /// Whether its data was stored.
        when: When,
    },
    /// An operation, which was not done.
    Op {
        /// Its number since the start of the mount, from 1.
        number: u64,
    },
}

/// A power cut. From then on, all requests fail with EIO.
#[derive(Clone, Copy, Debug)]
pub struct Cut {
    /// Its reason.
    pub trigger: Trigger,
    /// Its time.
    pub at: Instant,
    /// The number of operations before it.
    pub ops: u64,
    /// The number of fsyncs before it, with the one that was cut.
    pub fsyncs: u64,
}

/// What processes read after a failed fsync, until the power is cut. The data is always lost.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AfterEio {
    /// The new data, which stays in the page cache, as on ext4 and XFS.
    #[default]
    Cached,
    /// The old data, as on btrfs or when memory is short.
    Evicted,
}

/// The delay of fsyncs.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Slow {
    /// No delay.
    #[default]
    Not,
    /// Always the same delay.
    Fixed(Duration),
    /// A random delay between two bounds.
    Between(Duration, Duration),
    /// Mostly short, but sometimes long delays.
    Stalls {
        /// The usual delay.
        usual: Duration,
        /// The long delay.
        rare: Duration,
        /// How many of 1000 fsyncs have the long delay.
        per_mille: u16,
    },
}

impl Slow {
    fn draw(self, random: &mut ChaCha8Rng) -> Duration {
        match self {
            Self::Not => Duration::ZERO,
            Self::Fixed(delay) => delay,
            Self::Between(low, high) => random.random_range(low.min(high)..=high.max(low)),
            Self::Stalls {
                usual,
                rare,
                per_mille,
            } => {
                if random.random_range(0..1000) < per_mille {
                    rare
                } else {
                    usual
                }
            }
        }
    }
}

/// What an fsync does.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum SyncOutcome {
    Sync,
    Fail,
    Cut(When),
}

/// The current and planned faults. Numbers count from the start of the mount.
#[derive(Debug)]
pub(crate) struct Faults {
    pub(crate) cut_at_op: Option<u64>,
    pub(crate) cut_at_fsync: Option<(u64, When)>,
    pub(crate) eio_at_fsync: Option<(u64, u64)>,
    pub(crate) after_eio: AfterEio,
    pub(crate) slow: Slow,
    pub(crate) lying: bool,
    /// The limit of the space, in pages.
    pub(crate) pages_max: Option<u64>,
    random: ChaCha8Rng,
}

impl Faults {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            cut_at_op: None,
            cut_at_fsync: None,
            eio_at_fsync: None,
            after_eio: AfterEio::default(),
            slow: Slow::Not,
            lying: false,
            pages_max: None,
            random: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// Returns what the fsync with this number does.
    pub(crate) fn sync_outcome(&self, number: u64) -> SyncOutcome {
        match (self.cut_at_fsync, self.eio_at_fsync) {
            (Some((at, when)), _) if at == number => SyncOutcome::Cut(when),
            (_, Some((first, last))) if (first..=last).contains(&number) => SyncOutcome::Fail,
            _ => SyncOutcome::Sync,
        }
    }

    pub(crate) fn delay(&mut self) -> Duration {
        self.slow.draw(&mut self.random)
    }

    /// Removes planned faults. The disk remains slow, lying or small.
    pub(crate) fn disarm(&mut self) {
        self.cut_at_op = None;
        self.cut_at_fsync = None;
        self.eio_at_fsync = None;
    }

    /// Removes all faults.
    pub(crate) fn heal(&mut self) {
        self.disarm();
        self.slow = Slow::Not;
        self.lying = false;
        self.pages_max = None;
    }
}
