//! The kinds of faults that can be injected, and the schedule that decides when they strike.

use std::{
    ops::RangeInclusive,
    time::{Duration, Instant},
};

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

/// When the power is cut, relative to an fsync. The fsync fails in both cases.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CutTiming {
    /// Before the fsync has persisted anything.
    Before,
    /// After the data is durable, but before the program learns that.
    After,
}

/// The reason for a power cut.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Trigger {
    /// An explicit request to cut the power, reboot or unmount.
    Command,
    /// A cut that was scheduled at an fsync.
    Fsync {
        /// Counts the fsyncs since mounting, starting at 1.
        number: u64,
        when: CutTiming,
    },
    /// A cut that was scheduled at an operation, which wasn't performed.
    Op {
        /// Counts the operations since mounting, starting at 1.
        number: u64,
    },
}

/// When and why the power was cut.
#[derive(Clone, Copy, Debug)]
pub struct PowerCut {
    pub trigger: Trigger,
    pub at: Instant,
    /// The number of operations so far, including any that triggered the cut.
    pub ops: u64,
    /// The number of fsyncs so far, including any that triggered the cut.
    pub fsyncs: u64,
}

/// What reads return after a failed fsync. Either way, the data is gone after the next power cut.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum AfterEio {
    /// The new data, which stays in the page cache, as on ext4 and XFS.
    #[default]
    Cached,
    /// The old data, as on btrfs or when memory is short.
    Evicted,
}

/// How long each fsync is delayed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FsyncDelay {
    /// No delay.
    #[default]
    Not,
    /// Always the same delay.
    Fixed(Duration),
    /// A random delay between two bounds.
    Between(Duration, Duration),
    /// The `usual` delay, except that `per_mille` out of 1,000 fsyncs stall for the `rare` one.
    Stalls {
        usual: Duration,
        rare: Duration,
        per_mille: u16,
    },
}

impl FsyncDelay {
    fn draw(self, rng: &mut ChaCha8Rng) -> Duration {
        match self {
            Self::Not => Duration::ZERO,
            Self::Fixed(delay) => delay,
            Self::Between(low, high) => rng.random_range(low.min(high)..=high.max(low)),
            Self::Stalls {
                usual,
                rare,
                per_mille,
            } => {
                if rng.random_range(0..1000) < per_mille {
                    rare
                } else {
                    usual
                }
            }
        }
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum SyncOutcome {
    Sync,
    Fail,
    Cut(CutTiming),
}

/// The active and scheduled faults. Operations and fsyncs are numbered from the time of mounting.
#[derive(Debug)]
pub(crate) struct Faults {
    pub(crate) cut_at_op: Option<u64>,
    pub(crate) cut_at_fsync: Option<(u64, CutTiming)>,
    pub(crate) eio_at_fsync: Option<RangeInclusive<u64>>,
    pub(crate) after_eio: AfterEio,
    pub(crate) fsync_delay: FsyncDelay,
    /// Whether fsyncs succeed without persisting anything.
    pub(crate) ignores_fsync: bool,
    /// A temporary limit on the total number of allocated pages.
    pub(crate) pages_max: Option<u64>,
    rng: ChaCha8Rng,
}

impl Faults {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            cut_at_op: None,
            cut_at_fsync: None,
            eio_at_fsync: None,
            after_eio: AfterEio::default(),
            fsync_delay: FsyncDelay::Not,
            ignores_fsync: false,
            pages_max: None,
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// Returns the outcome of an fsync. A power cut takes precedence over an I/O error.
    pub(crate) fn sync_outcome(&self, number: u64) -> SyncOutcome {
        if let Some((scheduled, when)) = self.cut_at_fsync
            && scheduled == number
        {
            return SyncOutcome::Cut(when);
        }

        if let Some(failing) = &self.eio_at_fsync
            && failing.contains(&number)
        {
            return SyncOutcome::Fail;
        }
        SyncOutcome::Sync
    }

    /// Draws the delay for the next fsync.
    pub(crate) fn delay(&mut self) -> Duration {
        self.fsync_delay.draw(&mut self.rng)
    }

    /// Cancels the scheduled faults. Delays, space limits and lying stay in effect.
    pub(crate) fn disarm(&mut self) {
        self.cut_at_op = None;
        self.cut_at_fsync = None;
        self.eio_at_fsync = None;
    }

    /// Removes all faults.
    pub(crate) fn heal(&mut self) {
        self.disarm();
        self.fsync_delay = FsyncDelay::Not;
        self.ignores_fsync = false;
        self.pages_max = None;
    }
}
