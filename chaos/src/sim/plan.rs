//! The parameters of a schedule, drawn from its seed.
//!
//! Each schedule has a theme. If all faults were equally likely, two that must occur within
//! milliseconds would never do so.

use std::time::Duration;

use node::config::Times;
use rules::command::FORMAT;
use rules::state::SignatureMode;
use serde::{Deserialize, Serialize};
use tezos::{ChainId, Curve, Level, LevelRound, PublicKey, PublicKeyHash, Round};

use super::dice::{Dice, RngStream};
use super::drills;
use super::features::Features;
use super::keys::{authorized_key, pair};
use super::network::{LinkConditions, Machine};
use super::shares;
use super::upgrade::Upgrade;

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
    /// Keys in devices: first one fault at a time, which must cost no level, then many. No seed draws this theme.
    Devices,
    /// All faults, while two or three bakers keep their locks. No seed draws this theme.
    Bakers,
    /// One component is slow for a minute, which must cost no more than if it were dead. No seed draws this theme.
    Slow,
    /// All faults, with each feature drawn independently. No seed draws this theme.
    Combined,
}

/// The parameters of a schedule.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    /// How long faults occur.
    pub span: Duration,
    /// Its theme.
    pub theme: Theme,
    /// The features in use.
    pub features: Features,
    /// The rolling upgrade, if some nodes start on an old version.
    pub upgrade: Option<Upgrade>,
    /// How long a healthy device takes to respond.
    pub device_latency: Duration,
    /// The usual network conditions.
    pub conditions: LinkConditions,
    /// The longest round trip between two machines, beyond the delay in `conditions`.
    pub max_rtt_ms: u64,
    /// The number of entries before the bakers begin.
    pub initial_entries: u64,
    /// The minimum and maximum duration of an fsync, in microseconds.
    pub fsync_us: (u64, u64),
    /// The minimum and maximum time between two faults, in milliseconds.
    pub gap_ms: (u64, u64),
    /// Entries between two snapshots.
    pub snapshot_every: u64,
    /// Entries that a snapshot leaves in the log.
    pub snapshot_keep: u64,
    /// The duration of a level.
    pub block_time: Duration,
    /// The keys. The first one is always enabled.
    pub keys: Vec<KeyPlan>,
}

/// A key and how it is used.
#[derive(Clone, Debug)]
pub struct KeyPlan {
    /// Its curve.
    pub curve: Curve,
    /// Its number among the keys of that curve.
    pub set: usize,
    /// Its signature mode at first.
    pub signatures: SignatureMode,
    /// The level at which the bakers begin.
    pub start_level: u32,
    /// The first level that may be signed; 0 for any.
    pub first_level: u32,
    /// The level and round that another signer has signed; without a round, the whole level.
    pub import: Option<(u32, Option<u32>)>,
    /// Whether it is enrolled later, during the run.
    pub enrolled_later: bool,
    /// The number of bakers.
    pub bakers: u64,
    /// Whether the bakers request different messages for the same level and round.
    pub conflicting: bool,
    /// Whether each node has only a share of it.
    pub is_threshold: bool,
    /// The number of further bakers, which keep their locks and have separate request keys.
    pub redundant_bakers: u64,
}

impl KeyPlan {
    /// Returns the address of the key.
    #[must_use]
    pub fn hash(&self) -> Option<PublicKeyHash> {
        Some(pair(self.curve, self.set)?.public().hash())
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
}

/// The chain of most messages: mainnet.
pub const MAINNET: ChainId = ChainId([0x7a, 0x06, 0xa7, 0x70]);
/// Another chain, for the lowest and the highest level.
pub const OTHER_CHAIN: ChainId = ChainId([0x1d, 0x2c, 0x3b, 0x4a]);

/// Returns a level and round, if the numbers are valid.
#[must_use]
pub fn level_round(level: u32, round: u32) -> Option<LevelRound> {
    Some(LevelRound::new(Level::new(level)?, Round::new(round)?))
}

impl Plan {
    /// Creates the plan of a seed. Draws a theme if none is given.
    pub fn new(seed: u64, span: Duration, theme: Option<Theme>) -> Self {
        if theme == Some(Theme::Slow) {
            return super::slow::plan(seed);
        }

        let mut dice = Dice::new(seed, RngStream::Plan, 0);
        let drawn = dice.weighted(&Theme::WEIGHTS).copied();
        let theme = theme.or(drawn).unwrap_or(Theme::Mixed);
        let features = match theme == Theme::Combined {
            true => Features::draw(&mut dice, &[1_500, 4_000]),
            false => Features::of_theme(theme, seed),
        };
        let conditions = conditions(&mut dice, theme);
        let fsync_us = match dice.between(0, 2) {
            0 => (100, 900),
            1 => (200, 4_000),
            _ => (1_000, 15_000),
        };
        let gap_ms = match theme {
            Theme::Elections | Theme::Restarts => (50, 700),
            Theme::Mixed
            | Theme::Signers
            | Theme::Devices
            | Theme::Operators
            | Theme::Snapshots
            | Theme::Shares => (100, 900),
            Theme::Disks => (200, 600),
            Theme::Members
            | Theme::Bakers
            | Theme::Traitor
            | Theme::Drills
            | Theme::Rivals
            | Theme::Slow
            | Theme::Combined => (300, 1_500),
        };
        let short = theme == Theme::Snapshots
            || dice.chance(if theme == Theme::Bakers { 500 } else { 200 });
        let (snapshot_every, snapshot_keep) = if short {
            (dice.between(8, 40), dice.between(0, 12))
        } else {
            (dice.between(100, 400), dice.between(0, 100))
        };
        let level_ms = *dice
            .weighted(&[(1, 6_000), (2, 2_000), (3, 1_000), (3, 500), (2, 250)])
            .unwrap_or(&1_000);
        // BLS takes real time, and a traitor needs few levels.
        let level_ms = level_ms.max(if theme == Theme::Traitor { 1_000 } else { 0 });
        // For these bakers, this is a round.
        let level_ms = if features.redundant_bakers {
            300
        } else {
            level_ms
        };
        let keys = match theme == Theme::Drills && seed % drills::COUNT == drills::KEYSTORE_CHANGES
        {
            true => vec![KeyPlan {
                signatures: SignatureMode::Auto,
                ..moved(&mut dice, 0)
            }],
            false => keys(&mut dice, theme, features),
        };
        let mut plan = Self {
            seed,
            span,
            theme,
            features,
            upgrade: Upgrade::draw(seed, features).filter(|_| theme == Theme::Combined),
            device_latency: Duration::ZERO,
            conditions,
            max_rtt_ms: 0,
            initial_entries: 0,
            fsync_us,
            gap_ms,
            snapshot_every,
            snapshot_keep,
            block_time: Duration::from_millis(level_ms),
            keys,
        };
        plan.move_apart(&mut dice);
        plan.draw_auto_mode(&mut dice);
        plan
    }

    /// Lets the default signature mode meet the other features. Old nodes don't support it.
    fn draw_auto_mode(&mut self, dice: &mut Dice) {
        if self.theme != Theme::Combined || self.upgrade.is_some() {
            return;
        }
        for key in &mut self.keys {
            if key.signatures == SignatureMode::Deterministic
                && !key.is_threshold
                && dice.chance(500)
            {
                key.signatures = SignatureMode::Auto;
            }
        }
    }

    /// Gives some runs distance, and half of these a long log, which costs a new leader more round trips.
    fn move_apart(&mut self, dice: &mut Dice) {
        let is_far = !matches!(self.theme, Theme::Traitor | Theme::Drills) && dice.chance(200);
        if is_far {
            self.max_rtt_ms = *dice.one_of(&[40, 120, 300]).unwrap_or(&0);
            self.conditions.delay_us = (100, 900);
            // Fault tolerance is zero during a handover, and the final check needs five seconds without one.
            self.features.turn_ms = self.features.turn_ms.map(|turn_ms| turn_ms.max(7_000));
        }
        if is_far && self.theme != Theme::Snapshots && dice.chance(500) {
            self.initial_entries = dice.between(100, 500);
        }
        if self.initial_entries > 0 || self.theme == Theme::Drills {
            (self.snapshot_every, self.snapshot_keep) = (2_000, 20_000);
        }
    }

    /// Draws how far away a machine is: see [`Network::set_distance`](super::network::Network::set_distance).
    pub fn round_trip_ms(&self, machine: Machine) -> u64 {
        let mut dice = Dice::new(self.seed, RngStream::Plan, machine.0);
        match dice.chance(500) {
            true => self.max_rtt_ms,
            false => dice.between(0, self.max_rtt_ms),
        }
    }

    /// Returns whether each node has only a share of a key.
    #[must_use]
    pub fn is_threshold(&self, key: PublicKeyHash) -> bool {
        self.keys.iter().any(|plan| plan.is_threshold) && shares::split_of(key).is_some()
    }

    /// Returns whether a key has several bakers with separate authorized keys.
    #[must_use]
    pub fn has_redundant_bakers(&self, key: PublicKeyHash) -> bool {
        self.keys
            .iter()
            .any(|plan| plan.redundant_bakers > 0 && plan.hash() == Some(key))
    }

    /// Returns the newest log format that every node can read at the start.
    pub fn common_format(&self) -> u16 {
        self.upgrade
            .as_ref()
            .map_or(FORMAT, |upgrade| upgrade.format)
    }

    /// Returns the `[times]` settings of every node.
    pub fn times(&self) -> Times {
        Times {
            turn_ms: self.features.turn_ms,
            ..Times::default()
        }
    }

    /// Returns the scenario text for the history.
    pub fn description(&self) -> String {
        let draws_features = matches!(self.theme, Theme::Slow | Theme::Combined);
        let features = if draws_features {
            format!(" with {:?}", self.features)
        } else {
            String::new()
        };
        let upgrade = self
            .upgrade
            .as_ref()
            .map(|upgrade| format!(" and {upgrade:?}"))
            .unwrap_or_default();
        format!(
            "simulation, {:?}{features}{upgrade}: {} ms of faults, a level every {} ms, delays of {:?} us, \
             up to {} ms apart, fsyncs of {:?} us, a snapshot every {} entries, {} keys",
            self.theme,
            self.span.as_millis(),
            self.block_time.as_millis(),
            self.conditions.delay_us,
            self.max_rtt_ms,
            self.fsync_us,
            self.snapshot_every,
            self.keys.len()
        )
    }
}

impl Theme {
    const WEIGHTS: [(u64, Self); 8] = [
        (20, Self::Mixed),
        (20, Self::Elections),
        (20, Self::Restarts),
        (12, Self::Signers),
        (12, Self::Operators),
        (10, Self::Disks),
        (10, Self::Snapshots),
        (12, Self::Members),
    ];

    /// Returns its name.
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

fn conditions(dice: &mut Dice, theme: Theme) -> LinkConditions {
    let delay_us = match dice.between(0, 3) {
        0 | 1 => (100, 900),
        2 => (300, 5_000),
        _ => (2_000, 20_000),
    };
    // The peers must hear of a replaced disk, so no message may be lost.
    let (lost_per_mille, duplicated_per_mille) = match theme {
        Theme::Disks => (0, 0),
        Theme::Drills | Theme::Slow => {
            return LinkConditions {
                delay_us: (100, 900),
                lost_per_mille: 0,
                duplicated_per_mille: 0,
            };
        }
        Theme::Mixed
        | Theme::Elections
        | Theme::Restarts
        | Theme::Signers
        | Theme::Devices
        | Theme::Bakers
        | Theme::Combined
        | Theme::Operators
        | Theme::Snapshots
        | Theme::Members
        | Theme::Shares
        | Theme::Rivals
        | Theme::Traitor => (dice.between(0, 20), dice.between(0, 30)),
    };
    LinkConditions {
        delay_us,
        lost_per_mille,
        duplicated_per_mille,
    }
}

/// Draws the keys. The first one is never disabled.
fn keys(dice: &mut Dice, theme: Theme, features: Features) -> Vec<KeyPlan> {
    let first = |dice: &mut Dice| u32::try_from(dice.between(10, 100_000)).unwrap_or(10);
    let anchor = KeyPlan {
        curve: if dice.chance(60) {
            Curve::Bls12_381
        } else {
            Curve::Ed25519
        },
        set: 0,
        signatures: SignatureMode::Deterministic,
        start_level: first(dice),
        first_level: 0,
        import: None,
        enrolled_later: false,
        bakers: 2,
        conflicting: true,
        is_threshold: false,
        redundant_bakers: 0,
    };
    let hsm_key = |dice: &mut Dice, set: usize| KeyPlan {
        curve: if dice.chance(200) {
            Curve::P256
        } else {
            Curve::Secp256k1
        },
        set,
        signatures: SignatureMode::Recorded,
        start_level: first(dice),
        first_level: 0,
        import: None,
        enrolled_later: false,
        bakers: 2,
        conflicting: dice.chance(400),
        is_threshold: false,
        redundant_bakers: 0,
    };
    let mut keys = vec![anchor];
    match theme {
        Theme::Drills | Theme::Slow => {}
        Theme::Bakers => {
            keys.push(with_locks(hsm_key(dice, 1), dice));
            keys.iter_mut().for_each(|key| key.bakers = 0);
        }
        Theme::Devices => {
            let start_level = first(dice).saturating_add(super::device_drill::LEVELS);
            return vec![
                KeyPlan {
                    start_level,
                    ..hsm_key(dice, 0)
                },
                hsm_key(dice, 1),
            ];
        }
        Theme::Combined => return combined_keys(dice, features),
        Theme::Rivals => return vec![hsm_key(dice, 0), shared(dice, 0, 1)],
        Theme::Signers => {
            keys.push(hsm_key(dice, 0));
            keys.push(hsm_key(dice, 1));
            let mut key = moved(dice, 2);
            if dice.chance(500) {
                key.signatures = SignatureMode::Auto;
            }
            keys.push(key);
        }
        Theme::Operators => {
            keys.push(moved(dice, 0));
            keys.push(imported(dice, 1));
            keys.push(hsm_key(dice, 2));
        }
        Theme::Shares | Theme::Traitor => return vec![shared(dice, 0, 1), shared(dice, 1, 2)],
        Theme::Mixed => {
            keys.push(hsm_key(dice, 0));
            keys.push(imported(dice, 1));
        }
        Theme::Elections | Theme::Restarts | Theme::Disks | Theme::Snapshots | Theme::Members => {
            keys.push(hsm_key(dice, 0));
        }
    }
    keys
}

/// Draws two keys that suit the features. The operator's commands and any redundant bakers use the second one.
fn combined_keys(dice: &mut Dice, features: Features) -> Vec<KeyPlan> {
    let mut first = KeyPlan {
        bakers: 2,
        conflicting: true,
        ..features.key(0)
    };
    if !first.is_threshold && first.signatures == SignatureMode::Recorded && dice.chance(500) {
        // ECDSA yields a different signature each time, which recording must hide.
        first.curve = Curve::Secp256k1;
    }

    let second = match features.redundant_bakers {
        true => KeyPlan {
            redundant_bakers: dice.between(2, 3),
            ..features.key(1)
        },
        false => KeyPlan {
            bakers: 2,
            conflicting: dice.chance(400),
            ..features.key(1)
        },
    };
    vec![first, second]
}

/// Draws a key that no node has. One baker asks once in each round, as octez does. Two ask for different messages.
fn shared(dice: &mut Dice, set: usize, bakers: u64) -> KeyPlan {
    let start_level = u32::try_from(dice.between(50, 5_000)).unwrap_or(50);
    KeyPlan {
        curve: Curve::Bls12_381,
        set,
        signatures: match set > 0 && dice.chance(200) {
            true => SignatureMode::Recorded,
            false => SignatureMode::Deterministic,
        },
        start_level,
        first_level: start_level.saturating_sub(2),
        import: None,
        enrolled_later: false,
        bakers,
        conflicting: bakers > 1,
        is_threshold: true,
        redundant_bakers: 0,
    }
}

/// Draws a key in a key file that the operator moves to an HSM.
fn moved(dice: &mut Dice, set: usize) -> KeyPlan {
    let start_level = u32::try_from(dice.between(50, 5_000)).unwrap_or(50);
    KeyPlan {
        curve: Curve::Secp256k1,
        set,
        signatures: SignatureMode::Deterministic,
        start_level,
        first_level: start_level.saturating_sub(2),
        import: None,
        enrolled_later: false,
        bakers: 2,
        conflicting: dice.chance(500),
        is_threshold: false,
        redundant_bakers: 0,
    }
}

/// Draws a key that another signer has used before. It is enrolled during the run.
fn imported(dice: &mut Dice, set: usize) -> KeyPlan {
    let start_level = u32::try_from(dice.between(50, 5_000)).unwrap_or(50);
    let round = dice
        .chance(600)
        .then(|| u32::try_from(dice.between(0, 2)).unwrap_or(0));
    KeyPlan {
        curve: if dice.chance(500) {
            Curve::Ed25519
        } else {
            Curve::Secp256k1
        },
        set,
        signatures: if dice.chance(500) {
            SignatureMode::Deterministic
        } else {
            SignatureMode::Recorded
        },
        start_level,
        first_level: start_level.saturating_sub(1),
        import: Some((start_level, round)),
        enrolled_later: true,
        bakers: 2,
        conflicting: dice.chance(500),
        is_threshold: false,
        redundant_bakers: 0,
    }
}

/// Gives a key bakers that keep their locks. Most such keys have the fastest curve, because there are many requests.
fn with_locks(key: KeyPlan, dice: &mut Dice) -> KeyPlan {
    let (curve, signatures) = match dice.between(0, 9) {
        0 => (key.curve, key.signatures),
        1..=3 => (Curve::Ed25519, key.signatures),
        _ => (Curve::Ed25519, SignatureMode::Deterministic),
    };
    KeyPlan {
        curve,
        signatures,
        redundant_bakers: if dice.chance(200) { 3 } else { 2 },
        ..key
    }
}
