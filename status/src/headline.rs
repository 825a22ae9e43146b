//! Says in a few words whether the baker gets signatures.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::diagnose::activation_notice;
use crate::words::duration;
use crate::{Code, Cost, Facts, KeyFacts, Problem};

/// The first line of the status.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Headline {
    /// How good the state is.
    pub outlook: Outlook,
    /// The answer in a few words.
    pub title: String,
    /// Why.
    pub reason: String,
    /// The time since the last signature, in seconds, if the baker gets signatures.
    pub last_signature_s: Option<u64>,
}

/// How good a state is.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outlook {
    /// The baker gets signatures, and nothing threatens that.
    Good,
    /// It may pass, it is not known yet, or it can cost rewards later.
    #[default]
    Warning,
    /// The baker loses rewards, or can lose stake.
    Bad,
}

const SIGNS: &str = "your baker gets signatures";
const SIGNS_NOT: &str = "your baker gets no signatures";

impl Headline {
    pub(crate) fn of(facts: &Facts, problems: &[Problem]) -> Self {
        let keys = || facts.enrolled.values().filter(|key| key.enabled);
        let age_s = keys().filter_map(KeyFacts::signed_s).min();
        let within = |minutes| {
            age_s.filter(|age_s| facts.has_leader() && *age_s < facts.minutes(minutes).max(60))
        };
        if let Some(first) = problems.first().filter(|first| first.stops_baking()) {
            let last_signature_s = within(1);
            let (outlook, title) = bad(facts, first, last_signature_s.is_some());
            return Self {
                outlook,
                title,
                reason: first.what.clone(),
                last_signature_s,
            };
        }
        let last_signature_s = within(5);
        let line = |outlook, title: &str, reason| Self {
            outlook,
            title: title.to_owned(),
            reason,
            last_signature_s,
        };
        if let Some(first) = problems
            .first()
            .filter(|_| facts.own().is_some_and(|own| own.facts.stuck.is_some()))
        {
            let title =
                "this node is behind, so only the others know whether your baker gets signatures"
                    .to_owned();
            return Self {
                outlook: Outlook::Warning,
                title,
                reason: first.what.clone(),
                last_signature_s: None,
            };
        }
        let waiting =
            keys().find_map(|key| Some(format!("{} {}", key.hash, activation_notice(facts, key)?)));
        let first = problems.first().filter(|first| first.cost <= Cost::Later);
        let Some(last) = last_signature_s.map(duration) else {
            return match (waiting, age_s) {
                (Some(waits), _) => line(Outlook::Warning, &format!("{SIGNS_NOT} yet"), waits),
                (None, Some(age_s)) => {
                    let title = format!("no signature for {}", duration(age_s));
                    line(
                        Outlook::Warning,
                        &title,
                        "your baker has not asked for one".to_owned(),
                    )
                }
                (None, None) => line(
                    Outlook::Warning,
                    "ready to sign, but your baker has not asked yet",
                    "it must use the address of this cluster".to_owned(),
                ),
            };
        };
        let (short, last) = (
            format!("the last one {last} ago"),
            format!("the last signature was {last} ago"),
        );
        let but = |what, reason| line(Outlook::Warning, &format!("{SIGNS}, but {what}"), reason);
        // A pending key has no rights yet, so it misses nothing.
        match (
            first,
            waiting.filter(|_| {
                keys().any(|key| key.pending().is_none() && activation_notice(facts, key).is_some())
            }),
        ) {
            _ if facts.has_no_spare() && !facts.settling => but("no other node may fail", last),
            (Some(_), _) => but("something needs your attention", last),
            (None, Some(waits)) => but("not with every key", waits),
            (None, None) => line(Outlook::Good, SIGNS, short),
        }
    }
}

/// Returns the title for a problem that stops the heartbeats.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "most problems have the same effect"
)]
fn bad(facts: &Facts, first: &Problem, signs: bool) -> (Outlook, String) {
    let title = match first.code {
        Code::NoCluster | Code::Starting => return (Outlook::Warning, format!("{SIGNS_NOT} yet")),
        Code::Stopping => return (Outlook::Warning, "this node is shutting down".to_owned()),
        Code::OtherSigner => "another signer uses your key",
        Code::Rival => "another cluster has your key",
        Code::Denounced | Code::OldNode => "your stake is at risk",
        Code::Certificate | Code::Conflict => "your baker needs your attention",
        _ if !facts.has_leader() => return (Outlook::Bad, format!("{SIGNS_NOT} from this node")),
        _ if signs => "your baker loses rewards",
        _ => SIGNS_NOT,
    };
    (Outlook::Bad, title.to_owned())
}

impl fmt::Display for Headline {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.title, self.reason)
    }
}
