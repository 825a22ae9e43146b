//! Chooses the nodes that start on an old version.

use std::collections::BTreeSet;

use rules::command::REDUNDANT_BAKERS_FORMAT;

use crate::sim::features::Features;
use crate::sim::network::Machine;
use crate::sim::rng::{RngStream, SimRng};

/// The plan for a rolling upgrade. The `Debug` output is part of the history.
#[derive(Clone, Debug)]
pub struct Upgrade {
    /// The machines that start on the old version.
    pub machines: BTreeSet<Machine>,
    /// The newest log format that they report.
    pub format: u16,
    /// Whether the last of them is never upgraded, so that the cluster must heal with mixed
    /// versions.
    pub is_abandoned: bool,
}

impl Upgrade {
    /// Returns `None` if every node starts on the current version.
    pub(super) fn draw(seed: u64, features: Features) -> Option<Self> {
        let mut rng = SimRng::new(seed, RngStream::Upgrade, 0);
        if !rng.chance(400) {
            return None;
        }

        let machines = (0..3).map(|_| Machine(rng.between(1, 3))).collect();
        // Withholding the format, as 0.6.0 does, makes the rules for redundant bakers take effect
        // during the run.
        let format = if features.redundant_bakers && rng.chance(600) {
            REDUNDANT_BAKERS_FORMAT - 1
        } else {
            REDUNDANT_BAKERS_FORMAT
        };
        // Healing relies on the rules for redundant bakers, and on device trials, which an old node
        // can't request.
        let is_abandoned =
            format >= REDUNDANT_BAKERS_FORMAT && features.devices() == 0 && rng.chance(300);
        Some(Self {
            machines,
            format,
            is_abandoned,
        })
    }
}
