//! Writes the outcome of each signing request to the process log.
//!
//! **Invariant:** the log never contains a message, a secret or a signature. Every decision is
//! logged with the same fields in the same order (R46).

use rules::NodeId;
use status::Reason;

use super::context::RequestContext;
use crate::request::reply::Reply;

/// Logs the outcome of a request on `node`, unless another node's log already covers it.
///
/// A node settles a request by deciding it as the leader or by giving up on it, but not by relaying
/// the leader's reply or by returning a transient failure for the forwarding node to retry.
///
/// If a forward times out without a reply, the follower gives up and logs `Failed::NoLeader`. If
/// the leader replies that it has timed out, the follower logs nothing. Either way, a timeout
/// doesn't cancel the leader's task, which logs its outcome when it ends. A reply can be lost on
/// its way, so the log can show a signed request whose client saw only a timeout.
pub(super) fn write(context: &RequestContext<'_>, reply: &Reply, node: NodeId) {
    if context.is_settled_here {
        log_decision(context, reply, node);
    } else {
        log_relayed_refusal(context, reply);
    }
}

fn log_decision(context: &RequestContext<'_>, reply: &Reply, node: NodeId) {
    // A request can fail before it is decoded, and operators search for it by its level.
    let (chain, level_round) = match context.consensus {
        Some((chain, _, level_round)) => Some((chain, level_round)),
        None => context
            .request
            .decode_consensus()
            .map(|message| (message.chain(), message.level_round())),
    }
    .unzip();
    let chain = chain.map(|chain| chain.to_string());

    tracing::info!(
        target: "quorate::decision",
        key = %context.request.key(),
        kind = context.request.label(),
        chain,
        block_level = level_round.map(|position| position.level.get()),
        round = level_round.map(|position| position.round.get()),
        // Eight digits are enough to tell two messages apart.
        digest = context.digest.map(|digest| format!("{:.8}", digest.to_string())),
        outcome = reply.outcome(),
        reason = reply.reason().map(Reason::name),
        node = node.0,
        forwarded_by = context.origin.node().map(|id| id.0),
        client = context.origin.client().map(|client| client.to_string()),
        term = context.entry.map(|entry| entry.term),
        index = context.entry.map(|entry| entry.index),
        // Rounded to whole microseconds.
        ms = (context.started.elapsed().as_secs_f64() * 1_000_000.0).round() / 1_000.0,
        "decision"
    );
}

/// Logs which client sent a request that the leader refused. The leader logs the refusal too, but
/// only the forwarding node knows the client's address.
fn log_relayed_refusal(context: &RequestContext<'_>, reply: &Reply) {
    let Reply::Refused(refused) = reply else {
        return;
    };
    let Some(client) = context.origin.client() else {
        return;
    };

    let chain = refused.consensus.map(|(chain, ..)| chain.to_string());
    let level_round = refused.consensus.map(|(.., level_round)| level_round);
    tracing::info!(
        target: "quorate::refused",
        key = %context.request.key(),
        kind = context.request.label(),
        chain,
        block_level = level_round.map(|position| position.level.get()),
        round = level_round.map(|position| position.round.get()),
        reason = reply.reason().map(Reason::name),
        %client,
        "the leader refused a request"
    );
}
