//! Themes, which focus a schedule on a group of related faults.
//!
//! If all faults were equally likely, two that must occur within milliseconds of each other would
//! almost never do so.

use serde::{Deserialize, Serialize};

/// The number of scripts in [`Theme::Drills`].
pub const DRILL_COUNT: u64 = 14;

/// The drill in which a key in `auto` mode moves between keystores.
pub const KEYSTORE_CHANGES: u64 = 13;

/// The kind of faults that a schedule injects.
///
/// A seed picks one of the themes from `Mixed` to `Members`. The others must be requested.
#[derive(
    Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize, clap::ValueEnum,
)]
#[serde(rename_all = "snake_case")]
pub enum Theme {
    /// A mix of all faults.
    Mixed,
    /// Network partitions, pauses, leadership transfers, and power cuts around votes.
    Elections,
    /// Killed processes and power cuts on one, two or all machines, with fast restarts.
    Restarts,
    /// Keystores that fail, hang or sign nondeterministically, combined with crashes.
    Signers,
    /// Key management commands that are delayed, duplicated or interrupted by crashes.
    Operators,
    /// Disks that are wiped, restored or copied.
    Disks,
    /// Short logs, many snapshots, and isolated nodes.
    Snapshots,
    /// Node replacement during crashes and partitions, and removed nodes that return.
    Members,
    /// All faults, with threshold keys.
    Shares,
    /// A Byzantine node that attacks threshold keys.
    Traitor,
    /// Scripted scenarios with known outcomes, instead of random faults.
    Drills,
    /// Scripted scenarios with a competing cluster or an unknown node.
    Rivals,
    /// Hardware signers: single faults, which must not cause a missed level, then many at once.
    Devices,
    /// All faults, with two or three bakers that follow Tenderbake's locking rules.
    Bakers,
    /// One component is slow for a minute, which may cost one level more than its failure would.
    Slow,
    /// All faults, with a random combination of features.
    Combined,
    /// Outages beside another signer, with octez-nodes that are down, slow, behind or pruned.
    LookBack,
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
            Self::LookBack => "look-back",
        }
    }
}
