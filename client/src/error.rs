//! Errors of a client. Refusals and failures are separate variants (P4).

use crate::Endpoint;

/// A request without a result.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// A node refused the request (any 4xx), or cannot serve it now (500, or 503 of a proxy). No other node was
    /// tried, because the answer is that of the cluster.
    #[error("{node} replied with {status}: {message}")]
    ErrorResponse {
        /// The node.
        node: Endpoint,
        /// The HTTP status.
        status: u16,
        /// The `msg` of the error trace, or the whole body.
        message: String,
    },
    /// The connection to a node failed, or there was no complete response in time.
    #[error("{node}: {why}")]
    NoResponse {
        /// The node.
        node: Endpoint,
        /// The reason.
        why: String,
    },
    /// No node decided: each one was unreachable, too slow, or replied with 502, because it has no
    /// leader or no majority, or the time was up. It is unknown whether the message was signed, and
    /// safe to send it again.
    #[error("no node decided: {}", join_errors(attempts))]
    AllNodesFailed {
        /// The error of each node, in the order of the requests.
        attempts: Vec<Self>,
    },
    /// A node replied with status 200, but not with what was requested, such as a signature of this key. It
    /// is not returned.
    #[error("{node} sent an invalid reply: {why}")]
    InvalidSignature {
        /// The node.
        node: Endpoint,
        /// The reason.
        why: String,
    },
}

impl ClientError {
    pub(crate) fn invalid(node: Endpoint, why: &impl ToString) -> Self {
        let why = why.to_string();
        Self::InvalidSignature { node, why }
    }
}

fn join_errors(attempts: &[ClientError]) -> String {
    let lines: Vec<String> = attempts.iter().map(ToString::to_string).collect();
    lines.join("; ")
}
