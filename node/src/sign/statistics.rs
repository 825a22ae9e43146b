//! Reports each reply to the Prometheus metrics, the status page's recent activity and any failover
//! drill that is running.

use rules::cost::{Cost, Permission, required_operations};
use rules::state::EnrolledKey;
use status::{Attribution, Reason, RejectedRequest, RejectionStats};
use tezos::message::{DecodeError, SignableMessage};
use tezos::{Kind, Level};

use super::context::RequestContext;
use super::sender::Authentication;
use crate::metrics::{Metrics, RequestOutcome, RequestRoute};
use crate::request::reply::{RefusalContext, Reply};
use crate::request::{ClientAddress, SignerRequest};

/// Counts a final reply. For a forwarded request, both the follower and the leader call this.
pub(super) fn count(
    context: &RequestContext<'_>,
    reply: &Reply,
    route: RequestRoute,
    metrics: &Metrics,
) {
    let request = context.request;
    metrics.count_reply(request.label(), reply, route, context.started.elapsed());

    // Count each conflict once, on the node that decided it. The route is `Leader` on a follower
    // that only relays the reply.
    if reply.reason() == Some(Reason::Conflict) && route != RequestRoute::Leader {
        metrics.count_conflict(&request.key());
    }
}

/// Records that this node has returned a signature to its own client.
pub(super) fn record_signature(
    context: &RequestContext<'_>,
    client: ClientAddress,
    metrics: &Metrics,
) {
    report_to_drill(context, None, metrics);

    let request = context.request;
    let mut recent = metrics.recent.lock();

    // Any wallet can request an operation, so only a consensus message shows that a baker is
    // connected.
    if request.consensus_kind().is_some()
        && let Some(host) = client.host()
    {
        recent.record_delivery(host, request.key());
    }
    recent.record_signature(request.key(), request.label(), context.started.elapsed());
}

/// Records that this node has returned a refusal or a failure to its own client.
pub(super) fn record_rejection(
    context: &RequestContext<'_>,
    reply: &Reply,
    client: ClientAddress,
    authentication: Authentication,
    enrolled: Option<&EnrolledKey>,
    metrics: &Metrics,
) {
    let Some(error) = reply.describe_error(RefusalContext {
        enrolled,
        ..RefusalContext::default()
    }) else {
        return;
    };
    let reason = error.reason;

    let request = context.request;
    let attribution = attribute(request, client, authentication, metrics);
    if attribution == Attribution::Accepted {
        report_to_drill(context, Some(&error.text), metrics);
    }

    // The reply's advice is meant for whoever sent the request, who may not be the operator.
    let text = match authentication {
        Authentication::MissingOrInvalid => format!(
            "rejected a request for {} without valid authentication ({}, {})",
            request.key(),
            request.label(),
            reason.name()
        ),
        Authentication::Valid | Authentication::NotRequired => error.text,
    };

    // An implausible level would scroll the real ones off the status page's level strip.
    let is_implausible = matches!(
        reason,
        Reason::AboveHead | Reason::TooFarAhead | Reason::ChainNotAllowed
    );
    let level = if is_implausible {
        None
    } else {
        decode_kind_and_level(request).map(|(_, level)| level)
    };

    let spending_attempt = match (authentication, enrolled) {
        (Authentication::Valid, Some(_)) => {
            forbidden_cost(request, reason).filter(|cost| cost.can_spend())
        }
        _ => None,
    };
    if attribution == Attribution::Accepted && spending_attempt.is_none() {
        metrics.count_baker_rejection(reason);
    }

    let rejection = RejectionStats {
        last: RejectedRequest {
            reason,
            kind: request.label().to_owned(),
            // Rejections are grouped by this field, so made-up keys must all share `None`.
            key: enrolled.map(|_| request.key()),
            text,
            sender: client.to_string(),
            count: 1,
            age_s: 0,
        },
        requested_key: request.key(),
        generation: enrolled.map(|enrolled| enrolled.generation),
        kind: request.consensus_kind(),
        in_a_row: 1,
        levels: level.into_iter().collect(),
        attribution,
        spending_attempt,
        streak_age_s: 0,
    };
    metrics
        .recent
        .lock()
        .record_rejection(request.label(), rejection);
}

fn report_to_drill(context: &RequestContext<'_>, error: Option<&str>, metrics: &Metrics) {
    let is_drill_running = metrics.outcomes.receiver_count() > 0;
    if !is_drill_running {
        return;
    }

    let outcome = RequestOutcome {
        key: context.request.key(),
        place: decode_kind_and_level(context.request),
        took: context.started.elapsed(),
        error: error.map(str::to_owned),
    };
    metrics.outcomes.send(outcome).ok();
}

fn attribute(
    request: &SignerRequest,
    client: ClientAddress,
    authentication: Authentication,
    metrics: &Metrics,
) -> Attribution {
    // A body without a message is typically a monitoring probe or a port scan.
    if matches!(request, SignerRequest::Sign(sign) if sign.bytes.is_empty()) {
        return Attribution::Stranger;
    }
    if authentication != Authentication::MissingOrInvalid {
        return Attribution::Accepted;
    }

    match client.host() {
        Some(host) if metrics.recent.lock().is_baker_host(host) => Attribution::UnverifiedBakerHost,
        Some(_) | None => Attribution::Stranger,
    }
}

/// Returns what an operation or a proof could have cost, if it was refused for lack of permission.
fn forbidden_cost(request: &SignerRequest, reason: Reason) -> Option<Cost> {
    let is_forbidden = matches!(
        reason,
        Reason::OperationNotAllowed | Reason::FeeTooHigh | Reason::ForeignProof
    );
    if let SignerRequest::Prove(prove) = request {
        return is_forbidden.then_some(prove.permission().risk().cost);
    }

    match SignableMessage::decode(request.key().curve(), request.bytes().to_vec()) {
        Ok(SignableMessage::Operation(operation)) if is_forbidden => {
            required_operations(&operation)
                .map(|name| Permission::Operation(name).risk().cost)
                .max()
        }
        // No policy can allow these, so assume the worst. An origination can take the balance, and
        // a stateful account's signature the whole account.
        Err(DecodeError::OperationRefused { .. } | DecodeError::StatefulAccount) => {
            Some(Cost::FundsAndStake)
        }
        Ok(_) | Err(_) => None,
    }
}

/// Reads a consensus message's type and level from its bytes. The request context can't supply
/// them, because a follower forwards messages without decoding them.
fn decode_kind_and_level(request: &SignerRequest) -> Option<(Kind, Level)> {
    let message = request.decode_consensus()?;
    Some((message.kind(), message.level_round().level))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tezos::{Curve, SecretKey};

    use super::*;
    use crate::sign::tests::{attestation, sign_request};

    #[test]
    fn a_stranger_cannot_claim_the_address_of_a_baker_host_r53() {
        let key = SecretKey::generate(Curve::Ed25519).unwrap();
        let request = sign_request(key.public_key(), attestation(10, 1));
        let metrics = Metrics::default();
        let baker_host = "10.0.0.10".parse().unwrap();
        metrics
            .recent
            .lock()
            .record_delivery(baker_host, request.key());

        for (connection, expected) in [
            ("10.0.0.10:5000", Attribution::UnverifiedBakerHost),
            ("10.0.0.66:5000", Attribution::Stranger),
        ] {
            let http = hyper::Request::builder()
                .header("X-Forwarded-For", "10.0.0.10")
                .extension(connection.parse::<SocketAddr>().unwrap());
            let client = ClientAddress::from_request(&http.body(()).unwrap());

            let attribution =
                attribute(&request, client, Authentication::MissingOrInvalid, &metrics);
            assert_eq!(attribution, expected);
        }
    }
}
