//! Says whether the baker gets signatures, and if not, why.
//!
//! Every node knows from the replicated state when each key signed. But only the node that was asked, and
//! the leader, know of a refused request.

use std::fmt;

use raft_store::state_machine::StateRef;
use rules::state::{Chains, EnrolledKey, WatermarkState};
use serde::{Deserialize, Serialize};
use tezos::{ChainId, Level, PublicKeyHash};

use super::advice::duration;
use super::types::Status;
use crate::metrics::{Recent, Unsigned};

/// A key that signed so recently works, even if one request was refused since.
const WORKS_S: u64 = 60;
/// An active baker needs a signature more often than this.
const QUIET_S: u64 = 300;
/// A key that was disabled so soon after its last signature may be missed.
const MISSED_S: u64 = 3600;
/// A baker that got more signatures than this in an hour needs one at least every few minutes.
const BUSY: u32 = 30;
/// The time between two levels on Mainnet.
pub const LEVEL_S: u64 = 6;

/// Whether the baker gets signatures: the first line of the status.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Signing {
    /// How good that is.
    pub outlook: Outlook,
    /// The answer in a few words.
    pub title: String,
    /// Why, and what to do.
    pub reason: String,
    /// The time since the last signature, in seconds, if the baker gets signatures.
    pub last_signature_s: Option<u64>,
}

/// How good a state is.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outlook {
    /// There is nothing to do.
    Good,
    /// It may pass, it is not known yet, or the next failure is one too many.
    #[default]
    Warning,
    /// The baker loses rewards.
    Bad,
}

/// What one key does. If no key signs, the last variant in this order matters most.
#[derive(Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Activity {
    /// It is disabled.
    Disabled,
    /// Nobody has asked for a signature yet.
    Unused,
    /// It signed before this node started.
    Unknown,
    /// It is disabled, although it signed a short time ago.
    Missed,
    /// There was no request since its last signature. Holds the seconds since then.
    Quiet(u64),
    /// It waits for its first level. Holds that level, and the estimated minutes until then.
    Waits(Level, Option<u64>),
    /// The last request was refused, for this reason.
    Refused(String),
    /// It signs. Holds the seconds since its last signature.
    Signs(u64),
}

/// What this node knows of signatures and requests.
pub(super) struct Evidence<'a> {
    state: &'a StateRef<'a>,
    recent: &'a Recent,
    /// The high watermarks that were granted.
    grants: Vec<Grant>,
    /// The time of the leader's clock, in seconds since 1970.
    now_s: u64,
    /// How long this node has been running.
    uptime_s: u64,
}

/// A high watermark that was granted.
struct Grant {
    key: PublicKeyHash,
    chain: ChainId,
    level: Level,
    /// How many seconds ago, if that is known.
    age_s: Option<u64>,
}

impl Signing {
    pub(super) fn new(outlook: Outlook, title: &str, reason: impl Into<String>) -> Self {
        Self { outlook, title: title.to_owned(), reason: reason.into(), last_signature_s: None }
    }
}

impl fmt::Display for Signing {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.title, self.reason)
    }
}

impl<'a> Evidence<'a> {
    pub(super) fn new(state: &'a StateRef<'a>, recent: &'a Recent, now_s: u64, uptime_s: u64) -> Self {
        let keys = state.keys.iter();
        let watermarks = keys.flat_map(|(hash, key)| {
            let watermarks = key.watermarks.iter();
            watermarks.map(move |(place, watermark)| (*hash, *place, watermark))
        });
        let granted = watermarks.filter(|(.., watermark)| watermark.state != WatermarkState::Closed);
        let grants = granted.map(|(key, (chain, kind), watermark)| {
            // A snapshot has only the time for the limit of levels. It is right for a key that
            // signs often.
            let raised = Some(watermark.raised_at_s).filter(|at_s| now_s.saturating_sub(*at_s) < QUIET_S);
            let at_s = state.granted_at_s(key, chain, kind).or(raised);
            Grant { key, chain, level: watermark.level_round.level, age_s: at_s.map(|at_s| now_s.saturating_sub(at_s)) }
        });
        Self { grants: grants.collect(), state, recent, now_s, uptime_s }
    }

    /// Says whether the keys sign, in a cluster that can sign.
    pub(super) fn signing(&self, status: &Status) -> Signing {
        let keys = self.state.keys.iter();
        let keys: Vec<_> = keys.map(|(hash, key)| (*hash, self.activity(*hash, key))).collect();
        let newest = keys.iter().filter_map(|(_, activity)| {
            let Activity::Signs(age_s) = activity else {
                return None;
            };
            Some(*age_s)
        });
        let Some(age_s) = newest.min() else {
            let matters = keys.iter().max_by_key(|(_, activity)| activity);
            return match matters {
                Some((key, activity)) => self.describe(*key, activity, status),
                None => Signing::new(
                    Outlook::Warning,
                    "your baker gets no signatures yet",
                    "no key is enrolled; run `quorate key enroll`, or `quorate cluster recover` for the keys of a lost cluster",
                ),
            };
        };
        let missed = keys
            .iter()
            .find(|(_, activity)| matches!(activity, Activity::Waits(..) | Activity::Refused(_) | Activity::Missed));
        let voters = status.nodes.iter().filter(|node| node.votes).count();
        let last = format!("the last one {} ago", duration(age_s));
        let warning = |title, reason| Signing::new(Outlook::Warning, title, reason);
        let signing = match missed {
            Some((key, activity)) => warning(
                "your baker gets signatures, but not with every key",
                self.describe(*key, activity, status).reason,
            ),
            None if status.may_fail == Some(0) && voters > 1 => {
                let title = "your baker gets signatures, but no other node may fail";
                warning(title, last)
            }
            None => Signing::new(Outlook::Good, "your baker gets signatures", last),
        };
        Signing { last_signature_s: Some(age_s), ..signing }
    }

    fn activity(&self, hash: PublicKeyHash, key: &EnrolledKey) -> Activity {
        let grants = self.grants.iter().filter(|grant| grant.key == hash);
        let ages = grants.clone().filter_map(|grant| grant.age_s);
        let age_s = ages.min();
        if !key.enabled {
            return match age_s.is_some_and(|age_s| age_s < MISSED_S) {
                true => Activity::Missed,
                false => Activity::Disabled,
            };
        }
        if let Some(age_s) = age_s.filter(|age_s| *age_s < WORKS_S) {
            return Activity::Signs(age_s);
        }
        if let Some(refused) = self.refused(hash, age_s.unwrap_or(QUIET_S).min(QUIET_S)) {
            let first = refused.consensus.and_then(|(chain, ..)| Some((chain, key.policy.chains.first_level(chain)?)));
            return match first.filter(|_| refused.reason == "below_first_level") {
                Some((chain, level)) => Activity::Waits(level, self.minutes_until(chain, level)),
                None => Activity::Refused(refused.text.clone()),
            };
        }
        match age_s {
            Some(age_s) if age_s < QUIET_S => Activity::Signs(age_s),
            Some(age_s) => Activity::Quiet(age_s),
            None if grants.count() == 0 => self.unused(key),
            None if self.uptime_s < QUIET_S => Activity::Unknown,
            None => Activity::Quiet(self.uptime_s),
        }
    }

    /// Returns the last consensus message that got no signature in the last seconds.
    fn refused(&self, key: PublicKeyHash, within_s: u64) -> Option<&Unsigned> {
        let unsigned = self.recent.unsigned.values();
        let refused = unsigned.filter(|unsigned| {
            let is_consensus = !matches!(unsigned.kind, "operation" | "possession" | "stop_order");
            // The key was enabled since.
            let is_current = unsigned.reason != "disabled" && unsigned.age_s() < within_s;
            unsigned.key == Some(key) && is_consensus && is_current
        });
        refused.max_by_key(|unsigned| unsigned.at)
    }

    /// Returns the activity of a key that has signed nothing yet.
    fn unused(&self, key: &EnrolledKey) -> Activity {
        let Chains::Listed(chains) = &key.policy.chains else {
            return Activity::Unused;
        };
        let Some((chain, first)) = chains.iter().next() else {
            return Activity::Unused;
        };
        let minutes = self.minutes_until(*chain, *first);
        let is_new = self.now_s.saturating_sub(key.chains_at_s) < QUIET_S;
        match minutes {
            Some(0) => Activity::Unused,
            None if !is_new => Activity::Unused,
            Some(_) | None => Activity::Waits(*first, minutes),
        }
    }

    /// Estimates when a chain reaches a level, from the levels that were requested or signed.
    fn minutes_until(&self, chain: ChainId, level: Level) -> Option<u64> {
        let signed = self
            .grants
            .iter()
            .filter(|grant| grant.chain == chain)
            .filter_map(|grant| Some((grant.level, grant.age_s?)));
        let refused = self.recent.unsigned.values().filter_map(|unsigned| {
            let (requested, _, at) = unsigned.consensus?;
            let counts = unsigned.reason == "below_first_level" && requested == chain;
            counts.then(|| (at.level, unsigned.age_s()))
        });
        let left_s = signed.chain(refused).map(|(seen, age_s)| {
            let levels = level.get().saturating_sub(seen.get());
            u64::from(levels).saturating_mul(LEVEL_S).saturating_sub(age_s)
        });
        left_s.min().map(|left_s| left_s.div_ceil(60))
    }

    /// Returns whether the baker needs signatures so often that a pause of some minutes is a fault.
    fn is_busy(&self) -> bool {
        let minutes = self.recent.minutes.iter();
        let signed = minutes.fold(0_u32, |sum, minute| sum.saturating_add(minute.signed));
        signed > BUSY
    }

    /// Says what it means if no key does more than this.
    fn describe(&self, key: PublicKeyHash, activity: &Activity, status: &Status) -> Signing {
        let check = "check that your baker runs and uses the address of this cluster";
        let baker = match status.leader {
            Some(leader) if status.me != status.leader => {
                format!("{check}. If it does, `quorate cluster status` on node {leader} says more")
            }
            _ => check.to_owned(),
        };
        let none = "your baker gets no signatures";
        let (outlook, title, reason) = match activity {
            Activity::Signs(age_s) => {
                let last = format!("the last one {} ago", duration(*age_s));
                (Outlook::Good, "your baker gets signatures".to_owned(), last)
            }
            Activity::Refused(text) => (Outlook::Bad, none.to_owned(), text.clone()),
            Activity::Waits(level, minutes) => {
                let when = match minutes {
                    Some(0 | 1) => ", in about a minute".to_owned(),
                    Some(minutes) => format!(", in about {minutes} minutes"),
                    None => String::new(),
                };
                let reason = format!("{key} signs from level {level} on{when}");
                (Outlook::Warning, format!("{none} yet"), reason)
            }
            Activity::Quiet(age_s) => {
                let outlook = match self.is_busy() {
                    true => Outlook::Bad,
                    false => Outlook::Warning,
                };
                let title = format!("no signature for {}", duration(*age_s));
                (outlook, title, baker)
            }
            Activity::Unknown => {
                let reason = "no signature since this node started".to_owned();
                (Outlook::Warning, "ready to sign".to_owned(), reason)
            }
            Activity::Unused => {
                let title = "ready to sign, but your baker has not asked yet";
                (Outlook::Warning, title.to_owned(), baker)
            }
            Activity::Disabled | Activity::Missed => {
                let reason = format!("{key} is disabled; if no other signer has it, run `quorate key enable {key}`");
                (Outlook::Bad, none.to_owned(), reason)
            }
        };
        Signing::new(outlook, &title, reason)
    }
}
