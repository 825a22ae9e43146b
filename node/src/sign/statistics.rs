//! Reports each reply to the Prometheus metrics, the status page's recent activity and any failover
//! drill that is running.

use std::time::Duration;

use rules::state::{EnrolledKey, State};
use status::{Reason, RejectedRequest, RejectionStats};
use tezos::message::SignableMessage;
use tezos::{Kind, Level};

use super::context::RequestContext;
use super::origin::Origin;
use crate::metrics::{Metrics, RequestOutcome, RequestRoute};
use crate::request::reply::{ErrorDescription, RefusalContext, Reply};
use crate::request::{ClientAddress, SignerRequest};

/// Records a final reply. For a forwarded request, both the follower and the leader call this.
pub(super) fn record(
    context: &RequestContext<'_>,
    reply: &Reply,
    route: RequestRoute,
    state: &State,
    metrics: &Metrics,
) {
    let request = context.request;
    let elapsed = context.started.elapsed();
    metrics.count_reply(request.label(), reply, route, elapsed);

    let key = request.key();
    let enrolled = state.keys.get(&key);
    let error = reply.describe_error(RefusalContext {
        enrolled,
        ..RefusalContext::default()
    });
    let reason = error.as_ref().map(|error| error.reason);

    // Count each conflict once, on the node that decided it. The route is `Leader` on a follower
    // that only relays the reply.
    if reason == Some(Reason::Conflict) && route != RequestRoute::Leader {
        metrics.count_conflict(&key);
    }

    // These refusals are routine with redundant bakers, and shouldn't show up as problems.
    if reason == Some(Reason::OtherBaker) {
        return;
    }

    // The rest describes what clients experience, so it is left to the node that they contacted.
    let Origin::Client(client) = context.origin else {
        return;
    };

    let is_drill_running = metrics.outcomes.receiver_count() > 0;
    if is_drill_running {
        let outcome = RequestOutcome {
            key,
            place: decode_kind_and_level(request),
            took: elapsed,
            error: error.as_ref().map(|error| error.text.clone()),
        };
        metrics.outcomes.send(outcome).ok();
    }

    match error {
        None => record_signature(request, client, elapsed, metrics),
        Some(error) => record_error(request, client, enrolled, error, metrics),
    }
}

fn record_signature(
    request: &SignerRequest,
    client: ClientAddress,
    elapsed: Duration,
    metrics: &Metrics,
) {
    let mut recent = metrics.recent.lock();

    // Any wallet can request an operation, so only a consensus message shows that a baker is
    // connected.
    if consensus_kind(request).is_some()
        && let Some(host) = client.host()
    {
        recent.record_delivery(host, request.key());
    }
    recent.record_signature(request.key(), request.label(), elapsed);
}

fn record_error(
    request: &SignerRequest,
    client: ClientAddress,
    enrolled: Option<&EnrolledKey>,
    error: ErrorDescription,
    metrics: &Metrics,
) {
    // An implausible level would scroll the real ones off the status page's level strip.
    let is_implausible = matches!(
        error.reason,
        Reason::AboveHead | Reason::TooFarAhead | Reason::ChainNotAllowed
    );
    let level = if is_implausible {
        None
    } else {
        decode_kind_and_level(request).map(|(_, level)| level)
    };

    let rejection = RejectionStats {
        last: RejectedRequest {
            reason: error.reason,
            kind: request.label().to_owned(),
            // Rejections are grouped by this field, so made-up keys must all share `None`.
            key: enrolled.map(|_| request.key()),
            text: error.text,
            sender: client.to_string(),
            count: 1,
            age_s: 0,
        },
        requested_key: request.key(),
        generation: enrolled.map(|enrolled| enrolled.generation),
        kind: consensus_kind(request),
        in_a_row: 1,
        levels: level.into_iter().collect(),
    };
    metrics
        .recent
        .lock()
        .record_rejection(request.label(), rejection);
}

/// Returns the message type that the magic byte indicates, even if the rest is malformed.
fn consensus_kind(request: &SignerRequest) -> Option<Kind> {
    Kind::ALL
        .iter()
        .copied()
        .find(|kind| kind.name() == request.label())
}

/// Reads a consensus message's type and level from its bytes. The request context can't supply
/// them, because a follower forwards messages without decoding them.
fn decode_kind_and_level(request: &SignerRequest) -> Option<(Kind, Level)> {
    match SignableMessage::decode(request.key().curve(), request.bytes().to_vec()) {
        Ok(SignableMessage::Consensus(message)) => {
            Some((message.kind(), message.level_round().level))
        }
        Ok(SignableMessage::Operation(_)) | Err(_) => None,
    }
}
