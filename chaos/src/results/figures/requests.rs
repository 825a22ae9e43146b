//! Pairs the requests in a history with their responses, and counts the outcomes.

use std::collections::{BTreeMap, BTreeSet};

use checker::history::{Event, Line};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Outcome {
    Signed,
    Refused,
    Failed,
}

impl Outcome {
    pub(super) const fn of(status: u16, signature: Option<&String>) -> Self {
        match (status, signature) {
            (200, Some(_)) => Self::Signed,
            (400..=499, _) => Self::Refused,
            _ => Self::Failed,
        }
    }
}

#[derive(Debug)]
struct Request<'a> {
    /// The baker, key and bytes, which a request has in common with its retries.
    message: (u64, &'a str, &'a str),
    outcome: Outcome,
}

/// All requests of a history, by number.
#[derive(Debug)]
pub(super) struct Requests<'a>(BTreeMap<u64, Request<'a>>);

impl<'a> Requests<'a> {
    pub(super) fn of(lines: &'a [Line]) -> Self {
        let mut requests = BTreeMap::new();
        for line in lines {
            if let Event::Asked {
                request,
                client,
                key,
                bytes,
                ..
            } = &line.event
            {
                let asked = Request {
                    message: (*client, key.as_str(), bytes.as_str()),
                    // A request that never gets a response counts as failed.
                    outcome: Outcome::Failed,
                };
                requests.insert(*request, asked);
            } else if let Event::Answered {
                request,
                status,
                signature,
                ..
            } = &line.event
                && let Some(asked) = requests.get_mut(request)
            {
                asked.outcome = Outcome::of(*status, signature.as_ref());
            }
        }
        Self(requests)
    }

    pub(super) fn sent(&self) -> u64 {
        count(self.0.len())
    }

    pub(super) fn signed(&self) -> u64 {
        self.with(Outcome::Signed)
    }

    pub(super) fn refused(&self) -> u64 {
        self.with(Outcome::Refused)
    }

    pub(super) fn failed(&self) -> u64 {
        self.with(Outcome::Failed)
    }

    fn with(&self, outcome: Outcome) -> u64 {
        let requests = self.0.values();
        count(requests.filter(|asked| asked.outcome == outcome).count())
    }

    /// Returns how many messages were neither signed nor refused.
    pub(super) fn lost(&self) -> u64 {
        let asked: BTreeSet<_> = self.0.values().map(|request| request.message).collect();
        let decided: BTreeSet<_> = self
            .0
            .values()
            .filter(|request| request.outcome != Outcome::Failed)
            .map(|request| request.message)
            .collect();
        count(asked.difference(&decided).count())
    }
}

fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}
