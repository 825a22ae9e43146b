//! Reads the kernel's counters of disk writes, network traffic and wake-ups.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{major, minor};

use super::Error;

/// Block device statistics use this unit, whatever the device's real sector size.
const SECTOR_BYTES: f64 = 512.0;
const SECTORS_WRITTEN_FIELD: usize = 6;
const FLUSHES_FIELD: usize = 15;

/// How often each thread of a process has gone to sleep, and therefore had to be woken.
pub(super) struct WakeUps(BTreeMap<OsString, f64>);

impl WakeUps {
    pub(super) fn read(pid: u32) -> Result<Self, Error> {
        let threads = fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
        let counts = threads.filter_map(|thread| {
            let status = fs::read_to_string(thread.path().join("status")).ok()?;
            Some((
                thread.file_name(),
                number_after(&status, "voluntary_ctxt_switches:")?,
            ))
        });
        Ok(Self(counts.collect()))
    }

    /// Returns the increase since `earlier`. Threads that have exited in between aren't counted.
    pub(super) fn since(&self, earlier: &Self) -> f64 {
        self.0
            .iter()
            .map(|(thread, count)| count - earlier.0.get(thread).unwrap_or(&0.0))
            .sum()
    }
}

/// What has been written to a block device.
#[derive(Clone, Copy)]
pub(super) struct DiskWrites {
    pub(super) bytes: f64,
    /// Linux has counted these since version 5.5.
    pub(super) flushes: Option<f64>,
}

impl DiskWrites {
    /// Reads the device that holds `path`. Returns `None` if its file system has no such device, as
    /// with Btrfs or an overlay.
    pub(super) fn read(path: &Path) -> Option<Self> {
        let device = fs::metadata(path).ok()?.dev();
        let stat = fs::read_to_string(format!(
            "/sys/dev/block/{}:{}/stat",
            major(device),
            minor(device)
        ))
        .ok()?;

        let field = |index| stat.split_whitespace().nth(index)?.parse::<f64>().ok();
        Some(Self {
            bytes: field(SECTORS_WRITTEN_FIELD)? * SECTOR_BYTES,
            flushes: field(FLUSHES_FIELD),
        })
    }
}

/// Returns the bytes that have crossed this thread's loopback interface.
pub(super) fn loopback_bytes() -> Result<f64, Error> {
    let interfaces = fs::read_to_string("/proc/thread-self/net/dev")?;
    Ok(number_after(&interfaces, "lo:").ok_or("there is no loopback interface")?)
}

/// Reads a figure such as `Threads:` from a process's status.
pub(super) fn process_status(pid: u32, label: &str) -> Result<f64, Error> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    Ok(number_after(&status, label).ok_or("the process status is incomplete")?)
}

fn number_after(text: &str, label: &str) -> Option<f64> {
    let rest = text
        .lines()
        .find_map(|line| line.trim_start().strip_prefix(label))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exited_threads_are_not_subtracted_from_wake_ups() {
        let before = WakeUps([("1".into(), 10.0), ("2".into(), 500.0)].into());
        let after = WakeUps([("1".into(), 15.0), ("3".into(), 2.0)].into());
        assert_eq!(after.since(&before), 7.0);
    }
}
