//! Checks that a node's state is stored on durable file systems.

use std::env;
use std::path::Path;

use raft_store::data_dir::{DataDir, DataDirError, REPLACE_ADVICE};
use raft_store::disk::durability;

use super::Config;

/// The environment variable with the process id of the parent that a node must not outlive.
pub const PARENT_PID_VARIABLE: &str = "QUORATE_PARENT_PID";

impl Config {
    /// Checks that the data directory and the rollback guard would survive a power failure.
    ///
    /// Nodes started by `quorate dev` or a test never bake, so they are exempt.
    pub fn check_disks(&self) -> Result<(), DataDirError> {
        if env::var_os(PARENT_PID_VARIABLE).is_some() {
            return Ok(());
        }

        self.check_disk("data_dir", &self.data_dir)?;
        if let Some(file) = &self.rollback_guard_file {
            self.check_disk("rollback_guard_file", file)?;
        }
        Ok(())
    }

    fn check_disk(&self, field: &str, path: &Path) -> Result<(), DataDirError> {
        durability::check_mounted(path)?;
        let Err(risk) = durability::check(path) else {
            return Ok(());
        };
        if !risk.is_certain && self.data_dir_survives_reboots {
            return Ok(());
        }

        let mut advice = format!("set `{field}` to a path on another disk");
        if let Some(remedy) = risk.remedy {
            advice = format!("{remedy}, or {advice}");
        }
        if risk.has_old_files && DataDir::owner(path).is_some() {
            advice
                .push_str(". The disk holds only stale copies of this node's files, so afterward ");
            advice.push_str(REPLACE_ADVICE);
        }
        if !risk.is_certain {
            advice.push_str(
                ". If you are certain that the latest writes survive every reboot, set \
                 `data_dir_survives_reboots = true`",
            );
        }

        let reason = format!(
            "{}, so files here could be lost or rolled back after a power failure; {advice}",
            risk.reason
        );
        let path = path.to_owned();
        Err(DataDirError::UnsuitableFilesystem { path, reason })
    }
}
