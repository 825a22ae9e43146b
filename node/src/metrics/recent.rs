//! Recent request outcomes, for the status page.
//!
//! The node that received a request records it, rather than the leader, because only that node
//! knows who the client was and which reply it got.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use rules::cost::Cost;
use serde::{Deserialize, Serialize};
use status::{Attribution, Reason, RejectionStats, SigningLatency};
use tezos::{Kind, Level, PublicKeyHash};
use tokio::time::Instant;

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// How long a rejection counts as recent. The status page shows the levels in this window.
const RECENT_WINDOW: Duration = Duration::from_mins(10);

// How many rejections are reported: the recent ones up to a limit, padded with older ones if there
// are few. The list must stay short, because it is part of every peer status message.
const REPORTED_MAX: usize = 10;
const REPORTED_MIN: usize = 2;

/// The number of levels that the status page shows.
const LEVELS_MAX: usize = 100;
/// How many pairs of a host and a key are remembered.
const DELIVERIES_MAX: usize = 4096;

/// The outcome of one request, as reported to a drill.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct RequestOutcome {
    pub key: PublicKeyHash,
    /// The kind and the level, if it is a consensus message.
    pub place: Option<(Kind, Level)>,
    /// How long the client waited for this node's reply.
    pub took: Duration,
    /// The error message, if the client didn't get a signature.
    pub error: Option<String>,
}

/// Statistics about recent signatures and rejections. A rejection is any request that wasn't
/// signed, whether it was refused or failed.
#[derive(Debug, Default)]
pub(crate) struct RecentActivity {
    /// Signing latency for the last hour, in one-minute buckets with their start times.
    minutes: VecDeque<(Instant, SigningLatency)>,
    rejections: BTreeMap<RejectionGroup, LastRejection>,
    /// When each host last received a consensus signature from each key.
    deliveries: BTreeMap<(IpAddr, PublicKeyHash), Instant>,
}

#[derive(Debug, Eq, Ord, PartialEq, PartialOrd)]
struct RejectionGroup {
    /// `None` for all keys that aren't enrolled, so that a client can't grow the map by making up
    /// keys.
    key: Option<PublicKeyHash>,
    kind: &'static str,
    reason: Reason,
    // These keep a harmless or unauthenticated request from replacing one that matters.
    attribution: Attribution,
    spending_attempt: Option<Cost>,
}

#[derive(Debug)]
struct LastRejection {
    at: Instant,
    streak_started_at: Instant,
    stats: RejectionStats,
}

impl LastRejection {
    fn is_recent(&self) -> bool {
        self.at.elapsed() < RECENT_WINDOW
    }

    /// An attempt to spend pages nobody, so it must still be there when the operator next looks.
    fn can_be_a_problem(&self) -> bool {
        self.is_recent() || self.stats.spending_attempt.is_some()
    }
}

impl RecentActivity {
    /// Records a signature, which ends any streak of rejections for its key and kind.
    pub(crate) fn record_signature(
        &mut self,
        key: PublicKeyHash,
        kind: &'static str,
        took: Duration,
    ) {
        self.record_latency(took);
        self.end_rejection_streaks(key, kind);
    }

    fn record_latency(&mut self, took: Duration) {
        if self
            .minutes
            .back()
            .is_none_or(|(since, _)| since.elapsed() >= MINUTE)
        {
            self.minutes.retain(|(since, _)| since.elapsed() < HOUR);
            self.minutes
                .push_back((Instant::now(), SigningLatency::default()));
        }

        if let Some((_, minute)) = self.minutes.back_mut() {
            let latency_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
            *minute = minute.merge(SigningLatency {
                signed: 1,
                total_us: latency_us,
                slowest_us: latency_us,
            });
        }
    }

    fn end_rejection_streaks(&mut self, key: PublicKeyHash, kind: &'static str) {
        // The last three fields have their lowest values in sort order.
        let first = RejectionGroup {
            key: Some(key),
            kind,
            reason: Reason::AboveHead,
            attribution: Attribution::Accepted,
            spending_attempt: None,
        };
        let streaks = self
            .rejections
            .range_mut(first..)
            .take_while(|(group, _)| group.key == Some(key) && group.kind == kind);
        for (_, rejection) in streaks {
            rejection.stats.in_a_row = 0;
        }
    }

    pub(crate) fn record_delivery(&mut self, host: IpAddr, key: PublicKeyHash) {
        // Active bakers reappear with their next request.
        if self.deliveries.len() >= DELIVERIES_MAX {
            self.deliveries.clear();
        }
        self.deliveries.insert((host, key), Instant::now());
    }

    /// Returns whether this node has returned a consensus signature to a host.
    pub(crate) fn is_baker_host(&self, host: IpAddr) -> bool {
        self.deliveries
            .keys()
            .any(|(recipient, _)| *recipient == host)
    }

    /// Returns the age in seconds of each key's last consensus signature for a host.
    pub(crate) fn deliveries_to(&self, host: IpAddr) -> BTreeMap<PublicKeyHash, u64> {
        self.deliveries
            .iter()
            .filter(|((recipient, _), _)| *recipient == host)
            .map(|((_, key), at)| (*key, at.elapsed().as_secs()))
            .collect()
    }

    /// Records a rejection, merging it with the earlier ones in its group.
    pub(crate) fn record_rejection(&mut self, kind: &'static str, mut stats: RejectionStats) {
        let group = RejectionGroup {
            key: stats.last.key,
            kind,
            reason: stats.last.reason,
            attribution: stats.attribution,
            spending_attempt: stats.spending_attempt,
        };

        let at = Instant::now();
        let mut streak_started_at = at;
        if let Some(previous) = self.rejections.remove(&group) {
            let is_recent = previous.is_recent();
            stats.last.count = previous.stats.last.count.saturating_add(1);

            // A streak normally lasts until the next signature. But an unknown key or kind never
            // gets one, and after a failure the baker may get it from another node, so those
            // streaks expire instead.
            let ends_with_signature =
                group.key.is_some() && stats.kind.is_some() && !group.reason.is_failure();
            if previous.stats.in_a_row > 0 && (is_recent || ends_with_signature) {
                streak_started_at = previous.streak_started_at;
                stats.in_a_row = previous.stats.in_a_row.saturating_add(1);
            }

            if is_recent {
                let latest_levels = previous.stats.levels.into_iter().rev().take(LEVELS_MAX);
                stats.levels.extend(latest_levels);
            }
        }

        let rejection = LastRejection {
            at,
            streak_started_at,
            stats,
        };
        self.rejections.insert(group, rejection);
    }

    /// Returns the signing latency over the last hour.
    pub(crate) fn signing_latency(&self) -> SigningLatency {
        self.minutes
            .iter()
            .filter(|(since, _)| since.elapsed() < HOUR)
            .map(|(_, latency)| *latency)
            .fold(SigningLatency::default(), SigningLatency::merge)
    }

    /// Returns the latest rejections of the past day, newest first.
    pub(crate) fn rejections(&self) -> Vec<RejectionStats> {
        let mut rejections: Vec<_> = self
            .rejections
            .values()
            .filter(|rejection| rejection.at.elapsed() < DAY)
            .collect();

        // An intruder with an authorized key can cause any number of other refusals, so the
        // costliest attempt to spend has a place of its own.
        let attempt =
            |rejection: &LastRejection| Some((rejection.stats.spending_attempt?, rejection.at));
        let costliest = rejections.iter().copied().filter_map(attempt).max();

        // Junk gets only the places that are left, or it could hide a conflict or a lockout.
        rejections.sort_by_key(|rejection| {
            (
                attempt(rejection) != costliest,
                !rejection.can_be_a_problem(),
                rejection.stats.attribution,
                !rejection.stats.may_be_lockout(),
                Reverse(rejection.at),
            )
        });
        let relevant_count = rejections.partition_point(|rejection| rejection.can_be_a_problem());
        rejections.truncate(relevant_count.clamp(REPORTED_MIN, REPORTED_MAX));
        rejections.sort_by_key(|rejection| Reverse(rejection.at));

        let mut reports = Vec::new();
        for rejection in rejections {
            let mut stats = rejection.stats.clone();
            stats.last.age_s = rejection.at.elapsed().as_secs();
            stats.streak_age_s = rejection.streak_started_at.elapsed().as_secs();
            if !rejection.is_recent() {
                stats.levels.clear();
            }
            reports.push(stats);
        }
        reports
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused_operation(reason: Reason, spending_attempt: Option<Cost>) -> RejectionStats {
        let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx".parse().unwrap();
        RejectionStats {
            last: status::RejectedRequest {
                reason,
                kind: "operation".to_owned(),
                key: Some(key),
                text: String::new(),
                sender: String::new(),
                count: 1,
                age_s: 0,
            },
            requested_key: key,
            generation: Some(1),
            kind: None,
            in_a_row: 1,
            levels: [].into(),
            attribution: Attribution::Accepted,
            spending_attempt,
            streak_age_s: 0,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_attempt_to_spend_is_reported_for_a_day_despite_later_refusals() {
        let mut recent = RecentActivity::default();
        recent.record_rejection(
            "operation",
            refused_operation(Reason::OperationNotAllowed, Some(Cost::Fees)),
        );

        for hour in 1..=24 {
            tokio::time::advance(HOUR).await;
            for &reason in Reason::ALL {
                recent.record_rejection("operation", refused_operation(reason, None));
            }

            let is_reported = recent
                .rejections()
                .iter()
                .any(|stats| stats.spending_attempt.is_some());
            assert_eq!(is_reported, hour < 24, "after {hour} hours");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn latency_covers_only_the_last_hour() {
        let mut recent = RecentActivity::default();
        let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx".parse().unwrap();
        for (ms, minutes) in [(9, 3), (2, 0), (4, 58)] {
            recent.record_signature(key, "block", Duration::from_millis(ms));
            tokio::time::advance(MINUTE * minutes).await;
        }

        assert_eq!(
            recent.signing_latency(),
            SigningLatency {
                signed: 2,
                total_us: 6000,
                slowest_us: 4000
            }
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_streak_is_as_old_as_its_first_rejection() {
        let mut recent = RecentActivity::default();
        let rejection = refused_operation(Reason::BadAuthentication, None);
        for _ in 0..3 {
            recent.record_rejection("operation", rejection.clone());
            tokio::time::advance(MINUTE).await;
        }
        assert_eq!(recent.rejections()[0].streak_age_s, 180);

        recent.record_signature(rejection.requested_key, "operation", Duration::ZERO);
        recent.record_rejection("operation", rejection);
        assert_eq!(recent.rejections()[0].streak_age_s, 0);
    }
}
