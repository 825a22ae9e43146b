//! Creates every series with 0 when the node starts. Prometheus' `increase()` compares with an
//! earlier value, so it would miss the first count of a series that starts with 1.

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
const RESULTS: [&str; 3] = ["refused", "overloaded", "failed"];
const PATHS: [&str; 3] = ["local", "for_peer", "forwarded"];
const STAGES: [&str; 3] = ["commit", "sign", "release"];

const REFUSALS: [&str; 23] = [
    "above_head",
    "bad_authentication",
    "ballot_not_allowed",
    "below_first_level",
    "below_watermark",
    "chain_not_allowed",
    "closed",
    "companion_key",
    "conflict",
    "disabled",
    "kind_not_allowed",
    "malformed",
    "never_granted",
    "no_first_level",
    "not_authenticated",
    "not_bls_key",
    "operation_not_allowed",
    "overtaken",
    "plain_http",
    "too_far_ahead",
    "too_many_chains",
    "unknown_key",
    "unsupported_version",
];
const FAILURES: [&str; 8] =
    ["no_leader", "not_leader", "timeout", "stopped", "cannot_sign", "overloaded", "states_differ", "internal_error"];
const STATUSES: [u16; 15] = [200, 400, 401, 403, 404, 405, 406, 408, 409, 413, 415, 500, 501, 502, 503];

pub(super) fn create(metrics: &Metrics) {
    for (kind, results) in KINDS {
        for path in PATHS {
            let (kind, path) = (("kind", kind), ("path", path));
            drop(metrics.requests_seconds.get_or_create(&[kind, path]));
            for &result in results.iter().chain(&RESULTS) {
                let labels = [kind, ("result", result), path];
                drop(metrics.requests.get_or_create(&labels));
            }
        }
    }
    for stage in STAGES {
        drop(metrics.stages_seconds.get_or_create(&[("stage", stage)]));
    }
    for reason in REFUSALS {
        drop(metrics.refusals.get_or_create(&[("reason", reason)]));
    }
    for reason in FAILURES {
        drop(metrics.failures.get_or_create(&[("reason", reason)]));
    }
    for status in STATUSES {
        drop(metrics.responses.get_or_create(&[("status", status)]));
    }
}
