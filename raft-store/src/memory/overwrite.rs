//! In-place writes to small files, which a power cut can tear.
//!
//! The simulated disk applies such a write at once to both its `live` image, which the process
//! reads, and its `durable` one. Tearing then undoes or damages the write after the fact.

use std::time::Duration;

use tokio::time::Instant;

use super::{DiskState, MemoryDisk};

/// How long an in-place write takes to become durable. A simulated writer can't block, so the write
/// returns immediately and stays vulnerable for this long, or until its file is synced again.
const TEAR_WINDOW: Duration = Duration::from_millis(50);

/// What the rest of an interrupted write reads as, like erased flash memory.
const ERASED: u8 = 0xff;

/// The most recent in-place write.
pub(super) struct Overwrite {
    name: &'static str,
    offset: usize,
    /// The bytes that the write replaced.
    previous: Vec<u8>,
    began: Instant,
}

impl MemoryDisk {
    /// Interrupts the in-place write in progress, and returns whether there was one. Call this
    /// together with [`Self::power_cut`].
    ///
    /// `survivors` receives the write's length and returns how many bytes reached the disk. If none
    /// did, the old bytes remain. Otherwise, the rest of the range is destroyed.
    pub fn tear_overwrite(&self, survivors: impl FnOnce(usize) -> usize) -> bool {
        let Some(write) = self.state.lock().overwrite.take() else {
            return false;
        };
        if write.began.elapsed() >= TEAR_WINDOW {
            return false;
        }

        let survivors = survivors(write.previous.len());
        let rest = if survivors == 0 {
            write.previous
        } else {
            vec![ERASED; write.previous.len().saturating_sub(survivors)]
        };
        let offset = write.offset.saturating_add(survivors);
        self.state.lock().patch(write.name, offset, &rest);
        true
    }
}

impl DiskState {
    /// Behaves like [`disk::overwrite`](crate::disk::overwrite).
    /// Returns `false` without writing unless the file equals `expected` and covers the range.
    pub(super) fn begin_overwrite(
        &mut self,
        name: &'static str,
        expected: &[u8],
        offset: usize,
        bytes: &[u8],
    ) -> bool {
        let file = self.live.files.get(name).filter(|file| *file == expected);
        let Some(previous) = file.and_then(|file| file.get(offset..)?.get(..bytes.len())) else {
            return false;
        };

        self.overwrite = Some(Overwrite {
            name,
            offset,
            previous: previous.to_vec(),
            began: Instant::now(),
        });
        self.patch(name, offset, bytes);
        true
    }

    /// Makes any in-place write to this file durable.
    pub(super) fn finish_overwrite(&mut self, name: &str) {
        self.overwrite.take_if(|write| write.name == name);
    }

    /// Writes `bytes` into the file in both images.
    fn patch(&mut self, name: &str, offset: usize, bytes: &[u8]) {
        for image in [&mut self.live, &mut self.durable] {
            if let Some(range) = image
                .files
                .get_mut(name)
                .and_then(|file| file.get_mut(offset..)?.get_mut(..bytes.len()))
            {
                range.copy_from_slice(bytes);
            }
        }
    }
}
