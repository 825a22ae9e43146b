//! The parameters of a schedule, which are drawn from its seed before the run starts.

use std::time::Duration;

use node::config::Times;
use rules::state::SignatureMode;
use tezos::{ChainId, Level, LevelRound, PublicKeyHash, Round};

use super::features::Features;
use super::key_plan::{KeyPlan, draw_keys};
use super::network::{LinkConditions, Machine};
use super::rng::{RngStream, SimRng};
use super::shares;
use super::theme::{DRILL_COUNT, KEYSTORE_CHANGES, Theme};
use super::time::ms;

/// The chain of almost all messages.
pub const MAINNET: ChainId = ChainId([0x7a, 0x06, 0xa7, 0x70]);
/// A second chain, on which bakers try the lowest and highest possible levels.
pub const OTHER_CHAIN: ChainId = ChainId([0x1d, 0x2c, 0x3b, 0x4a]);

/// Returns a level and round, if the numbers are valid.
#[must_use]
pub fn level_round(level: u32, round: u32) -> Option<LevelRound> {
    Some(LevelRound::new(Level::new(level)?, Round::new(round)?))
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    /// How long faults are injected.
    pub fault_duration: Duration,
    pub theme: Theme,
    pub features: Features,
    /// How long a healthy device takes to respond.
    pub device_latency: Duration,
    /// The usual network conditions.
    pub conditions: LinkConditions,
    /// The longest round trip between two machines, beyond the delay in `conditions`.
    pub max_rtt_ms: u64,
    /// The number of entries that are added to the log before the bakers start.
    pub initial_entries: u64,
    /// The minimum and maximum duration of an fsync, in microseconds.
    pub fsync_us: (u64, u64),
    /// The minimum and maximum time between two faults, in milliseconds.
    pub fault_interval_ms: (u64, u64),
    /// Entries between two snapshots.
    pub snapshot_every: u64,
    /// Entries that a snapshot leaves in the log.
    pub snapshot_keep: u64,
    /// The duration of a level or, for redundant bakers, of a round.
    pub block_time: Duration,
    /// The operator never disables the first key, so liveness checks can rely on it.
    pub keys: Vec<KeyPlan>,
}

impl Plan {
    /// Draws the plan for a seed, including the theme if none is given. [`Theme::Slow`] builds its
    /// own plans instead.
    pub(super) fn draw(seed: u64, fault_duration: Duration, theme: Option<Theme>) -> Self {
        let mut rng = SimRng::new(seed, RngStream::Plan, 0);
        // Draw a theme even if one is given, so that naming a seed's own theme replays the same
        // run.
        let drawn = rng.choose_weighted(&Theme::WEIGHTS).copied();
        let theme = theme.or(drawn).unwrap_or(Theme::Mixed);
        let features = if theme == Theme::Combined {
            Features::draw(&mut rng, &[1_500, 4_000])
        } else {
            Features::of_theme(theme, seed)
        };

        let conditions = draw_conditions(&mut rng, theme);
        let fsync_us = match rng.between(0, 2) {
            0 => (100, 900),
            1 => (200, 4_000),
            _ => (1_000, 15_000),
        };

        let short_log_per_mille = if matches!(theme, Theme::Bakers | Theme::LookBack) {
            500
        } else {
            200
        };
        let has_short_log = theme == Theme::Snapshots || rng.chance(short_log_per_mille);
        let (snapshot_every, snapshot_keep) = if has_short_log {
            (rng.between(8, 40), rng.between(0, 12))
        } else {
            (rng.between(100, 400), rng.between(0, 100))
        };

        let block_time = draw_block_time(&mut rng, theme, features);
        let keys = if theme == Theme::Drills && seed % DRILL_COUNT == KEYSTORE_CHANGES {
            vec![KeyPlan {
                signatures: SignatureMode::Auto,
                ..KeyPlan::draw_movable(&mut rng, 0)
            }]
        } else {
            draw_keys(&mut rng, theme, features)
        };

        let mut plan = Self {
            seed,
            fault_duration,
            theme,
            features,
            device_latency: Duration::ZERO,
            conditions,
            max_rtt_ms: 0,
            initial_entries: 0,
            fsync_us,
            fault_interval_ms: fault_gap_ms(theme),
            snapshot_every,
            snapshot_keep,
            block_time,
            keys,
        };
        plan.draw_latency(&mut rng);
        plan
    }

    /// Switches the keys of most schedules to the default signature mode.
    pub(super) fn draw_signature_mode(&mut self) {
        let mut rng = SimRng::new(self.seed, RngStream::SignatureMode, 0);
        if self.theme == Theme::LookBack || !rng.chance(600) {
            return;
        }

        self.features.signatures = SignatureMode::Auto;
        self.keys.iter_mut().for_each(KeyPlan::use_default_mode);
    }

    /// Gives some runs high latency. Half of those also get a long log, which costs a new leader
    /// more round trips.
    fn draw_latency(&mut self, rng: &mut SimRng) {
        let is_near = matches!(self.theme, Theme::Traitor | Theme::Drills | Theme::LookBack);
        let is_far = !is_near && rng.chance(200);
        if is_far {
            self.max_rtt_ms = *rng.choose(&[40, 120, 300]).unwrap_or(&0);
            self.conditions.delay_us = (100, 900);
            // Fault tolerance is zero during a handover, and the final check needs five seconds
            // without one.
            self.features.turn_ms = self.features.turn_ms.map(|turn_ms| turn_ms.max(7_000));
        }

        if is_far && self.theme != Theme::Snapshots && rng.chance(500) {
            self.initial_entries = rng.between(100, 500);
        }
        if self.initial_entries > 0 || self.theme == Theme::Drills {
            self.snapshot_every = 2_000;
            self.snapshot_keep = 20_000;
        }
    }

    /// Returns a machine's network latency, which depends only on the seed and the machine.
    pub fn round_trip_ms(&self, machine: Machine) -> u64 {
        let mut rng = SimRng::new(self.seed, RngStream::Plan, machine.0);
        if rng.chance(500) {
            self.max_rtt_ms
        } else {
            rng.between(0, self.max_rtt_ms)
        }
    }

    /// Returns the key that liveness checks use.
    pub fn first_key(&self) -> Option<PublicKeyHash> {
        self.keys.first()?.hash()
    }

    /// Returns the level at which the first key's bakers start.
    pub fn start_level(&self) -> u32 {
        self.keys.first().map_or(0, |key| key.start_level)
    }

    /// Returns how many whole levels fit into `time`.
    pub fn levels_in(&self, time: Duration) -> u32 {
        time.as_millis()
            .checked_div(self.block_time.as_millis())
            .and_then(|levels| u32::try_from(levels).ok())
            .unwrap_or(0)
    }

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

    /// Returns the `[times]` settings of every node.
    pub fn times(&self) -> Times {
        let mut times = Times {
            turn_ms: self.features.turn_ms,
            ..Times::default()
        };
        if self.theme == Theme::LookBack {
            times.witness_interval = self.block_time;
        }
        times
    }

    /// Returns whether a machine has the `octez_node` setting, which a few lack by mistake.
    #[must_use]
    pub fn has_octez_node(&self, machine: Machine) -> bool {
        let index = machine.0.saturating_add(100);
        !SimRng::new(self.seed, RngStream::Chain, index).chance(120)
    }

    /// Describes the plan for the first line of the history.
    pub fn description(&self) -> String {
        let draws_features = matches!(self.theme, Theme::Slow | Theme::Combined);
        let features = if draws_features {
            format!(" with {:?}", self.features)
        } else {
            String::new()
        };

        format!(
            "simulation, {:?}{features}: {} ms of faults, a level every {} ms, \
             delays of {:?} us, up to {} ms apart, fsyncs of {:?} us, \
             a snapshot every {} entries, {} keys",
            self.theme,
            self.fault_duration.as_millis(),
            self.block_time.as_millis(),
            self.conditions.delay_us,
            self.max_rtt_ms,
            self.fsync_us,
            self.snapshot_every,
            self.keys.len()
        )
    }
}

const fn fault_gap_ms(theme: Theme) -> (u64, u64) {
    match theme {
        Theme::Elections | Theme::Restarts => (50, 700),
        Theme::Mixed
        | Theme::Signers
        | Theme::Devices
        | Theme::Operators
        | Theme::Snapshots
        | Theme::Shares => (100, 900),
        Theme::Disks => (200, 600),
        Theme::LookBack => (500, 2_500),
        Theme::Members
        | Theme::Bakers
        | Theme::Traitor
        | Theme::Drills
        | Theme::Rivals
        | Theme::Slow
        | Theme::Combined => (300, 1_500),
    }
}

fn draw_block_time(rng: &mut SimRng, theme: Theme, features: Features) -> Duration {
    let drawn_ms = *rng
        .choose_weighted(&[(1, 6_000), (2, 2_000), (3, 1_000), (3, 500), (2, 250)])
        .unwrap_or(&1_000);

    if features.redundant_bakers {
        ms(300)
    } else if theme == Theme::LookBack {
        ms(100)
    } else if theme == Theme::Traitor {
        // BLS costs a lot of CPU time, and the attacks need only a few levels.
        ms(drawn_ms.max(1_000))
    } else {
        ms(drawn_ms)
    }
}

fn draw_conditions(rng: &mut SimRng, theme: Theme) -> LinkConditions {
    let delay_us = match rng.between(0, 3) {
        0 | 1 => (100, 900),
        2 => (300, 5_000),
        _ => (2_000, 20_000),
    };
    let lossless = LinkConditions {
        delay_us,
        lost_per_mille: 0,
        duplicated_per_mille: 0,
    };

    match theme {
        // Peers can detect a replaced disk only if they received the earlier status messages.
        Theme::Disks => lossless,
        Theme::Drills | Theme::Slow | Theme::LookBack => LinkConditions {
            delay_us: (100, 900),
            ..lossless
        },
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
        | Theme::Traitor => LinkConditions {
            delay_us,
            lost_per_mille: rng.between(0, 20),
            duplicated_per_mille: rng.between(0, 30),
        },
    }
}
