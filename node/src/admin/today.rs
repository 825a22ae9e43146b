//! Says for each key what was signed and missed today, and whether the baker needs attention.

use std::time::Duration;

use raft_store::state_machine::StateRef;
use rules::state::{EnrolledKey, KeyRole};
use serde::{Deserialize, Serialize};
use tezos::{Kind, Level, PublicKeyHash};

use super::advice::duration;
use super::signing::LEVEL_S;
use crate::config::MINUTE;
use crate::peers::invitation::short;
use crate::witness::{Finding, Records, Tally};

/// A baker that is on needs a signature within this number of minutes, unless it had no turn.
const QUIET_MINUTES: u32 = 5;

/// The witness watches this number of levels before the first one. The head may be a minute old.
const WATCHED: u32 = 40;

/// No command leaves out this number of levels by default.
const FAR: u32 = 200;

/// What a key has done today: in this cycle, or since midnight UTC if no octez-node tells the cycle.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeyToday {
    /// The key.
    pub key: PublicKeyHash,
    /// All of this in one line.
    pub text: String,
    /// The number of levels that it has attested.
    pub attestations: u32,
    /// The number of levels that the chain counts as missed for its baker, if that is known.
    pub missed: Option<u32>,
    /// The number of its blocks.
    pub blocks: u32,
    /// The number of blocks that it should have made, if that is known.
    pub blocks_due: Option<u32>,
    /// The number of pending denunciations of its baker.
    pub denunciations: u32,
    /// The proof that another signer uses it, while that keeps it disabled.
    pub other_signer: Option<Finding>,
    /// What needs attention now, and what to do.
    pub problem: Option<String>,
}

/// What the lines are made from.
pub(super) struct Today<'a> {
    pub(super) state: &'a StateRef<'a>,
    pub(super) records: &'a Records,
    /// The time of the leader's clock, in seconds since 1970.
    pub(super) now_s: u64,
    /// `times.witness_interval`.
    pub(super) interval: Duration,
    /// Whether the leader would see another signer.
    pub(super) is_watched: bool,
}

impl Today<'_> {
    /// Reports every enrolled key.
    pub(super) fn keys(&self) -> Vec<KeyToday> {
        let keys = self.state.keys.iter();
        keys.map(|(hash, key)| self.key(*hash, key)).collect()
    }

    fn key(&self, hash: PublicKeyHash, key: &EnrolledKey) -> KeyToday {
        let tally = self.records.tallies.get(&hash);
        let blocks = tally.map_or(0, |tally| tally.blocks.count);
        let mut today = KeyToday {
            key: hash,
            text: String::new(),
            attestations: tally.map_or(0, |tally| tally.attestations.count),
            missed: tally.and_then(|tally| self.missed(tally)),
            blocks,
            blocks_due: tally.and_then(|tally| tally.blocks_missed?.checked_add(blocks)),
            denunciations: self.records.denunciations(hash),
            other_signer: self.records.finding(hash, key).cloned(),
            problem: None,
        };
        let quiet = self.quiet(hash, key);
        today.problem = match (&today.other_signer, today.denunciations) {
            (Some(Finding { shown_by: Some(address), level, .. }), _) => Some(format!(
                "{hash} is disabled here, because the cluster of the node at {} has signed level {level} with it. To \
                 keep that cluster, run `quorate invite` there. To keep this one, switch that one off permanently, then \
                 run `quorate key enable {hash}`",
                short(address)
            )),
            (Some(finding), _) => Some(format!(
                "{hash} is disabled, because another signer has signed level {} with it {} ago. Switch that one off \
                 permanently, then run `quorate key enable {hash}`",
                finding.level,
                duration(self.now_s.saturating_sub(finding.at_s))
            )),
            (None, 1..) => Some(format!(
                "the baker of {hash} was denounced for signing twice; find the other signer now, and switch it off"
            )),
            (None, 0) => quiet.as_ref().map(|quiet| format!("{hash}: {quiet}")),
        };
        let counts = today.counts(key, tally.is_some_and(|tally| tally.is_partial));
        today.text = match (&today.other_signer, self.waits(key, tally), quiet) {
            (Some(finding), ..) => format!(
                "disabled: another signer made this {} for level {} round {}: {}",
                if finding.shown_by.is_some() { "signature" } else { "preattestation" },
                finding.level,
                finding.round,
                finding.signature
            ),
            _ if today.denunciations > 0 => format!("{counts}; your baker was denounced"),
            _ if !key.enabled => format!("disabled; {counts}"),
            (None, _, Some(quiet)) => format!("{counts}; {quiet}"),
            (None, Some(waits), None) => waits,
            (None, None, None) => counts,
        };
        today
    }

    /// Returns the number of missed attestations, unless the octez-node has been silent for minutes.
    fn missed(&self, tally: &Tally) -> Option<u32> {
        let missed = tally.missed?;
        (self.now_s.saturating_sub(missed.at_s) < self.quiet_s() / 2).then_some(missed.levels)
    }

    fn quiet_s(&self) -> u64 {
        let quiet = self.interval.saturating_mul(MINUTE * QUIET_MINUTES);
        quiet.as_secs()
    }

    /// Says when a key begins to sign, if the chain is before its first level.
    fn waits(&self, key: &EnrolledKey, tally: Option<&Tally>) -> Option<String> {
        let (chain, head) = (tally?.chain, tally?.head?);
        let first = key.policy.chains.first_level(chain)?;
        let reached = key.highest(chain).map_or(Level::ZERO, |at| at.level);
        if head >= first || reached >= first {
            return None;
        }
        let levels = first.get().saturating_sub(head.get());
        let left_s =
            u64::from(levels).saturating_mul(LEVEL_S).saturating_sub(self.now_s.saturating_sub(tally?.head_at_s));
        let when = match left_s.div_ceil(60) {
            0 | 1 => "a minute".to_owned(),
            minutes => format!("{minutes} minutes"),
        };
        let more = match levels {
            ..=WATCHED if self.is_watched && key.policy.kinds.contains(&Kind::Preattestation) => {
                "; no other signer seen so far"
            }
            FAR.. => "; if that level is wrong, lower it with `quorate key edit`",
            _ => "",
        };
        Some(format!("signs from level {first}, in about {when}{more}"))
    }

    /// Returns when a key last signed.
    fn signed_at_s(&self, hash: PublicKeyHash, key: &EnrolledKey) -> Option<u64> {
        let watermarks = key.watermarks.iter();
        let granted = watermarks.filter(|(_, watermark)| watermark.granted().0.is_some());
        let times = granted.map(|((chain, kind), watermark)| {
            // A snapshot has only the time for the limit of levels.
            let at_s = self.state.granted_at_s(hash, *chain, *kind);
            at_s.unwrap_or(watermark.raised_at_s)
        });
        times.max()
    }

    /// Says that a key has signed nothing for minutes, unless the chain shows that it had no turn. A companion
    /// key signs only sometimes.
    fn quiet(&self, hash: PublicKeyHash, key: &EnrolledKey) -> Option<String> {
        let bakes = |key: &EnrolledKey| key.enabled && key.policy.role != KeyRole::Companion;
        if !bakes(key) {
            let is_alone = key.enabled && !self.state.keys.values().any(bakes);
            return is_alone.then(|| "its consensus key is not enabled; see `quorate key list`".to_owned());
        }
        let tally = self.records.tallies.get(&hash);
        let delegate = tally.and_then(|tally| tally.delegate);
        // Another key of the same baker may have taken over.
        let keys = self.state.keys.iter().filter(|(other, _)| {
            let tally = self.records.tallies.get(other);
            **other == hash || delegate.is_some() && tally.and_then(|it| it.delegate) == delegate
        });
        let signed_at_s = keys.filter_map(|(hash, key)| self.signed_at_s(*hash, key)).max();
        let since_s = signed_at_s.unwrap_or(key.chains_at_s);
        let quiet_s = self.now_s.saturating_sub(since_s);
        // The chain needs that long to count the last attestation as missed.
        let counted_s = self.interval.saturating_mul(3).as_secs();
        let what = match tally.filter(|tally| self.missed(tally).is_some()) {
            _ if quiet_s < self.quiet_s() => return None,
            Some(tally) if tally.missed_after_s > since_s.saturating_add(counted_s) => {
                "attestations are missed, and there is no signature"
            }
            None if signed_at_s.is_some() => "no signature",
            Some(_) | None => return None,
        };
        let advice = match self.waits(key, tally) {
            Some(waits) => format!("it {waits}"),
            None => {
                "check that your baker runs and uses this cluster, or disable a key that it no longer needs".to_owned()
            }
        };
        Some(format!("{what} for {}; {advice}", duration(quiet_s)))
    }
}

impl KeyToday {
    fn counts(&self, key: &EnrolledKey, is_partial: bool) -> String {
        let plural = |count| if count == 1 { "" } else { "s" };
        let (count, made) = (self.attestations, self.blocks);
        let at_least = if is_partial { "at least " } else { "" };
        let missed = self.missed.map(|missed| format!(", {missed} missed"));
        let blocks = match self.blocks_due {
            _ if !key.policy.kinds.contains(&Kind::Block) => String::new(),
            Some(due) => format!("; {made} of {due} block{}", plural(due)),
            None => format!("; {made} block{}", plural(made)),
        };
        let (s, missed) = (plural(count), missed.unwrap_or_default());
        format!("today {at_least}{count} attestation{s}{missed}{blocks}")
    }
}
