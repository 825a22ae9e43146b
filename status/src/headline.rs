//! Answers the operator's first question: is my baker getting its signatures?
//!
//! An urgent problem (`stops_baking`) decides the headline. Otherwise, it follows each key's
//! `Activity`. A key is `Stopped` if rights have passed since its last attestation, `Degraded` if
//! recent attestations weren't signed or included, `Observing` until the chain reaches the first
//! level that it can sign, and `Unconfirmed` if it is quiet and we can't tell whether it had
//! rights.
//!
//! **Invariant:** the headline says that Quorate is signing only if a key has signed recently or
//! has had no rights since its last signature, and no key is known to be missing attestations.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::diagnose::activation_notice;
use crate::diagnose::attestations::{
    Activity, THREE_LEVELS_S, attestation_gap_s, describe_attestation_gap, has_recent_miss_check,
    has_resumed, is_overdue,
};
use crate::diagnose::registration::is_unregistered;
use crate::indexed_facts::IndexedFacts;
use crate::phrasing::{capitalize, duration};
use crate::{Code, KeyView, Problem, Severity};

const SIGNING: &str = "Quorate is signing";
const NOT_YET: &str = "Quorate is not signing yet";
const AT_RISK: &str = "your stake is at risk";
const MISSING: &str = "your baker is missing attestations";
const LOSING: &str = "your baker is losing rewards";
const RESUMED: &str = "your baker is attesting again";

/// The first line of every status screen.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Headline {
    pub outlook: Outlook,
    pub title: String,
    /// The evidence for the title.
    pub reason: String,
    /// The age of the last signature, if there was one in the last few minutes.
    pub last_signature_s: Option<u64>,
}

/// Ordered from best to worst.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outlook {
    /// The baker is getting its signatures, and nothing threatens that.
    Good,
    /// The state is transient or unknown, or could cost rewards later.
    #[default]
    Warning,
    /// The baker is losing rewards, or risks being slashed.
    Bad,
}

impl Outlook {
    pub const fn symbol(self) -> &'static str {
        match self {
            Self::Good => "✓",
            Self::Warning => "!",
            Self::Bad => "✕",
        }
    }
}

impl Headline {
    pub fn new(outlook: Outlook, title: &str, reason: &str) -> Self {
        Self {
            outlook,
            title: title.to_owned(),
            reason: reason.to_owned(),
            last_signature_s: None,
        }
    }

    /// Chooses the headline. `problems` must be sorted, most serious first.
    ///
    /// An urgent problem comes first, so that the headline explains the alert that is firing. A
    /// *stale* node, which has stopped applying entries, then declines to judge, because its
    /// outdated state would make every key look idle. Only after that does the keys' activity
    /// decide.
    pub(crate) fn diagnose(facts: &IndexedFacts<'_>, problems: &[Problem]) -> Self {
        let evidence = Evidence {
            facts,
            keys: facts
                .enabled_keys()
                .map(|key| (key, Activity::of(facts, key)))
                .collect(),
        };

        // The alert for a key's own missed attestations outlasts the outage that caused them.
        let lingers = |problem: &Problem| problem.code == Code::Missed && problem.aspect.is_none();
        let has_recovered = evidence.has_recovered()
            && problems
                .iter()
                .all(|problem| lingers(problem) || !problem.stops_baking());

        match problems.first() {
            Some(problem) if problem.stops_baking() && has_recovered => Self {
                last_signature_s: evidence.signature_within_minutes(1),
                ..warning(RESUMED, &problem.diagnosis)
            },
            Some(problem) if problem.stops_baking() => Self {
                last_signature_s: evidence.signature_within_minutes(1),
                ..evidence.urgent(problem)
            },
            first if facts.is_stale() => {
                let reason = first.map_or("check another node", |problem| &problem.diagnosis);
                warning(
                    "this node is behind, so it cannot tell whether the cluster is signing",
                    reason,
                )
            }
            Some(_) | None => Self {
                last_signature_s: evidence.signature_within_minutes(5),
                ..evidence.judge_activity(problems)
            },
        }
    }

    /// Accounts for a problem that the node didn't know about, such as one on the baker host.
    /// The outlook can only get worse.
    pub fn include(&mut self, problem: &Problem) {
        if self.reason == problem.diagnosis {
            return;
        }

        if problem.severity == Severity::Stake {
            *self = Self::new(Outlook::Bad, AT_RISK, &problem.diagnosis);
        } else if problem.stops_baking() && self.outlook != Outlook::Bad {
            *self = Self::new(
                Outlook::Bad,
                "an urgent problem needs your attention",
                &problem.diagnosis,
            );
        } else if problem.is_warning_or_worse() && self.outlook == Outlook::Good {
            self.outlook = Outlook::Warning;
            self.title = format!("{SIGNING}, but needs your attention");
        }
    }

    /// Returns the reason as a sentence, unless it would just repeat the first problem.
    pub fn explanation(&self, first_problem: Option<&Problem>) -> Option<String> {
        let reason = &self.reason;
        if reason.is_empty() || first_problem.is_some_and(|first| first.diagnosis == *reason) {
            return None;
        }

        // Keys are case sensitive.
        if reason.starts_with("tz") {
            return Some(format!("{reason}."));
        }
        Some(format!("{}.", capitalize(reason)))
    }
}

impl fmt::Display for Headline {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.title, self.reason)
    }
}

struct Evidence<'a> {
    facts: &'a IndexedFacts<'a>,
    /// The enabled keys.
    keys: Vec<(KeyView<'a>, Activity)>,
}

impl Evidence<'_> {
    /// Chooses the title for an urgent problem. The first arms cover problems that need their own
    /// title whether or not the cluster is signing. The rest describe the effect on the baker, and
    /// claim a complete outage only if no key is even partly working.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "most problems have the same effect"
    )]
    fn urgent(&self, problem: &Problem) -> Headline {
        let is_partly_working =
            self.working_key().is_some() || self.key_with(Activity::Degraded).is_some();
        let silence = self.silence_after_misses();
        let title = match problem.code {
            Code::NoCluster | Code::Starting => {
                return warning("this node is not signing yet", &problem.diagnosis);
            }
            Code::Stopping => return warning("this node is shutting down", &problem.diagnosis),
            Code::OtherSigner => "another signer is using your key",
            Code::Rival => "another cluster has your key",
            _ if problem.severity == Severity::Stake => AT_RISK,
            Code::Certificate | Code::Conflict => "your baker needs your attention",
            // The other nodes might have a quorum without this one.
            _ if !self.facts.has_leader() => "this node cannot sign",
            _ if self.key_with(Activity::Stopped).is_some() => MISSING,
            Code::Missed => silence.as_ref().map_or(LOSING, |silence| &silence.title),
            _ if is_partly_working => LOSING,
            _ => "Quorate is not signing",
        };
        Headline::new(Outlook::Bad, title, &problem.diagnosis)
    }

    /// Chooses the headline when no problem is urgent. The worst news takes precedence.
    fn judge_activity(&self, problems: &[Problem]) -> Headline {
        if let Some(key) = self.key_with(Activity::Stopped) {
            let reason = self.about(key, describe_attestation_gap(key));
            return Headline::new(Outlook::Bad, MISSING, &reason);
        }
        if let Some(headline) = self.silence_after_misses() {
            return headline;
        }
        if let Some(key) = self.key_with(Activity::Degraded) {
            if self.has_recovered() {
                let age = duration(attestation_gap_s(key));
                let reason = format!("it missed earlier levels, but last attested {age} ago");
                return warning(RESUMED, &self.about(key, reason));
            }

            let reason = format!(
                "at least one for {} was not signed or did not reach the chain",
                key.hash
            );
            return warning(
                "your baker has missed recent attestations",
                &self.about(key, reason),
            );
        }

        if let Some(key) = self.working_key() {
            return self.signing(key, problems.first());
        }
        if self.key_with(Activity::WithoutRights).is_some() {
            return warning(
                "your baker has no rights in this cycle",
                "Quorate is ready, but there is nothing to sign",
            );
        }
        match problems
            .iter()
            .find(|problem| problem.code == Code::Migrating)
        {
            Some(migration) => warning(NOT_YET, &migration.diagnosis),
            None => self.idle(),
        }
    }

    /// Returns whether every key with recent misses is attesting again, and no other has stopped.
    fn has_recovered(&self) -> bool {
        self.key_with(Activity::Stopped).is_none()
            && self.describe_lagging_key().is_none()
            && self.key_with(Activity::Degraded).is_some()
            && self.keys.iter().all(|(key, activity)| {
                *activity != Activity::Degraded || has_resumed(self.facts, *key)
            })
    }

    /// Reports that signing has stopped altogether, which matters more than earlier misses.
    fn silence_after_misses(&self) -> Option<Headline> {
        self.key_with(Activity::Degraded)
            .filter(|key| is_overdue(*key) && self.key_with(Activity::Signing).is_none())
            .and_then(silence)
    }

    fn signing(&self, key: KeyView<'_>, first_problem: Option<&Problem>) -> Headline {
        let age = duration(key.last_signature_age_s().unwrap_or_default());
        let mut reason = format!("the last signature was {age} ago");
        if self.key_with(Activity::Signing).is_none() {
            reason.push_str(", and your baker has had no attestation rights since");
        }

        let signing_but =
            |caveat, reason: &str| warning(&format!("{SIGNING}, but {caveat}"), reason);
        if self.facts.has_lost_fault_tolerance() && !self.facts.settling {
            return signing_but("has no fault tolerance", &reason);
        }
        if first_problem.is_some_and(Problem::is_warning_or_worse) {
            return signing_but("needs your attention", &reason);
        }
        if let Some(reason) = self.describe_lagging_key() {
            return signing_but("not with every key", &reason);
        }

        if self
            .keys
            .iter()
            .filter(|(key, _)| key.is_expected_to_bake() && !is_unregistered(self.facts, *key))
            .any(|(key, _)| key.misses().count.is_none())
        {
            reason.push_str(" (missed attestations cannot be checked on the chain)");
        }
        Headline::new(Outlook::Good, SIGNING, &reason)
    }

    /// Describes a key that probably has rights but isn't signing. Pending keys have none.
    fn describe_lagging_key(&self) -> Option<String> {
        if let Some(key) = self.key_with(Activity::Observing) {
            return self.describe_wait(key);
        }

        let &(key, _) = self.keys.iter().find(|(key, activity)| {
            *activity == Activity::Unconfirmed && key.attests_most_levels()
        })?;
        Some(format!(
            "{} last attested {} ago",
            key.hash,
            duration(attestation_gap_s(key))
        ))
    }

    /// Explains why nothing is being signed although no key is known to be missing attestations. A
    /// key that has gone quiet could be an outage, so it outranks one that is waiting to start.
    fn idle(&self) -> Headline {
        let unconfirmed = self.key_with(Activity::Unconfirmed);
        if let Some(headline) = unconfirmed.and_then(silence) {
            return headline;
        }

        if let Some(reason) = self
            .keys
            .iter()
            .find_map(|(key, _)| self.describe_wait(*key))
        {
            return warning(NOT_YET, &reason);
        }
        if unconfirmed.is_none() {
            return warning(
                "ready to sign, but not baking",
                "no enabled key is an active consensus key",
            );
        }
        warning(
            "ready to sign, and waiting for your baker",
            "nothing has been signed yet",
        )
    }

    fn describe_wait(&self, key: KeyView<'_>) -> Option<String> {
        let notice = activation_notice(self.facts, key)?;
        Some(format!("{} {notice}", key.hash))
    }

    fn about(&self, key: KeyView<'_>, reason: String) -> String {
        self.facts.name_baker(reason, key.baker_address())
    }

    fn working_key(&self) -> Option<KeyView<'_>> {
        self.key_with(Activity::Signing)
            .or_else(|| self.key_with(Activity::BetweenRights))
    }

    /// Returns the most recently used key with this activity.
    fn key_with(&self, wanted: Activity) -> Option<KeyView<'_>> {
        self.keys
            .iter()
            .filter(|(_, activity)| *activity == wanted)
            .map(|(key, _)| *key)
            .min_by_key(|key| key.last_signature_age_s().unwrap_or(u64::MAX))
    }

    /// Returns the age in seconds of the newest signature, if it's that recent and there is a
    /// leader.
    fn signature_within_minutes(&self, minutes: u64) -> Option<u64> {
        // Tests shorten minutes, but a signature always counts as recent for a real one.
        let limit_s = self.facts.minutes_to_seconds(minutes).max(60);
        self.facts
            .enabled_keys()
            .filter_map(|key| key.last_signature_age_s())
            .min()
            .filter(|age_s| self.facts.has_leader() && *age_s < limit_s)
    }
}

/// Says how long a key has been quiet, unless it has never signed.
fn silence(key: KeyView<'_>) -> Option<Headline> {
    let age_s = key.last_signature_age_s()?;
    let reason = if !has_recent_miss_check(key) {
        "Quorate has no current data from the chain, so your baker may be missing \
         attestations"
    } else if key.attests_most_levels() {
        "your baker normally attests most levels, so the baker or its octez-node may \
         have stalled"
    } else {
        "nothing has been missed since Quorate began monitoring this key"
    };

    // The key might still be signing other kinds of messages, or on another chain.
    let title = if age_s < THREE_LEVELS_S {
        format!("no attestation for {}", duration(attestation_gap_s(key)))
    } else {
        format!("no signature for {}", duration(age_s))
    };
    Some(warning(&title, reason))
}

fn warning(title: &str, reason: &str) -> Headline {
    Headline::new(Outlook::Warning, title, reason)
}
