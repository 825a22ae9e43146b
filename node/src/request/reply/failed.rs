//! The ways in which a request can fail without being refused.
//!
//! No message here claims that nothing was signed, because the outcome may be unknown (R15).

use hyper::StatusCode;
use raft_store::replica::CommitError;
use rules::NodeId;
use serde::{Deserialize, Serialize};
use status::{LookBackObstacle, Reason, WITHHELD_BLOCK_MARKER};
use tezos::PublicKeyHash;
use tezos::sanitize::deserialize_line;

use super::description::ErrorDescription;
use crate::admission::AdmissionError;

/// Why the cluster couldn't decide a request, or couldn't sign one that it had authorized.
///
/// Failures also arrive from peers, so free text is reduced to one printable line when decoded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failed {
    /// This node knows of no leader.
    #[error(
        "no leader{}; try again, and check the nodes with `quorate cluster status`",
        describe_wait(*waited_ms)
    )]
    NoLeader {
        /// Zero if the request failed immediately, because an earlier one had already waited longer
        /// than an election takes.
        waited_ms: u64,
    },
    /// The request didn't reach the current leader. The client's node retries it.
    #[error("{}; try again", describe_leader(*leader))]
    NotLeader { leader: Option<NodeId> },
    /// The deadline passed.
    #[error(
        "timed out waiting for a quorum or the keystore; the message may have been signed, but it \
         is safe to retry"
    )]
    TimedOut,
    /// This node has left consensus permanently.
    #[error("this node has stopped: {reason}; use another node")]
    Stopped {
        #[serde(deserialize_with = "deserialize_line")]
        reason: String,
    },
    /// The leader cannot sign with this key.
    #[error(
        "node {node} is the leader but cannot sign with key {key}: {reason}; {}",
        advise_on_key(reason, *is_transient)
    )]
    CannotSign {
        key: PublicKeyHash,
        /// The leader.
        node: NodeId,
        /// The keystore's error, which never contains a secret, or why a block is withheld.
        #[serde(deserialize_with = "deserialize_line")]
        reason: String,
        /// Whether a retry may succeed soon, because the leader's HSM is restarting or a node that
        /// can sign is about to take over.
        is_transient: bool,
    },
    /// The number of requests in progress is at its limit.
    #[error(
        "overloaded: {} requests{} in progress; try again later",
        .0.limit,
        if .0.is_per_key { " for this key" } else { "" }
    )]
    Overloaded(AdmissionError),
    /// A voter's state has diverged from the leader's, and too few nodes are available to tell
    /// which one is correct.
    #[error(
        "node {node} and the leader have different states at log entry {entry}; start the \
         remaining nodes so that a majority can determine which is correct"
    )]
    StatesDiffer {
        /// The other voter.
        node: NodeId,
        /// The entry at which the states differ.
        entry: u64,
    },
    /// A task exited without a reply, because of a bug. Retrying can't double sign, as the message
    /// says, but nothing suggests that it would succeed, so the status is 500.
    #[error("internal error in {place}; the message may have been signed, but it is safe to retry")]
    Internal {
        /// The component that failed.
        #[serde(deserialize_with = "deserialize_line")]
        place: String,
    },
    /// A competing cluster may be signing with the same key. Despite the name, it can be any other
    /// cluster, not just one that a recovery has replaced.
    ///
    /// This isn't a refusal, because the conflict often clears quickly, and because only a failure
    /// makes a load balancer try another node, which may belong to the cluster that is signing.
    #[error("{reason}")]
    LostClusterSigns {
        /// The complete message, which names the other nodes and says what to do.
        #[serde(deserialize_with = "deserialize_line")]
        reason: String,
    },
}

impl Failed {
    /// Returns the reply to a block that the look-back hasn't cleared.
    ///
    /// It isn't transient, because Octez sends a baker's requests one at a time, so retrying the
    /// block would delay that level's votes.
    pub(crate) fn withheld_block(
        key: PublicKeyHash,
        leader: NodeId,
        obstacle: &LookBackObstacle,
    ) -> Self {
        Self::CannotSign {
            key,
            node: leader,
            reason: format!("{WITHHELD_BLOCK_MARKER}: {obstacle}"),
            is_transient: false,
        }
    }

    pub(super) fn describe(&self) -> ErrorDescription {
        // Octez retries only after a 502, so use that status if the cause may pass soon, or if a
        // load balancer may find a node that it doesn't affect.
        let (status, reason) = match self {
            Self::NoLeader { .. } => (StatusCode::BAD_GATEWAY, Reason::NoLeader),
            Self::NotLeader { .. } => (StatusCode::BAD_GATEWAY, Reason::NotLeader),
            Self::TimedOut => (StatusCode::BAD_GATEWAY, Reason::Timeout),
            Self::Stopped { .. } => (StatusCode::BAD_GATEWAY, Reason::Stopped),
            Self::CannotSign {
                is_transient: true, ..
            } => (StatusCode::BAD_GATEWAY, Reason::CannotSign),
            Self::CannotSign { .. } => (StatusCode::INTERNAL_SERVER_ERROR, Reason::CannotSign),
            Self::Overloaded(_) => (StatusCode::BAD_GATEWAY, Reason::Overloaded),
            Self::StatesDiffer { .. } => (StatusCode::BAD_GATEWAY, Reason::StatesDiffer),
            Self::LostClusterSigns { .. } => (StatusCode::BAD_GATEWAY, Reason::LostClusterSigns),
            Self::Internal { .. } => (StatusCode::INTERNAL_SERVER_ERROR, Reason::InternalError),
        };

        ErrorDescription {
            status,
            reason,
            text: self.to_string(),
        }
    }
}

fn advise_on_key(reason: &str, is_transient: bool) -> &'static str {
    if is_transient {
        "try again"
    } else if reason.starts_with(WITHHELD_BLOCK_MARKER) {
        "run `quorate status`"
    } else {
        "run `quorate key check`"
    }
}

fn describe_wait(waited_ms: u64) -> String {
    match waited_ms {
        0 => String::new(),
        _ => format!(" after {waited_ms} ms"),
    }
}

fn describe_leader(leader: Option<NodeId>) -> String {
    match leader {
        Some(leader) => format!("node {leader} is the leader, not this one"),
        None => "this node is not the leader, and no leader is known".to_owned(),
    }
}

impl From<CommitError> for Failed {
    fn from(error: CommitError) -> Self {
        match error {
            // A deposed leader doesn't know whether its entry was committed. Either way, it is safe
            // for the next leader to decide the same message again (P3).
            CommitError::NotLeader { leader } | CommitError::LostLeadership { leader } => {
                Self::NotLeader { leader }
            }
            CommitError::TimedOut => Self::TimedOut,
            CommitError::Stopped { reason } => Self::Stopped { reason },
        }
    }
}
