//! Decides whether a drill has passed, from the replies that the other nodes sent to the baker.
//!
//! An error reply fails the drill at once. A request that never reaches a node is harder to notice,
//! because the baker may simply have had no rights. We therefore treat a missing attestation as a
//! failure only for keys that were attesting at every level.
//!
//! All times are measured from the moment that the node was paused.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use node::facts::{Roster, RosterKey};
use node::metrics::RequestOutcome;
use status::BLOCK_TIME_S;
use status::phrasing::join_with_and;
use tezos::{Kind, PublicKeyHash};

use crate::ui::prompt::singular_or_plural;

/// The number of attested levels after which a drill can end early.
const TARGET_LEVELS: usize = 3;

/// Long enough for a load balancer to notice the failure, even on a chain with short levels.
const DURATION_MIN: Duration = Duration::from_secs(5);

/// Stays below the 22 seconds after which systemd restarts an unresponsive node.
pub(super) const DURATION_MAX: Duration = Duration::from_secs(20);

/// One level, plus the time that a load balancer takes to fail over.
const ATTESTATION_GAP_MAX: Duration = Duration::from_secs(BLOCK_TIME_S + 4);

pub(super) struct Tally {
    enabled_keys: BTreeSet<PublicKeyHash>,
    /// The keys that attest at every level.
    regular_keys: BTreeMap<PublicKeyHash, LastAttestation>,
    /// Levels at the start of the drill that no other node replied to. This node may have served
    /// them just before it was paused.
    unobserved: Vec<(PublicKeyHash, u32)>,
    attested_levels: BTreeSet<u32>,
    signatures: usize,
    slowest_request: Duration,
    /// The time between the last attestation and the start of the drill.
    gap_before_pause: Duration,
    /// The longest time between attestations of consecutive levels. Unlike `slowest_request`, this
    /// includes any time that a request spent at the paused node before it was retried.
    longest_gap: Option<Duration>,
}

struct LastAttestation {
    level: u32,
    /// Zero for an attestation from before the drill.
    at: Duration,
}

impl Tally {
    pub(super) fn new(roster: &Roster, gap_before_pause: Duration) -> Self {
        let mut regular_keys = BTreeMap::new();
        for key in &roster.keys {
            if attests_every_level(key)
                && let Some(level) = key.attested.first()
            {
                let last = LastAttestation {
                    level: level.get(),
                    at: Duration::ZERO,
                };
                regular_keys.insert(key.key, last);
            }
        }

        Self {
            enabled_keys: roster.keys.iter().map(|key| key.key).collect(),
            regular_keys,
            unobserved: Vec::new(),
            attested_levels: BTreeSet::new(),
            signatures: 0,
            slowest_request: Duration::ZERO,
            gap_before_pause,
            longest_gap: None,
        }
    }

    /// Records a reply, or just the passing of time. Returns the verdict as soon as it is known.
    pub(super) fn update(
        &mut self,
        reply: Option<RequestOutcome>,
        now: Duration,
    ) -> Option<Result<(), String>> {
        let recorded = match reply {
            Some(reply) => self.record_reply(reply, now),
            None => Ok(()),
        };
        match recorded {
            Ok(()) => self.verdict(now),
            Err(reason) => Some(Err(reason)),
        }
    }

    fn record_reply(&mut self, reply: RequestOutcome, now: Duration) -> Result<(), String> {
        // Only consensus messages have a kind and a level.
        let Some((kind, level)) = reply.place else {
            return Ok(());
        };
        if !self.enabled_keys.contains(&reply.key) {
            return Ok(());
        }
        if let Some(error) = reply.error {
            return Err(format!(
                "the {} at level {level} was not signed: {error}",
                kind.name()
            ));
        }

        self.signatures = self.signatures.saturating_add(1);
        self.slowest_request = self.slowest_request.max(reply.took);
        if kind == Kind::Attestation {
            self.record_attestation(reply.key, level.get(), now)?;
        }
        Ok(())
    }

    fn record_attestation(
        &mut self,
        key: PublicKeyHash,
        level: u32,
        now: Duration,
    ) -> Result<(), String> {
        self.attested_levels.insert(level);
        let Some(last) = self.regular_keys.get_mut(&key) else {
            return Ok(());
        };

        let is_first = last.at.is_zero();
        let expected_level = last.level.saturating_add(1);
        match level.saturating_sub(last.level) {
            // A retry, or the same request from a second baker.
            0 => return Ok(()),
            1 => {
                let gap = if is_first {
                    now.saturating_add(self.gap_before_pause)
                } else {
                    now.saturating_sub(last.at)
                };
                self.longest_gap = self.longest_gap.max(Some(gap));
            }
            // This node may have served the skipped level just before the pause. The caller settles
            // that with `check_unobserved_levels` once the node has resumed.
            2 if is_first => self.unobserved.push((key, expected_level)),
            _ => return Err(missed(expected_level)),
        }

        *last = LastAttestation { level, at: now };
        Ok(())
    }

    /// Returns `None` while the drill should continue. An overdue key is checked first, so that the
    /// other keys' attestations can't hide it. For the same reason, passing early requires every
    /// regular key to have reached the newest level. At the time limit, one attestation is enough,
    /// because a small baker may have had no further rights.
    fn verdict(&self, now: Duration) -> Option<Result<(), String>> {
        for last in self.regular_keys.values() {
            if now.saturating_sub(last.at) > ATTESTATION_GAP_MAX {
                return Some(Err(missed(last.level.saturating_add(1))));
            }
        }

        let is_level_complete = self
            .regular_keys
            .values()
            .all(|last| self.attested_levels.last() == Some(&last.level));
        if self.attested_levels.len() >= TARGET_LEVELS && now >= DURATION_MIN && is_level_complete {
            return Some(Ok(()));
        }
        if now < DURATION_MAX {
            return None;
        }

        if self.attested_levels.is_empty() {
            let reason = "no other node received an attestation request. A small baker may have \
                          had no rights at these levels";
            return Some(Err(reason.to_owned()));
        }
        Some(Ok(()))
    }

    /// Checks that the cluster attested the unobserved levels, if the roster goes back that far.
    pub(super) fn check_unobserved_levels(&self, roster: &Roster) -> Result<(), String> {
        for &(hash, level) in &self.unobserved {
            // The roster lists the newest level first.
            let closest = roster
                .keys
                .iter()
                .filter(|key| key.key == hash)
                .flat_map(|key| &key.attested)
                .find(|attested| attested.get() <= level);
            if closest.is_some_and(|attested| attested.get() != level) {
                return Err(missed(level));
            }
        }
        Ok(())
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.attested_levels.is_empty() {
            return out.write_str("The other nodes signed no attestations.");
        }

        writeln!(
            out,
            "The other nodes returned {} {} and attested {} {}.",
            self.signatures,
            singular_or_plural(self.signatures, "signature", "signatures"),
            singular_or_plural(self.attested_levels.len(), "level", "levels"),
            join_with_and(&self.attested_levels)
        )?;
        if let Some(gap) = self.longest_gap {
            writeln!(
                out,
                "Attestations were at most {:.1} seconds apart.",
                gap.as_secs_f64()
            )?;
        }
        write!(
            out,
            "The slowest request took {} ms inside the cluster.",
            self.slowest_request.as_millis()
        )?;

        if self.regular_keys.is_empty() {
            out.write_str(
                "\nYour baker has not been attesting at every level, so the drill cannot detect \
                 requests that never reached a node.",
            )?;
        }
        Ok(())
    }
}

fn attests_every_level(key: &RosterKey) -> bool {
    let is_consecutive = key
        .attested
        .is_sorted_by(|newer, older| older.next() == Some(*newer));
    let is_recent = key.attested_s.is_some_and(|age_s| age_s <= BLOCK_TIME_S);
    key.attested.len() > 1 && is_consecutive && is_recent
}

fn missed(level: u32) -> String {
    format!("no other node received the attestation for level {level}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tezos::Level;

    use super::*;

    const KEY: &str = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";

    /// Returns a roster with one key that has attested these levels, newest first.
    fn roster(attested: &[u32]) -> Roster {
        let roster = json!({
            "nodes": [],
            "https": false,
            "deadline_ms": 2000,
            "log_format": 4,
            "active_log_format": 4,
            "keys": [{
                "key": KEY,
                "role": "baker",
                "authorized_keys": [],
                "bakers": {},
                "shared": false,
                "signs_text": true,
                "never_attests": false,
                "attested": attested,
                "attested_s": 0,
            }],
        });
        serde_json::from_value(roster).unwrap()
    }

    fn drill(attested: &[u32], replies: &[(u64, u32, Option<&str>)]) -> (u64, Result<(), String>) {
        play(&mut Tally::new(&roster(attested), Duration::ZERO), replies)
    }

    /// Plays replies of the form `(second, level, error)`. Returns the second at which the drill
    /// ends, and its verdict.
    fn play(tally: &mut Tally, replies: &[(u64, u32, Option<&str>)]) -> (u64, Result<(), String>) {
        for second in 0..=20 {
            let reply = replies
                .iter()
                .find(|(at, ..)| *at == second)
                .map(|&(_, level, error)| RequestOutcome {
                    key: KEY.parse().unwrap(),
                    place: Some((Kind::Attestation, Level::new(level).unwrap())),
                    took: Duration::ZERO,
                    error: error.map(str::to_owned),
                });
            if let Some(verdict) = tally.update(reply, Duration::from_secs(second)) {
                return (second, verdict);
            }
        }
        panic!("no verdict after 20 seconds");
    }

    #[test]
    fn a_drill_ends_at_the_first_missed_attestation() {
        let missed = |level| {
            Err(format!(
                "no other node received the attestation for level {level}"
            ))
        };
        assert_eq!(
            drill(&[9, 8], &[(6, 10, None), (12, 11, None), (18, 12, None)]),
            (18, Ok(()))
        );
        assert_eq!(drill(&[9, 8], &[]), (11, missed(10)));
        assert_eq!(drill(&[9, 8], &[(6, 10, None)]), (17, missed(11)));
        assert_eq!(
            drill(&[9, 8], &[(1, 10, None), (2, 12, None)]),
            (2, missed(11))
        );

        let failure = "the attestation at level 10 was not signed: no leader".to_owned();
        assert_eq!(
            drill(&[9, 8], &[(6, 10, Some("no leader"))]),
            (6, Err(failure))
        );
    }

    #[test]
    fn a_level_signed_just_before_the_pause_is_not_a_miss() {
        let mut tally = Tally::new(&roster(&[9, 8]), Duration::ZERO);
        assert_eq!(
            play(&mut tally, &[(1, 11, None), (2, 12, None), (3, 13, None)]),
            (5, Ok(()))
        );

        assert_eq!(
            tally.check_unobserved_levels(&roster(&[13, 12, 11, 10, 9])),
            Ok(())
        );
        assert_eq!(
            tally.check_unobserved_levels(&roster(&[13, 12, 11, 9])),
            Err(missed(10))
        );
    }

    #[test]
    fn the_report_includes_delays_outside_the_nodes() {
        let mut tally = Tally::new(&roster(&[9, 8]), Duration::from_millis(500));
        assert_eq!(
            play(&mut tally, &[(8, 10, None), (12, 11, None), (18, 12, None)]),
            (18, Ok(()))
        );
        assert!(
            tally.to_string().contains("at most 8.5 seconds apart"),
            "{tally}"
        );
    }

    #[test]
    fn a_small_baker_passes_with_one_attestation() {
        assert_eq!(drill(&[9, 5], &[(12, 11, None)]), (20, Ok(())));
        assert!(drill(&[9, 5], &[]).1.is_err());
    }
}
