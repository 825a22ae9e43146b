//! Initializes every series to zero at startup.
//!
//! Prometheus's `increase()` compares against an earlier sample, so it would miss the first event
//! of a series that first appears with the value 1.

use status::Reason;

use super::Metrics;

/// Each kind of request, with its possible successful results. `stop_order` is a fencing order, and
/// `unread` is a message without a known magic byte.
const KINDS: [(&str, &[&str]); 7] = [
    ("block", &["signed", "replayed"]),
    ("preattestation", &["signed", "replayed"]),
    ("attestation", &["signed", "replayed"]),
    ("operation", &["signed"]),
    ("possession", &["proven"]),
    ("stop_order", &["proven"]),
    ("unread", &[]),
];
const ERROR_RESULTS: [&str; 3] = ["refused", "overloaded", "failed"];
const PATHS: [&str; 3] = ["local", "for_peer", "forwarded"];
const STAGES: [&str; 3] = ["commit", "sign", "release"];

const STATUSES: [u16; 15] = [
    200, 400, 401, 403, 404, 405, 406, 408, 409, 413, 415, 500, 501, 502, 503,
];

pub(super) fn create(metrics: &Metrics) {
    for (kind, results) in KINDS {
        for path in PATHS {
            let labels = [("kind", kind), ("path", path)];
            drop(metrics.requests_seconds.get_or_create(&labels));
            for &result in results.iter().chain(&ERROR_RESULTS) {
                let labels = [("kind", kind), ("result", result), ("path", path)];
                drop(metrics.requests.get_or_create(&labels));
            }
        }
    }

    for stage in STAGES {
        drop(metrics.stages_seconds.get_or_create(&[("stage", stage)]));
    }

    for reason in Reason::ALL.iter() {
        // This reason applies only to operator commands, which these metrics don't count.
        if *reason == Reason::CommandRefused {
            continue;
        }
        let family = if reason.is_failure() {
            &metrics.failures
        } else {
            &metrics.refusals
        };
        let labels = [("reason", reason.name())];
        drop(family.get_or_create(&labels));
        drop(metrics.baker_rejections.get_or_create(&labels));
    }

    for status in STATUSES {
        drop(metrics.responses.get_or_create(&[("status", status)]));
    }
}
