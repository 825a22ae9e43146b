//! The keys in the overview, each with a history of what happened at its recent levels.

use std::collections::BTreeSet;

use rules::state::KeyRole;
use serde::{Deserialize, Serialize};
use tezos::{Kind, Level, PublicKeyHash};

use crate::diagnose::allowance;
use crate::phrasing::duration;
use crate::{BLOCK_TIME_S, KeyCycleStats, KeyGroup, KeyState, KeyView, Reason, Status};

const HISTORY_LEVELS: u32 = 100;
/// The page reloads every five seconds, so it has to stay small even with 1,000 keys.
const KEYS_MAX: usize = 24;

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct KeyRow {
    pub(crate) hash: PublicKeyHash,
    pub(crate) role: String,
    /// What its baker uses it for, unless that goes without saying.
    pub(crate) state: Option<KeyState>,
    /// The delegate that the key signs for, unless that is the key itself, or is named above it.
    pub(crate) delegate: Option<PublicKeyHash>,
    /// Set on the first key of each baker, if there are several.
    pub(crate) heading: Option<String>,
    pub(crate) summary: String,
    /// Whether the cycle's rewards are safe.
    pub(crate) allowance: Option<String>,
    /// Versions before 0.13.0 may omit this.
    #[serde(default)]
    pub(crate) has_lost_rewards: bool,
    pub(crate) needs_attention: bool,
    /// One sentence for each kind of message that the key has signed.
    pub(crate) last_signed: Vec<String>,
    #[serde(rename = "strip")]
    pub(crate) history: Option<LevelHistory>,
}

/// Returns the keys that fit on the page, starting with those that need attention.
pub(super) fn rows(status: &Status) -> Vec<KeyRow> {
    let troubled: BTreeSet<_> = status
        .problems()
        .iter()
        .filter(|problem| problem.is_warning_or_worse())
        .filter_map(|problem| problem.key)
        .collect();
    let needs_attention =
        |stats: &KeyCycleStats| stats.problem.is_some() || troubled.contains(&stats.key);

    // `false` sorts first, so within each group, disabled, unused and companion keys go last.
    let mut keys: Vec<_> = status.keys.iter().collect();
    keys.sort_by_cached_key(|stats| {
        let rank = status.enrolled.get(&stats.key).map(|key| {
            let is_companion = key.policy.role == KeyRole::Companion;
            (!key.enabled, key.last_signed.is_empty(), is_companion)
        });
        (!needs_attention(stats), rank)
    });

    keys.truncate(KEYS_MAX);

    let mut rows = Vec::new();
    for KeyGroup { mut heading, keys } in status.group_by_baker(keys, |stats| stats.key) {
        for stats in keys {
            rows.push(KeyRow {
                heading: heading.take(),
                ..KeyRow::new(status, stats, needs_attention(stats))
            });
        }
    }
    rows
}

impl KeyRow {
    /// Returns what follows the key's hash in its title.
    pub(crate) fn state_suffix(&self) -> String {
        self.state
            .map_or_default(|state| format!(" ({})", state.name()))
    }

    fn new(status: &Status, stats: &KeyCycleStats, needs_attention: bool) -> Self {
        // The details are missing if the status was decoded from JSON.
        let key = status.key(stats.key);
        let role = match key.map(|key| key.policy.role) {
            Some(KeyRole::Baker) => "Baker key",
            Some(KeyRole::Consensus) => "Consensus key",
            Some(KeyRole::Companion) => "Companion key",
            None => "Key",
        };
        let is_companion = key.is_some_and(|key| key.policy.role == KeyRole::Companion);

        Self {
            hash: stats.key,
            role: role.to_owned(),
            state: stats
                .state
                .filter(|state| *state != KeyState::Active || status.has_several_bakers()),
            delegate: (stats.delegate).filter(|address| {
                *address != stats.key && !is_companion && !status.has_several_bakers()
            }),
            heading: None,
            summary: stats.text.clone(),
            allowance: allowance::summary(stats.allowance),
            has_lost_rewards: stats
                .allowance
                .by_reward()
                .any(|(_, allowance)| allowance.is_lost),
            needs_attention,
            last_signed: key.map_or_default(describe_last_signed),
            history: key.and_then(|key| LevelHistory::new(status, key)),
        }
    }
}

/// A preattestation is worth mentioning only if its attestation hasn't followed.
fn describe_last_signed(key: KeyView<'_>) -> Vec<String> {
    let attested = key.last_signed.get(&Kind::Attestation);
    let is_attested = |level| attested.is_some_and(|(attested, _)| attested == level);

    key.last_signed
        .iter()
        .filter(|(kind, (level, _))| **kind != Kind::Preattestation || !is_attested(level))
        .map(|(kind, (level, age_s))| format!("Last {kind}: {level}, {} ago.", duration(*age_s)))
        .collect()
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct LevelHistory {
    /// One outcome per level, ending with the head.
    #[serde(rename = "marks")]
    pub(crate) outcomes: Vec<LevelOutcome>,
    head: u32,
    is_head_estimated: bool,
}

impl LevelHistory {
    fn new(status: &Status, key: KeyView<'_>) -> Option<Self> {
        let mut missed: BTreeSet<Level> = key.misses().recent.levels().collect();
        if let Some((lost, _)) = &key.lost_blocks {
            missed.extend(&lost.levels);
        }

        let mut rejected = BTreeSet::<Level>::new();
        // A sighting is a level that the chain appears to have reached, and how many seconds ago.
        let mut sightings: Vec<_> = key
            .monitored_signatures()
            .values()
            .copied()
            .chain(key.head())
            .collect();
        for requests in status.rejections_for(key.hash) {
            if let Some(level) = key.requested_level(requests) {
                sightings.push((level, requests.last.age_s));
            }
            // Refusals are expected while a new key waits for the first level that it can sign.
            if requests.last.reason != Reason::BelowFirstLevel {
                rejected.extend(&requests.levels);
            }
        }

        // The chain keeps growing when we hear nothing about it. If the history stopped at the
        // last level that we saw, an outage would look like a perfect run. The estimate stays one
        // level short, so that a slightly late block doesn't open a gap.
        let highest = sightings.iter().map(|(level, _)| *level).max()?;
        let age_s = sightings
            .iter()
            .filter(|(level, _)| *level == highest)
            .map(|(_, age_s)| *age_s)
            .min()?;
        let unseen = u32::try_from(age_s / BLOCK_TIME_S).ok()?.saturating_sub(1);
        let head = highest.get().saturating_add(unseen);

        let outcomes = (0..HISTORY_LEVELS)
            .rev()
            .map(|depth| match head.checked_sub(depth).and_then(Level::new) {
                Some(level) if missed.contains(&level) => LevelOutcome::Missed,
                Some(level) if key.baked_levels.contains(&level) => LevelOutcome::Block,
                Some(level) if key.attested_levels.contains(&level) => LevelOutcome::Attested,
                Some(level) if rejected.contains(&level) => LevelOutcome::Unsigned,
                Some(_) | None => LevelOutcome::Idle,
            })
            .collect();
        Some(Self {
            outcomes,
            head,
            is_head_estimated: unseen > 0,
        })
    }

    /// Describes the range that the last `shown` outcomes cover.
    pub(crate) fn caption(&self, shown: usize) -> String {
        let about = if self.is_head_estimated { "about " } else { "" };
        format!("{shown} levels up to {about}{}", self.head)
    }
}

/// What happened at one level.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LevelOutcome {
    Attested,
    Block,
    /// The delegate had rights, but its attestation or its block isn't on the chain.
    Missed,
    /// A request was refused or failed.
    Unsigned,
    #[serde(other)]
    Idle,
}

impl LevelOutcome {
    pub(crate) const ALL: [Self; 5] = [
        Self::Attested,
        Self::Block,
        Self::Missed,
        Self::Unsigned,
        Self::Idle,
    ];

    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Attested => "attested",
            Self::Block => "block",
            Self::Missed => "missed",
            Self::Unsigned => "not signed",
            Self::Idle => "no activity",
        }
    }
}
