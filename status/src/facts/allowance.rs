//! Works out how much of a cycle's *allowance* a baker has used: the misses that the chain tolerates
//! before it withholds the cycle's rewards.
//!
//! The chain pays the attestation rewards in full or not at all, and the DAL rewards likewise. A
//! baker that fails intermittently can therefore lose them without any long run of misses. It also
//! loses both if it fails to reveal a [seed nonce](SeedNonces).

use serde::{Deserialize, Serialize};
use tezos::Level;

use super::DalSlots;
use super::recent_readings::{Reading, RecentReadings, WINDOW_LEVELS, percent, scale};

/// From this use of an allowance on, further misses raise an alert. It takes two hours of rights,
/// which routine maintenance never approaches.
const ALERT_PERCENT: u32 = 25;

/// The chain pays DAL rewards to a baker that has attested 64% of its slots.
const DAL_ALLOWED_PERCENT: u64 = 36;

/// How many of a cycle's readings must show newly missed DAL slots for an alert. With little traffic
/// or a small stake, a few lost attestations can carry a large share of the cycle's slots.
const DAL_MISSED_READINGS_MIN: u32 = 6;

/// How many of those must be recent. Otherwise, one stray miss after a repair would alert again.
const DAL_RECENT_MISSED_READINGS_MIN: usize = 2;

/// A delegate's attestation slots in one cycle, as the chain counts them.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct AttestationSlots {
    /// The slots that its stake is worth in the whole cycle. It has no rights if this is 0.
    pub expected: u32,
    /// How many of those it can miss without losing its rewards.
    pub allowed: u32,
    pub missed: u32,
}

/// The state of one of a cycle's rewards. `--json` prints it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Allowance {
    /// The used share of the allowed misses, rounded down. It can exceed 100.
    pub used_percent: u32,
    /// Whether the reward is lost for this cycle.
    #[serde(rename = "lost")]
    pub is_lost: bool,
    /// Whether so much is used, and so much is still being missed, that the operator must act.
    #[serde(skip)]
    pub is_running_out: bool,
}

/// A baker's allowances in the current cycle. Each is `None` if it is unknown or doesn't apply.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Allowances {
    pub attestations: Option<Allowance>,
    /// An estimate, because the DAL's traffic in the rest of the cycle is unknown.
    pub dal: Option<Allowance>,
    /// The level of a block whose seed nonce wasn't revealed in time, which has lost both rewards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unrevealed_nonce: Option<Level>,
    /// Whether the seed nonces are still unknown, long after they were due to be read.
    #[serde(skip)]
    pub are_nonces_unchecked: bool,
}

impl Allowances {
    /// Returns the known allowances, each under the name of its field.
    pub fn by_reward(self) -> impl Iterator<Item = (&'static str, Allowance)> {
        [("attestations", self.attestations), ("dal", self.dal)]
            .into_iter()
            .filter_map(|(reward, allowance)| Some((reward, allowance?)))
    }
}

/// How a cycle has ended for a baker. Each figure is `None` if it is unknown or doesn't apply.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CycleRewards {
    /// The used share of the allowance for attestations.
    pub used_percent: Option<u32>,
    pub unrevealed_nonce: Option<Level>,
    /// Whether the attestation rewards are lost.
    pub is_lost: Option<bool>,
    pub is_dal_lost: Option<bool>,
}

/// Whether a baker has revealed the seed nonces of the blocks that it baked in the previous cycle.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SeedNonces {
    /// It has revealed all of them, if it had any.
    Revealed,
    /// The nonce of the block at `level` can still be revealed until the Unix time `deadline_s`.
    Overdue {
        level: Level,
        deadline_s: u64,
    },
    Forfeited {
        level: Level,
    },
}

/// A baker's current baking power, which is too low for rights in a future cycle.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LowBakingPower {
    pub mutez: u64,
    pub minimum_mutez: u64,
}

/// What the chain has reported about a baker during one cycle.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct CycleReadings {
    first_level: u32,
    /// The number of levels in the cycle, once octez-node has reported it.
    pub length: Option<u32>,
    attestations: Option<AttestationSlots>,
    recent_attestations: RecentReadings,
    dal: Option<DalReadings>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed_nonces: Option<SeedNonces>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub low_baking_power: Option<LowBakingPower>,
}

#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
struct DalReadings {
    recent: RecentReadings,
    /// How many readings have shown new misses.
    missed_readings: u32,
    is_denounced: bool,
    is_running_out: bool,
}

impl CycleReadings {
    /// Begins the cycle whose first block is at `first_level`.
    pub fn new(first_level: u32) -> Self {
        Self {
            first_level,
            length: None,
            attestations: None,
            recent_attestations: RecentReadings::default(),
            dal: None,
            seed_nonces: None,
            low_baking_power: None,
        }
    }

    /// Adds the attestation slots as of `head`, or forgets them if octez-node has left them out.
    pub fn record_attestations(&mut self, head: Level, slots: Option<AttestationSlots>) {
        self.attestations = slots;

        let elapsed = self.elapsed_levels(head);
        let Some((slots, length)) = slots.zip(self.length) else {
            self.recent_attestations = RecentReadings::default();
            return;
        };

        // The chain doesn't say how many slots a baker has had so far. Its allowance is based on the
        // expected number too.
        let due = scale(slots.expected, elapsed.into(), length.into());
        self.recent_attestations
            .add(Reading(elapsed, slots.missed, due.unwrap_or(0)));
    }

    /// Adds the DAL slots as of `head`.
    pub fn record_dal(&mut self, head: Level, slots: DalSlots) {
        let missed = slots.attestable.saturating_sub(slots.attested);
        let reading = Reading(self.elapsed_levels(head), missed, slots.attestable);

        let dal = self.dal.get_or_insert_default();
        let Reading(_, known_missed, known_due) = dal.recent.latest.unwrap_or_default();
        // The cycle's last block has reset the counts.
        if slots.attestable < known_due {
            return;
        }
        if missed > known_missed {
            dal.missed_readings = dal.missed_readings.saturating_add(1);
        }
        dal.is_denounced = slots.is_denounced;
        dal.recent.add(reading);

        self.judge_dal();
    }

    /// Raising the verdict takes more evidence than keeping it, so that it doesn't flap for a baker
    /// with few slots.
    fn judge_dal(&mut self) {
        let used_percent = self.dal_allowance().map_or(0, |dal| dal.used_percent);
        let is_explained = self.attestations_explain_dal_misses(used_percent);
        let (length, slots_left) = (self.length, self.dal_slots_left());
        let Some(dal) = &mut self.dal else {
            return;
        };

        // A lost attestation takes its DAL slots with it, which says nothing about the DAL node.
        if is_explained {
            dal.recent.forget_history();
        }

        let has_evidence = used_percent >= ALERT_PERCENT
            && dal.missed_readings >= DAL_MISSED_READINGS_MIN
            && dal.recent.missed_readings() >= DAL_RECENT_MISSED_READINGS_MIN;
        dal.is_running_out =
            (dal.is_running_out || has_evidence) && dal.recent.is_still_missing(slots_left, length);
    }

    /// Returns how many more DAL slots the baker can miss, if they keep arriving at the same rate.
    fn dal_slots_left(&self) -> Option<u32> {
        let Reading(elapsed, missed, due) = self.dal.as_ref()?.recent.latest?;
        let allowed = scale(
            due,
            u64::from(self.length?).saturating_mul(DAL_ALLOWED_PERCENT),
            u64::from(elapsed).saturating_mul(100),
        )?;
        allowed.checked_sub(missed)
    }

    /// Returns whether the baker has missed enough attestations lately to account for the DAL slots
    /// that a reading has just found missing.
    pub fn has_just_missed_attestations(&self) -> bool {
        self.recent_attestations
            .is_missing_within(WINDOW_LEVELS / 3)
    }

    /// Returns whether the chain has given the baker no rights in this cycle.
    pub fn has_no_rights(&self) -> bool {
        self.attestations.is_some_and(|slots| slots.expected == 0)
    }

    /// Returns how much of its allowances the baker has used.
    pub fn allowances(&self) -> Allowances {
        if self.has_no_rights() {
            return Allowances::default();
        }

        let unrevealed_nonce = match self.seed_nonces {
            Some(SeedNonces::Forfeited { level }) => Some(level),
            Some(SeedNonces::Revealed | SeedNonces::Overdue { .. }) | None => None,
        };
        let attestations = self.attestation_allowance();

        // The chain pays DAL rewards only together with attestation rewards.
        let are_both_lost =
            unrevealed_nonce.is_some() || attestations.is_some_and(|allowance| allowance.is_lost);
        let with_losses = |allowance: Allowance| Allowance {
            is_lost: allowance.is_lost || are_both_lost,
            ..allowance
        };
        let Reading(elapsed, ..) = self.recent_attestations.latest.unwrap_or_default();
        Allowances {
            attestations: attestations.map(with_losses),
            dal: self.dal_allowance().map(with_losses),
            unrevealed_nonce,
            are_nonces_unchecked: self.seed_nonces.is_none() && u64::from(elapsed) > WINDOW_LEVELS,
        }
    }

    /// Judges the cycle by its final counts. One known cause shows that a reward is lost, but it counts
    /// as paid only if every condition is known to hold.
    pub fn rewards(
        &self,
        attestations: Option<AttestationSlots>,
        dal: Option<DalSlots>,
    ) -> CycleRewards {
        let allowances = self.allowances();
        let used_percent = attestations.and_then(|slots| percent(slots.missed, slots.allowed));

        let has_lost = allowances.unrevealed_nonce.is_some()
            || attestations
                .or(self.attestations)
                .is_some_and(|slots| slots.missed > slots.allowed);
        let is_known = used_percent.is_some() && self.seed_nonces == Some(SeedNonces::Revealed);
        let is_lost = (has_lost || is_known).then_some(has_lost);

        let is_dal_lost = dal.and_then(|slots| {
            let missed = u64::from(slots.attestable.saturating_sub(slots.attested));
            let allowed = u64::from(slots.attestable).saturating_mul(DAL_ALLOWED_PERCENT) / 100;
            if slots.is_denounced || missed > allowed {
                Some(true)
            } else {
                is_lost
            }
        });
        CycleRewards {
            used_percent,
            unrevealed_nonce: allowances.unrevealed_nonce,
            is_lost,
            is_dal_lost,
        }
    }

    fn attestation_allowance(&self) -> Option<Allowance> {
        let slots = self.attestations?;
        let used_percent = percent(slots.missed, slots.allowed)?;
        let slots_left = slots.allowed.checked_sub(slots.missed);
        Some(Allowance {
            used_percent,
            is_lost: slots.missed > slots.allowed,
            is_running_out: used_percent >= ALERT_PERCENT
                && self
                    .recent_attestations
                    .is_still_missing(slots_left, self.length),
        })
    }

    /// Assumes that slots keep arriving at the same rate. More of them can make up for the misses,
    /// so the estimate alone never makes the reward lost.
    fn dal_allowance(&self) -> Option<Allowance> {
        let dal = self.dal.as_ref()?;
        let Reading(elapsed, missed, due) = dal.recent.latest?;

        let missed_percent = percent(missed, due).unwrap_or(0);
        let used_percent = scale(
            missed_percent,
            u64::from(elapsed).saturating_mul(100),
            u64::from(self.length?).saturating_mul(DAL_ALLOWED_PERCENT),
        )?;
        Some(Allowance {
            used_percent,
            is_lost: dal.is_denounced,
            is_running_out: dal.is_running_out,
        })
    }

    /// Returns whether the baker is missing attestations, and these account for at least half of its
    /// missed DAL slots. The two allowances are nearly the same share, so they can be compared.
    fn attestations_explain_dal_misses(&self, dal_used_percent: u32) -> bool {
        self.recent_attestations.is_missing_within(WINDOW_LEVELS)
            && self
                .attestation_allowance()
                .is_some_and(|attestations| attestations.used_percent >= dal_used_percent / 2)
    }

    /// A cycle's first block already counts the attestations for the level before it.
    const fn elapsed_levels(&self, head: Level) -> u32 {
        head.get()
            .saturating_add(1)
            .saturating_sub(self.first_level)
    }
}
