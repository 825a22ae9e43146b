//! Creates every series with 0 when the node starts. Prometheus' `increase()` compares with an
//! earlier value, so it would miss the first count of a series that starts with 1.

use status::Reason;

use super::Metrics;

/// The kinds of requests, and the results that only they have.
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
            let (kind, path) = (("kind", kind), ("path", path));
            drop(metrics.requests_seconds.get_or_create(&[kind, path]));
            for &result in results.iter().chain(&ERROR_RESULTS) {
                let labels = [kind, ("result", result), path];
                drop(metrics.requests.get_or_create(&labels));
            }
        }
    }
    for stage in STAGES {
        drop(metrics.stages_seconds.get_or_create(&[("stage", stage)]));
    }
    // No request of a baker is a command.
    for reason in Reason::ALL
        .iter()
        .filter(|reason| **reason != Reason::CommandRefused)
    {
        let family = if reason.is_failure() {
            &metrics.failures
        } else {
            &metrics.refusals
        };
        drop(family.get_or_create(&[("reason", reason.name())]));
    }
    for status in STATUSES {
        drop(metrics.responses.get_or_create(&[("status", status)]));
    }
}
