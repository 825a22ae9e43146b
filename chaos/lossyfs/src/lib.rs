//! An in-memory FUSE file system for testing how a program handles power cuts and disk faults.
//!
//! It maintains two images: the *live* one, which processes see, and the *durable* one, which would
//! survive a power cut. An fsync copies changes from the first to the second. When you restore the
//! power, you choose which of the unsynced changes survive.
//!
//! ```no_run
//! use std::time::Duration;
//! use lossyfs::{CutTiming, Mount, Options, Survival};
//!
//! let mount = Mount::start("data", Options::strict())?;
//! let control = mount.control();
//! control.cut_at_fsync(7, CutTiming::After);
//! // Start the program under test on `data`.
//! control.wait_for_power_cut(Duration::from_secs(10))?;
//! // Kill the program before restoring the power.
//! let report = control.reboot(Survival::Torn, 42);
//! println!("{} changes were lost", report.dropped_ops);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![expect(
    clippy::arithmetic_side_effects,
    reason = "offsets are checked against FILE_BYTES_MAX on entry, counts are bounded by \
              memory, and overflow checks are on in every profile"
)]

mod content;
mod control;
mod convert;
mod disk;
mod fault;
mod image;
mod inode;
mod mount;
mod op;
mod options;
mod pending;
mod server;
mod shared;
mod stale_mounts;
mod stats;
mod survival;

pub use control::{Control, TimeoutError};
pub use fault::{AfterEio, CutTiming, FsyncDelay, PowerCut, Trigger};
pub use mount::{Mount, MountError, Unavailable, available};
pub use options::{FsyncOrdering, Options};
pub use stale_mounts::detach_below;
pub use stats::Stats;
pub use survival::{Reboot, SECTOR, Survival};
