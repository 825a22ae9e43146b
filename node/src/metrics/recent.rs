//! What the clients of this node got lately, for the status. The node that is asked remembers it, because only that
//! one knows the client, and what it has really received.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use status::{Reason, Speed, Unsigned};
use tezos::{Kind, Level, PublicKeyHash};
use tokio::time::Instant;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// How long a request without a signature is news. The page shows the levels of that time.
const RECENT_WINDOW: Duration = Duration::from_secs(600);
/// How many of them are listed while they are news, and afterwards. The list is in two hellos a second.
const REPORTED_MAX: usize = 10;
const REPORTED_MIN: usize = 2;
/// As many as the page shows.
const LEVELS_MAX: usize = 100;
/// How many pairs of a host and a key are remembered.
const DELIVERIES_MAX: usize = 4096;

/// What a client of this node has got for one request.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Answer {
    /// The key that it has asked for.
    pub key: PublicKeyHash,
    /// The kind and the level, if it is a consensus message.
    pub place: Option<(Kind, Level)>,
    /// How long it has waited in this node.
    pub took: Duration,
    /// The reply, if that is no signature.
    pub error: Option<String>,
}

/// The last hour of signatures, and the last request without one for each key, kind and reason. Clients can make up
/// keys, so those that are not enrolled count as one.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    minutes: VecDeque<(Instant, Speed)>,
    unsigned: BTreeMap<(Option<PublicKeyHash>, &'static str, Reason), (Instant, Unsigned)>,
    /// When each host last received a consensus signature from each key.
    deliveries: BTreeMap<(IpAddr, PublicKeyHash), Instant>,
}

impl Recent {
    pub(crate) fn signed(&mut self, key: PublicKeyHash, kind: &'static str, took: Duration) {
        if self
            .minutes
            .back()
            .is_none_or(|(since, _)| since.elapsed() >= MINUTE)
        {
            self.minutes.retain(|(since, _)| since.elapsed() < HOUR);
            self.minutes.push_back((Instant::now(), Speed::default()));
        }
        if let Some((_, minute)) = self.minutes.back_mut() {
            let latency_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
            *minute = minute.and(Speed {
                signed: 1,
                total_us: latency_us,
                slowest_us: latency_us,
            });
        }
        for (_, (_, before)) in self
            .unsigned
            .range_mut((Some(key), kind, Reason::AboveHead)..=(Some(key), kind, Reason::Other))
        {
            before.in_a_row = 0;
        }
    }

    pub(crate) fn delivered(&mut self, host: IpAddr, key: PublicKeyHash) {
        // Active bakers reappear with their next request.
        if self.deliveries.len() >= DELIVERIES_MAX {
            self.deliveries.clear();
        }
        self.deliveries.insert((host, key), Instant::now());
    }

    /// Returns the age in seconds of each key's last consensus signature for a host.
    pub(crate) fn deliveries_to(&self, host: IpAddr) -> BTreeMap<PublicKeyHash, u64> {
        let deliveries = self
            .deliveries
            .iter()
            .filter(|((recipient, _), _)| *recipient == host);
        deliveries
            .map(|((_, key), at)| (*key, at.elapsed().as_secs()))
            .collect()
    }

    pub(crate) fn not_signed(&mut self, kind: &'static str, mut new: Unsigned) {
        let place = (new.last.key, kind, new.last.reason);
        if let Some((at, before)) = self.unsigned.remove(&place) {
            new.last.count = before.last.count.saturating_add(1);
            // No signature ends a row of unknown keys or kinds, and one of another node ends no row of failures.
            if at.elapsed() < RECENT_WINDOW
                || new.last.key.is_some() && new.kind.is_some() && !new.last.reason.is_failure()
            {
                new.in_a_row = before.in_a_row.saturating_add(1);
            }
            new.levels.extend(
                before
                    .levels
                    .into_iter()
                    .rev()
                    .take(LEVELS_MAX)
                    .filter(|_| at.elapsed() < RECENT_WINDOW),
            );
        }
        self.unsigned.insert(place, (Instant::now(), new));
    }

    pub(crate) fn speed(&self) -> Speed {
        let minutes = self
            .minutes
            .iter()
            .filter(|(since, _)| since.elapsed() < HOUR);
        minutes
            .map(|(_, speed)| *speed)
            .fold(Speed::default(), Speed::and)
    }

    /// Returns the newest requests without a signature.
    pub(crate) fn unsigned(&self) -> Vec<Unsigned> {
        let mut all: Vec<_> = self
            .unsigned
            .values()
            .filter(|(at, _)| at.elapsed() < DAY)
            .collect();
        all.sort_by_key(|(at, _)| Reverse(*at));
        let new = all
            .iter()
            .filter(|(at, _)| at.elapsed() < RECENT_WINDOW)
            .count();
        let aged = all
            .into_iter()
            .take(new.clamp(REPORTED_MIN, REPORTED_MAX))
            .map(|(at, unsigned)| {
                let mut unsigned = unsigned.clone();
                unsigned.last.age_s = at.elapsed().as_secs();
                unsigned.levels.retain(|_| at.elapsed() < RECENT_WINDOW);
                unsigned
            });
        aged.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn latency_covers_only_the_last_hour() {
        let (mut recent, key) = (
            Recent::default(),
            "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx".parse().unwrap(),
        );
        for (ms, minutes) in [(9, 3), (2, 0), (4, 58)] {
            recent.signed(key, "block", Duration::from_millis(ms));
            tokio::time::advance(MINUTE * minutes).await;
        }
        assert_eq!(
            recent.speed(),
            Speed {
                signed: 2,
                total_us: 6000,
                slowest_us: 4000
            }
        );
    }
}
