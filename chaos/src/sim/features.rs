//! The product features that a simulated cluster uses.
//!
//! `--theme combined` draws them independently, and the first line of the history lists them. In
//! that theme, a cluster with threshold keys stays at three nodes, and keeps two shares until
//! healing splits its keys again. Only one of its bakers proposes blocks.

use rules::state::SignatureMode;

use super::rng::SimRng;
use super::theme::Theme;

/// Where the nodes keep their keys.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Keystore {
    /// Key files, or signers that never time out.
    Files,
    /// An HSM on each node, which is reopened after a timeout.
    Hsm,
    /// Two devices and a voting-only node.
    TwoDevices,
    /// Two devices with one key each, as during a key rotation, and a voting-only node.
    DevicePerKey,
    /// A device on each node.
    ThreeDevices,
    /// A share of a threshold key on each node.
    Threshold,
}

/// The features of one schedule. The `Debug` output is part of the history.
#[derive(Clone, Copy, Debug)]
pub struct Features {
    pub keystore: Keystore,
    /// The signature mode of the simulated keys.
    pub signatures: SignatureMode,
    /// How often leadership rotates.
    pub turn_ms: Option<u64>,
    /// Whether a key has several bakers with separate authorized keys.
    pub redundant_bakers: bool,
    /// Whether the operator changes the membership.
    pub membership_changes: bool,
}

impl Features {
    /// Returns the defaults for a keystore.
    pub(super) const fn with(keystore: Keystore) -> Self {
        let signatures = if matches!(keystore, Keystore::Threshold) {
            SignatureMode::Deterministic
        } else {
            SignatureMode::Recorded
        };
        Self {
            keystore,
            signatures,
            turn_ms: None,
            redundant_bakers: false,
            membership_changes: false,
        }
    }

    /// Returns the features of a theme that doesn't draw them.
    pub(super) fn of_theme(theme: Theme, seed: u64) -> Self {
        let keystore = match (theme, seed % 4) {
            (Theme::Devices, 0) => Keystore::ThreeDevices,
            (Theme::Devices, _) => Keystore::TwoDevices,
            (Theme::Shares | Theme::Traitor, _) => Keystore::Threshold,
            _ => Keystore::Files,
        };
        Self {
            redundant_bakers: theme == Theme::Bakers,
            membership_changes: theme == Theme::Members
                || (theme == Theme::LookBack && seed.is_multiple_of(4)),
            ..Self::with(keystore)
        }
    }

    /// Draws each feature independently. If leadership rotates, it does so at one of the intervals
    /// in `turns_ms`.
    pub(super) fn draw(rng: &mut SimRng, turns_ms: &[u64]) -> Self {
        // Threshold keys are rare because BLS takes a lot of CPU time.
        let keystores = [
            (27, Keystore::Files),
            (20, Keystore::Hsm),
            (30, Keystore::TwoDevices),
            (15, Keystore::ThreeDevices),
            (8, Keystore::Threshold),
        ];
        let defaults = Self::with(*rng.choose_weighted(&keystores).unwrap_or(&Keystore::Files));

        let is_deterministic =
            rng.chance(400) && matches!(defaults.keystore, Keystore::Files | Keystore::Threshold);
        let signatures = if is_deterministic {
            SignatureMode::Deterministic
        } else {
            SignatureMode::Recorded
        };
        let turn_ms = match rng.choose(turns_ms) {
            Some(&turn_ms) if rng.chance(300) => Some(turn_ms),
            _ => None,
        };

        Self {
            signatures,
            turn_ms,
            redundant_bakers: rng.chance(350),
            membership_changes: rng.chance(300),
            ..defaults
        }
    }

    /// Returns how many of the first three machines have a device.
    pub const fn devices(&self) -> u64 {
        match self.keystore {
            Keystore::Files | Keystore::Hsm | Keystore::Threshold => 0,
            Keystore::TwoDevices | Keystore::DevicePerKey => 2,
            Keystore::ThreeDevices => 3,
        }
    }
}
