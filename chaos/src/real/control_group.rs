//! Limits the CPU time of a process with a control group (`cpu.cfs_quota_us` in version 1,
//! `cpu.max` in version 2).

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::error::ScenarioError;

/// Where the two versions are mounted.
pub(super) const V1_ROOT: &str = "/sys/fs/cgroup/cpu";
pub(super) const V2_ROOT: &str = "/sys/fs/cgroup";

/// The prefix of the group's name. The process ID follows.
pub(super) const NAME_PREFIX: &str = "quorate-chaos-";

/// The period for which the limit applies.
const PERIOD_US: u32 = 100_000;

/// A CPU quota for one process. Dropping it lifts the quota.
#[derive(Debug)]
pub(crate) struct ControlGroup {
    pid: u32,
    root: PathBuf,
    directory: PathBuf,
}

impl ControlGroup {
    /// Limits a process to `quota_ms` of every 100 ms. Returns [`ScenarioError::Missing`] if this
    /// machine has no writable control groups.
    pub(crate) fn limit(pid: u32, quota_ms: u32) -> Result<Self, ScenarioError> {
        let quota_us = quota_ms.saturating_mul(1_000);
        let v1_root = Path::new(V1_ROOT);
        let is_v1 =
            v1_root.join("cpu.cfs_quota_us").exists() || v1_root.join("cgroup.procs").exists();
        let root = PathBuf::from(if is_v1 { V1_ROOT } else { V2_ROOT });

        let directory = root.join(format!("{NAME_PREFIX}{pid}"));
        let missing = |error: io::Error| {
            ScenarioError::Missing(format!(
                "cannot create a control group in {}: {error}",
                root.display()
            ))
        };
        fs::create_dir(&directory).map_err(missing)?;
        let group = Self {
            pid,
            root: root.clone(),
            directory,
        };

        let set =
            |name: &str, value: String| write(&group.directory.join(name), &value).map_err(missing);
        if is_v1 {
            set("cpu.cfs_period_us", PERIOD_US.to_string())?;
            set("cpu.cfs_quota_us", quota_us.to_string())?;
        } else {
            set("cpu.max", format!("{quota_us} {PERIOD_US}"))?;
        }
        set("cgroup.procs", pid.to_string())?;
        Ok(group)
    }

    /// Returns how long the kernel has throttled the process.
    pub(crate) fn throttled(&self) -> Result<Duration, ScenarioError> {
        let file = self.directory.join("cpu.stat");
        let text = fs::read_to_string(&file).map_err(ScenarioError::file(&file))?;
        throttled(&text).ok_or_else(|| {
            ScenarioError::step(format!("cannot parse {}: {text:?}", file.display()))
        })
    }
}

/// Parses nanoseconds in version 1, and microseconds in version 2.
fn throttled(stat: &str) -> Option<Duration> {
    stat.lines().find_map(|line| {
        let (name, value) = line.split_once(' ')?;
        let value = value.trim().parse().ok()?;
        match name {
            "throttled_time" => Some(Duration::from_nanos(value)),
            "throttled_usec" => Some(Duration::from_micros(value)),
            _ => None,
        }
    })
}

fn write(file: &Path, value: &str) -> io::Result<()> {
    OpenOptions::new()
        .write(true)
        .open(file)?
        .write_all(value.as_bytes())
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        // Only an empty group can be removed. Moving the process fails harmlessly if it has exited.
        drop(write(
            &self.root.join("cgroup.procs"),
            &self.pid.to_string(),
        ));
        drop(fs::remove_dir(&self.directory));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttled_time_is_parsed_for_both_cgroup_versions() {
        let v1 = "nr_periods 40\nnr_throttled 38\nthrottled_time 2880000000\n";
        assert_eq!(throttled(v1), Some(Duration::from_millis(2_880)));

        let v2 = "usage_usec 5\nnr_throttled 3\nthrottled_usec 1500\n";
        assert_eq!(throttled(v2), Some(Duration::from_micros(1_500)));
        assert_eq!(throttled("usage_usec 5\n"), None);
    }
}
