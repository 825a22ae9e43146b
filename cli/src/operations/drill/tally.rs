//! Judges a drill by what the other nodes have answered.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use node::facts::Roster;
use node::metrics::Answer;
use status::LEVEL_S;
use status::words::and;
use tezos::{Kind, PublicKeyHash};

/// How many levels must be signed.
const LEVELS: usize = 3;
/// A load balancer has noticed a failure after this time, also if the levels are short.
const SHORTEST: Duration = Duration::from_secs(5);
/// systemd restarts a node that is frozen for 22 seconds.
pub(super) const LONGEST: Duration = Duration::from_secs(20);
/// A level, and the time in which a load balancer gives up a node.
const SILENCE: Duration = Duration::from_secs(LEVEL_S + 4);

pub(super) struct Tally {
    keys: BTreeSet<PublicKeyHash>,
    /// The keys that attest each level, with their last level and its time. Only for these, silence shows a loss.
    regular: BTreeMap<PublicKeyHash, (u32, Duration)>,
    /// First levels that no other node got. This node may have signed them just before it was frozen.
    unseen: Vec<(PublicKeyHash, u32)>,
    levels: BTreeSet<u32>,
    signed: u32,
    slowest: Duration,
    /// The time between the last attestation and the start of the drill.
    head_start: Duration,
    /// The longest time between attestations of consecutive levels. Unlike `slowest`, this includes any time that a
    /// request spent waiting for the frozen node before the load balancer retried it.
    longest_gap: Option<Duration>,
}

impl Tally {
    pub(super) fn new(roster: &Roster, head_start: Duration) -> Self {
        let regular = roster.keys.iter().filter_map(|key| {
            let levels = Vec::from_iter(key.attested.iter().map(|level| level.get()));
            let is_row = levels.len() > 1
                && levels.is_sorted_by(|new, old| new.checked_sub(1) == Some(*old));
            let is_recent = key.attested_s.is_some_and(|age_s| age_s <= LEVEL_S);
            Some((key.key, (*levels.first()?, Duration::ZERO))).filter(|_| is_row && is_recent)
        });
        let keys = roster.keys.iter().map(|key| key.key).collect();
        Self {
            keys,
            regular: regular.collect(),
            unseen: Vec::new(),
            levels: BTreeSet::new(),
            signed: 0,
            slowest: Duration::ZERO,
            head_start,
            longest_gap: None,
        }
    }

    /// Notes an answer, or a moment without one. Returns the result as soon as it is known.
    pub(super) fn add(
        &mut self,
        answer: Option<Answer>,
        now: Duration,
    ) -> Option<Result<(), String>> {
        let lost = |last: u32| Some(Err(lost(last.saturating_add(1))));
        if let Some(Answer {
            key,
            place: Some((kind, level)),
            took,
            error,
        }) = answer.filter(|it| self.keys.contains(&it.key))
        {
            if let Some(error) = error {
                return Some(Err(format!(
                    "the {} of level {level} got no signature: {error}",
                    kind.name()
                )));
            }
            (self.signed, self.slowest) = (self.signed.saturating_add(1), self.slowest.max(took));
            if kind == Kind::Attestation {
                self.levels.insert(level.get());
                match self.regular.get_mut(&key) {
                    Some(last) if last.1.is_zero() && level.get().saturating_sub(last.0) == 2 => {
                        self.unseen.push((key, last.0.saturating_add(1)));
                        *last = (level.get(), now);
                    }
                    Some((last, _)) if level.get().saturating_sub(*last) > 1 => return lost(*last),
                    Some(last) if level.get() > last.0 => {
                        let gap = if last.1.is_zero() {
                            now.saturating_add(self.head_start)
                        } else {
                            now.saturating_sub(last.1)
                        };
                        self.longest_gap = self.longest_gap.max(Some(gap));
                        *last = (level.get(), now);
                    }
                    Some(_) | None => {}
                }
            }
        }
        if let Some((last, _)) = self
            .regular
            .values()
            .find(|(_, at)| now.saturating_sub(*at) > SILENCE)
        {
            return lost(*last);
        }
        let is_even = self
            .regular
            .values()
            .all(|(last, _)| self.levels.last() == Some(last));
        match self.levels.len() {
            LEVELS.. if now >= SHORTEST && is_even => Some(Ok(())),
            _ if now < LONGEST => None,
            0 => Some(Err(
                "no other node got an attestation. A small baker may have had no turn, so try again".to_owned()
            )),
            _ => Some(Ok(())),
        }
    }

    /// Checks that the cluster has attested the first levels that no other node got, if it still lists them.
    pub(super) fn check_start(&self, after: &Roster) -> Result<(), String> {
        let is_lost = |(key, level): &&(PublicKeyHash, u32)| {
            let listed = after
                .keys
                .iter()
                .filter(|it| it.key == *key)
                .flat_map(|it| &it.attested);
            listed
                .map(|it| it.get())
                .find(|it| it <= level)
                .is_some_and(|it| it != *level)
        };
        self.unseen
            .iter()
            .find(is_lost)
            .map_or(Ok(()), |(_, level)| Err(lost(*level)))
    }
}

fn lost(level: u32) -> String {
    format!("no other node got the attestation of level {level}")
}

impl fmt::Display for Tally {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.levels.is_empty() {
            return out.write_str("The others signed no attestation.");
        }
        let (signed, levels, ms) = (self.signed, and(&self.levels), self.slowest.as_millis());
        writeln!(
            out,
            "The others gave {signed} signatures, and attested level {levels}."
        )?;
        if let Some(gap) = self.longest_gap {
            writeln!(
                out,
                "Attestations were at most {:.1} seconds apart.",
                gap.as_secs_f64()
            )?;
        }
        write!(out, "The slowest took {ms} ms in the nodes.")?;
        match self.regular.is_empty() {
            true => out.write_str(
                " Your baker has not attested each level lately, so a request that reached\nno node is not seen.",
            ),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const KEY: &str = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";

    fn roster(attested: &[u32]) -> Roster {
        let key = json!({ "key": KEY, "role": "baker", "authorized_keys": [], "bakers": {}, "shared": false, "signs_text": true, "attested": attested, "attested_s": 0 });
        serde_json::from_value(
            json!({ "nodes": [], "https": false, "deadline_ms": 2000, "log_format": 3, "keys": [key] }),
        )
        .unwrap()
    }

    /// Returns the second at which a drill ends and its result. `before` are the last levels, the newest first.
    fn drill(before: &[u32], answers: &[(u64, u32, Option<&str>)]) -> (u64, Result<(), String>) {
        play(&mut Tally::new(&roster(before), Duration::ZERO), answers)
    }

    fn play(tally: &mut Tally, answers: &[(u64, u32, Option<&str>)]) -> (u64, Result<(), String>) {
        let at = |second| {
            let answer = answers.iter().find(|(at, ..)| *at == second).map(|(_, level, error)| {
                let took = Duration::ZERO;
                json!({ "key": KEY, "place": ["attestation", level], "took": took, "error": error })
            });
            let answer = answer.map(|it| serde_json::from_value(it).unwrap());
            Some((second, tally.add(answer, Duration::from_secs(second))?))
        };
        (0..=20).find_map(at).unwrap()
    }

    #[test]
    fn a_drill_ends_at_the_first_loss() {
        let lost = |level| {
            Err(format!(
                "no other node got the attestation of level {level}"
            ))
        };
        assert_eq!(
            drill(&[9, 8], &[(6, 10, None), (12, 11, None), (18, 12, None)]),
            (18, Ok(()))
        );
        assert_eq!(drill(&[9, 8], &[]), (11, lost(10)));
        assert_eq!(drill(&[9, 8], &[(6, 10, None)]), (17, lost(11)));
        assert_eq!(
            drill(&[9, 8], &[(1, 10, None), (2, 12, None)]),
            (2, lost(11))
        );
        let refused = drill(&[9, 8], &[(6, 10, Some("no leader"))]);
        assert_eq!(
            refused,
            (
                6,
                Err("the attestation of level 10 got no signature: no leader".to_owned())
            )
        );
    }

    #[test]
    fn the_frozen_node_may_have_signed_the_first_level() {
        let mut tally = Tally::new(&roster(&[9, 8]), Duration::ZERO);
        assert_eq!(
            play(&mut tally, &[(1, 11, None), (2, 12, None), (3, 13, None)]),
            (5, Ok(()))
        );
        assert_eq!(tally.check_start(&roster(&[13, 12, 11, 10, 9])), Ok(()));
        assert_eq!(tally.check_start(&roster(&[13, 12, 11, 9])), Err(lost(10)));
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
    fn a_small_baker_needs_one_signature() {
        assert_eq!(drill(&[9, 5], &[(12, 11, None)]), (20, Ok(())));
        assert!(drill(&[9, 5], &[]).1.is_err());
    }
}
