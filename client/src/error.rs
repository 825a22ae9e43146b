//! The client's error type, which distinguishes a cluster's decision from a failure to reach one.

use crate::Endpoint;

/// The reason that a request didn't succeed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// A node refused the request (4xx) or can't currently serve it (500, or 503 from a proxy).
    ///
    /// The response speaks for the whole cluster, so no further nodes were tried. A 502 appears
    /// only inside [`Self::AllNodesFailed`].
    #[error("{node} replied with {status}: {message}")]
    ErrorResponse {
        /// The node that responded.
        node: Endpoint,
        /// The HTTP status.
        status: u16,
        /// The messages in the Octez error trace, or the whole body if it isn't one.
        message: String,
    },
    /// The connection to a node failed or timed out. Appears inside [`Self::AllNodesFailed`].
    #[error("{node}: {why}")]
    NoResponse {
        /// The node that didn't respond.
        node: Endpoint,
        /// A description of the underlying network error.
        why: String,
    },
    /// Every node was unreachable, timed out or responded with 502, for example because the cluster
    /// has no quorum.
    ///
    /// The message may or may not have been signed. Either way, it's safe to retry.
    #[error("all nodes failed: {}", join_errors(attempts))]
    AllNodesFailed {
        /// Each node's error, in the order that the nodes were tried.
        attempts: Vec<Self>,
    },
    /// A node responded with status 200, but the body was malformed or failed verification.
    #[error("{node} sent an invalid reply: {why}")]
    InvalidSignature {
        /// The node that responded.
        node: Endpoint,
        /// What was wrong with the response.
        why: String,
    },
}

impl ClientError {
    pub(crate) fn invalid(node: Endpoint, reason: &impl ToString) -> Self {
        Self::InvalidSignature {
            node,
            why: reason.to_string(),
        }
    }
}

fn join_errors(attempts: &[ClientError]) -> String {
    let lines: Vec<String> = attempts.iter().map(ToString::to_string).collect();
    lines.join("; ")
}
