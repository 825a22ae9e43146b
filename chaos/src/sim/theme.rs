//! Themes, which focus a schedule on a group of related faults.
//!
//! If all faults were equally likely, two that must occur within milliseconds of each other would
//! almost never do so.

use serde::{Deserialize, Serialize};

/// The number of scripts in [`Theme::Drills`].
pub const DRILL_COUNT: u64 = 14;

/// The drill in which a key in `auto` mode moves between keystores.
pub const KEYSTORE_CHANGES: u64 = 13;

/// The theme of a schedule.
#[derive(
    Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize, clap::ValueEnum,
)]
#[serde(rename_all = "snake_case")]
pub enum Theme {
    /// All faults.
    Mixed,
    /// Network partitions, pauses, leadership transfers, and power cuts around votes.
    Elections,
    /// Killed processes and power cuts on one, two or all machines, with fast restarts.
    Restarts,
    /// Signers that fail, hang or sign differently each time, and crashes around them.
    Signers,
    /// Commands that change keys during crashes, and that arrive late or twice.
    Operators,
    /// Disks that are wiped, restored or copied.
    Disks,
    /// Short logs, many snapshots, and isolated nodes.
    Snapshots,
    /// Nodes that are replaced during crashes and partitions, and removed ones that come back.
    Members,
    /// All faults, with keys that no node has. No seed draws this theme.
    Shares,
    /// The same keys, and one node that belongs to the test. No seed draws this theme.
    Traitor,
    /// No random faults, but one story with a known end. No seed draws this theme.
    Drills,
    /// One story with a second cluster, or a stranger. No seed draws this theme.
    Rivals,
    /// Keys in devices: first one fault at a time, which must cost no level, then many. No seed
    /// draws this theme.
    Devices,
    /// All faults, while two or three bakers keep their locks. No seed draws this theme.
    Bakers,
    /// One component is slow for a minute, which must cost no more than if it were dead. No seed
    /// draws this theme.
    Slow,
    /// All faults, with each feature drawn independently. No seed draws this theme.
    Combined,
}

impl Theme {
    /// The themes that a seed can draw, with their weights.
    pub(super) const WEIGHTS: [(u64, Self); 8] = [
        (20, Self::Mixed),
        (20, Self::Elections),
        (20, Self::Restarts),
        (12, Self::Signers),
        (12, Self::Operators),
        (10, Self::Disks),
        (10, Self::Snapshots),
        (12, Self::Members),
    ];

    /// Returns the value for `--theme`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Mixed => "mixed",
            Self::Elections => "elections",
            Self::Restarts => "restarts",
            Self::Signers => "signers",
            Self::Operators => "operators",
            Self::Disks => "disks",
            Self::Snapshots => "snapshots",
            Self::Members => "members",
            Self::Shares => "shares",
            Self::Traitor => "traitor",
            Self::Drills => "drills",
            Self::Rivals => "rivals",
            Self::Devices => "devices",
            Self::Bakers => "bakers",
            Self::Slow => "slow",
            Self::Combined => "combined",
        }
    }
}
