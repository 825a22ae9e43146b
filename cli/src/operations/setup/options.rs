//! The options of `quorate setup` and `quorate recover`, which every step reads.

use std::path::PathBuf;

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::config::host::HostOptions;
use crate::operations::onboarding::add::Add;
use crate::recovery::recovery_files;

/// What the operator has asked for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Goal {
    /// Whatever this machine needs next.
    Setup,
    /// Only a recovery. This never creates a cluster that lacks the old one's watermarks.
    Recovery,
}

/// The answers that the operator has given up front.
pub(crate) struct Setup {
    pub(crate) goal: Goal,
    pub(crate) add: Add,
    pub(crate) host: HostOptions,
    pub(crate) heartbeat_url: Option<String>,
    pub(crate) no_key: bool,
    pub(crate) backups: Vec<PathBuf>,
}

impl Setup {
    /// Returns whether there are backups to recover from, either given now or left by an unfinished
    /// recovery.
    pub(super) fn has_backups(&self, machine: &Machine) -> Result<bool> {
        Ok(!self.backups.is_empty() || !recovery_files::pending(machine)?.is_empty())
    }
}
