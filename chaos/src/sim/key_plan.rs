//! Chooses the keys of a schedule, and the bakers that use them.

use rules::state::{KeyRole, SignatureMode};
use tezos::{Curve, PublicKey, PublicKeyHash};

use super::features::{Features, Keystore};
use super::keys::{authorized_key, pair};
use super::rng::SimRng;
use super::shares;
use super::theme::Theme;

/// The levels below a key's start level that are reserved for the device drill.
pub(super) const DEVICE_DRILL_LEVELS: u32 = 50;

/// A key and how it is used.
#[derive(Clone, Debug)]
pub struct KeyPlan {
    pub curve: Curve,
    /// Selects one of the test keys for the curve.
    pub set: usize,
    /// The signature mode at enrollment.
    pub signatures: SignatureMode,
    /// Whether the key starts in an HSM although its mode is `auto`.
    pub is_auto_in_hsm: bool,
    /// The level at which the bakers begin.
    pub start_level: u32,
    /// The lowest level that may be signed, or 0 for no limit.
    pub first_level: u32,
    pub import: Option<ImportedLevel>,
    /// Whether the key is enrolled while faults are being injected, rather than at the start.
    pub enrolled_later: bool,
    /// The number of bakers that ignore Tenderbake's locking rules.
    pub bakers: u64,
    /// Whether the bakers request different messages for the same level and round.
    pub conflicting: bool,
    /// Whether each node has only a share of it.
    pub is_threshold: bool,
    /// The number of additional bakers that follow those rules and have separate authorized keys.
    pub redundant_bakers: u64,
    pub role: KeyRole,
}

/// The high watermark of a key's previous signer.
#[derive(Clone, Copy, Debug)]
pub struct ImportedLevel {
    pub level: u32,
    /// `None` closes every round of the level.
    pub round: Option<u32>,
}

impl KeyPlan {
    /// Returns the address of the key.
    #[must_use]
    pub fn hash(&self) -> Option<PublicKeyHash> {
        Some(pair(self.curve, self.set)?.public().hash())
    }

    pub(super) fn starts_in_hsm(&self) -> bool {
        self.signatures == SignatureMode::Recorded || self.is_auto_in_hsm
    }

    /// Switches to the product's default signature mode, keeping the keystore.
    pub(super) fn use_default_mode(&mut self) {
        self.is_auto_in_hsm = self.starts_in_hsm();
        self.signatures = SignatureMode::Auto;
    }

    /// Returns the keys that may authenticate its requests.
    pub fn authorized_keys(&self) -> Vec<PublicKey> {
        if self.is_threshold && self.redundant_bakers == 0 {
            return shares::authorized_keys();
        }
        (1..=self.redundant_bakers)
            .filter_map(authorized_key)
            .map(|pair| pair.public().clone())
            .collect()
    }

    /// Returns a key without bakers, on the fastest curve that suits the keystore.
    pub(super) fn for_features(features: Features, set: usize) -> Self {
        let is_threshold = features.keystore == Keystore::Threshold;
        let curve = if is_threshold {
            Curve::Bls12_381
        } else {
            Curve::Ed25519
        };
        Self {
            signatures: features.signatures,
            first_level: 998,
            bakers: 0,
            is_threshold,
            ..Self::new(curve, set, 1_000)
        }
    }

    /// Returns a key in a key file, with two bakers that request the same messages.
    const fn new(curve: Curve, set: usize, start_level: u32) -> Self {
        Self {
            curve,
            set,
            signatures: SignatureMode::Deterministic,
            is_auto_in_hsm: false,
            start_level,
            first_level: 0,
            import: None,
            enrolled_later: false,
            bakers: 2,
            conflicting: false,
            is_threshold: false,
            redundant_bakers: 0,
            role: KeyRole::Baker,
        }
    }

    fn draw_in_file(rng: &mut SimRng, set: usize) -> Self {
        let curve = if rng.chance(60) {
            Curve::Bls12_381
        } else {
            Curve::Ed25519
        };
        let start_level = rng.between_u32(10, 100_000);
        Self {
            conflicting: true,
            ..Self::new(curve, set, start_level)
        }
    }

    /// Draws an ECDSA key, which yields a different signature each time.
    fn draw_in_hsm(rng: &mut SimRng, set: usize) -> Self {
        let curve = if rng.chance(200) {
            Curve::P256
        } else {
            Curve::Secp256k1
        };
        let start_level = rng.between_u32(10, 100_000);
        Self {
            signatures: SignatureMode::Recorded,
            conflicting: rng.chance(400),
            ..Self::new(curve, set, start_level)
        }
    }

    /// Draws a threshold key. A single baker requests one message per round, as Octez does, whereas
    /// two bakers request conflicting ones.
    fn draw_threshold(rng: &mut SimRng, set: usize, bakers: u64) -> Self {
        let start_level = rng.between_u32(50, 5_000);
        let signatures = if set > 0 && rng.chance(200) {
            SignatureMode::Recorded
        } else {
            SignatureMode::Deterministic
        };
        Self {
            signatures,
            first_level: start_level.saturating_sub(2),
            bakers,
            conflicting: bakers > 1,
            is_threshold: true,
            ..Self::new(Curve::Bls12_381, set, start_level)
        }
    }

    /// Draws a key that starts in a key file, and that the operator can move to an HSM.
    pub(super) fn draw_movable(rng: &mut SimRng, set: usize) -> Self {
        let start_level = rng.between_u32(50, 5_000);
        Self {
            first_level: start_level.saturating_sub(2),
            conflicting: rng.chance(500),
            ..Self::new(Curve::Secp256k1, set, start_level)
        }
    }

    /// Draws a key that starts after an observation period. Its mode is explicit, so that the checker
    /// knows whether a grant counts as a signature.
    fn draw_new(rng: &mut SimRng, set: usize) -> Self {
        let signatures = if rng.chance(500) {
            SignatureMode::Recorded
        } else {
            SignatureMode::Deterministic
        };
        Self {
            signatures,
            first_level: 1_000,
            bakers: 0,
            ..Self::new(Curve::Ed25519, set, 1_000)
        }
    }

    /// Draws a key that is migrated from another signer during the run.
    fn draw_imported(rng: &mut SimRng, set: usize) -> Self {
        let level = rng.between_u32(50, 5_000);
        let round = if rng.chance(600) {
            Some(rng.between_u32(0, 2))
        } else {
            None
        };
        let curve = if rng.chance(500) {
            Curve::Ed25519
        } else {
            Curve::Secp256k1
        };
        let signatures = if rng.chance(500) {
            SignatureMode::Deterministic
        } else {
            SignatureMode::Recorded
        };

        Self {
            signatures,
            first_level: level.saturating_sub(1),
            import: Some(ImportedLevel { level, round }),
            enrolled_later: true,
            conflicting: rng.chance(500),
            ..Self::new(curve, set, level)
        }
    }

    /// Redundant bakers send many requests, so most of their keys use the fastest curve.
    fn draw_with_redundant_bakers(rng: &mut SimRng, set: usize) -> Self {
        let key = Self::draw_in_hsm(rng, set);
        let (curve, signatures) = match rng.between(0, 9) {
            0 => (key.curve, key.signatures),
            1..=3 => (Curve::Ed25519, key.signatures),
            _ => (Curve::Ed25519, SignatureMode::Deterministic),
        };
        Self {
            curve,
            signatures,
            bakers: 0,
            redundant_bakers: if rng.chance(200) { 3 } else { 2 },
            ..key
        }
    }
}

pub(super) fn draw_keys(rng: &mut SimRng, theme: Theme, features: Features) -> Vec<KeyPlan> {
    // Some themes don't use this key, but their seeds still depend on the draws.
    let file_key = KeyPlan::draw_in_file(rng, 0);

    match theme {
        Theme::Drills | Theme::Slow => vec![file_key],
        Theme::Bakers => vec![
            KeyPlan {
                bakers: 0,
                ..file_key
            },
            KeyPlan::draw_with_redundant_bakers(rng, 1),
        ],
        Theme::Devices => {
            let start_level = rng
                .between_u32(10, 100_000)
                .saturating_add(DEVICE_DRILL_LEVELS);
            let drill_key = KeyPlan {
                start_level,
                ..KeyPlan::draw_in_hsm(rng, 0)
            };
            vec![drill_key, KeyPlan::draw_in_hsm(rng, 1)]
        }
        Theme::Combined => draw_combined_keys(rng, features),
        Theme::LookBack => (0..2).map(|set| KeyPlan::draw_new(rng, set)).collect(),
        Theme::Rivals => vec![
            KeyPlan::draw_in_hsm(rng, 0),
            KeyPlan::draw_threshold(rng, 0, 1),
        ],
        Theme::Signers => {
            let first_hsm_key = KeyPlan::draw_in_hsm(rng, 0);
            let second_hsm_key = KeyPlan::draw_in_hsm(rng, 1);
            let mut movable_key = KeyPlan::draw_movable(rng, 2);
            if rng.chance(500) {
                movable_key.signatures = SignatureMode::Auto;
            }
            vec![file_key, first_hsm_key, second_hsm_key, movable_key]
        }
        Theme::Operators => vec![
            file_key,
            KeyPlan::draw_movable(rng, 0),
            KeyPlan::draw_imported(rng, 1),
            KeyPlan::draw_in_hsm(rng, 2),
        ],
        Theme::Shares | Theme::Traitor => vec![
            KeyPlan::draw_threshold(rng, 0, 1),
            KeyPlan::draw_threshold(rng, 1, 2),
        ],
        Theme::Mixed => vec![
            file_key,
            KeyPlan::draw_in_hsm(rng, 0),
            KeyPlan::draw_imported(rng, 1),
        ],
        Theme::Elections | Theme::Restarts | Theme::Disks | Theme::Snapshots | Theme::Members => {
            vec![file_key, KeyPlan::draw_in_hsm(rng, 0)]
        }
    }
}

/// Draws two keys that suit the features. The operator's commands and any redundant bakers use the
/// second one.
fn draw_combined_keys(rng: &mut SimRng, features: Features) -> Vec<KeyPlan> {
    let mut first = KeyPlan {
        bakers: 2,
        conflicting: true,
        ..KeyPlan::for_features(features, 0)
    };
    if !first.is_threshold && first.signatures == SignatureMode::Recorded && rng.chance(500) {
        // ECDSA yields a different signature each time, which recording must hide.
        first.curve = Curve::Secp256k1;
    }

    let mut second = KeyPlan::for_features(features, 1);
    if features.redundant_bakers {
        second.redundant_bakers = rng.between(2, 3);
    } else {
        second.bakers = 2;
        second.conflicting = rng.chance(400);
    }

    vec![first, second]
}
