//! The health of a node's host, which nodes report to each other to choose a leader and to diagnose
//! problems.

use serde::{Deserialize, Serialize};

/// The host's current power source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Power {
    /// The power source isn't monitored, or couldn't be determined.
    #[default]
    Unknown,
    /// The host is running on utility power.
    Mains,
    /// The host is running on a battery, so a leader tries to transfer leadership.
    Battery,
    /// Like `Battery`, but the battery is almost empty.
    LowBattery,
}

/// The condition of the disk that holds the node's data directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskHealth {
    /// The disk is fast enough and has enough free space.
    #[default]
    Healthy,
    /// Fsyncs take too long for the configured timeouts.
    Slow,
    /// There isn't enough free space to keep signing.
    Full,
    /// Free space is running low.
    AlmostFull,
}

/// Whether a node could do the [look-back](crate::change::look_back) as the leader, from worst to best.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ChainAccess {
    /// It has no `octez_node`, so it would sign a block without any evidence.
    Unset,
    /// Its octez-node is unreachable, hung or far behind, or a lookup is failing.
    Failing,
    /// Nothing is known to be wrong.
    #[default]
    Working,
    /// It has read the chain since it learned that the leader can't.
    Confirmed,
}

impl ChainAccess {
    /// Returns whether the node can read the chain, as far as it knows.
    #[must_use]
    pub const fn can_read(self) -> bool {
        matches!(self, Self::Working | Self::Confirmed)
    }
}
