//! Failures: the status, label and text of each. No text says that a message was not signed,
//! because the outcome may be unknown (R15).

use hyper::StatusCode;
use raft_store::replica::CommitError;
use serde::{Deserialize, Serialize};
use status::Reason;
use tezos::PublicKeyHash;
use tezos::printed::read_line;

use crate::admission::AdmissionError;

/// Why there is no decision, or no signature for one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failed {
    /// This node knows of no leader.
    #[error(
        "no leader{}; try again, and check the nodes with `quorate cluster status`",
        after(*waited_ms)
    )]
    NoLeader {
        /// How long the request waited for one, in milliseconds. It is 0 if an earlier request has
        /// already waited as long as an election takes.
        waited_ms: u64,
    },
    /// The node that was to decide is not the leader. The node that got the request tries the next
    /// one.
    #[error("{}; try again", not_leader(*leader))]
    NotLeader {
        /// The leader, if the node knows one.
        leader: Option<u64>,
    },
    /// The deadline passed.
    #[error(
        "timed out waiting for a majority, so it is unknown whether the message was signed; it is safe to send it \
         again"
    )]
    TimedOut,
    /// This node has left consensus permanently.
    #[error("this node has stopped: {reason}; use another node")]
    Stopped {
        /// Why.
        #[serde(deserialize_with = "read_line")]
        reason: String,
    },
    /// The leader cannot sign with this key.
    #[error(
        "node {node} leads but cannot sign with key {key}: {reason}; {}",
        if *soon { "try again" } else { "run `quorate key check`" }
    )]
    CannotSign {
        /// The key.
        key: PublicKeyHash,
        /// The leader.
        node: u64,
        /// Why not; never a secret.
        #[serde(deserialize_with = "read_line")]
        reason: String,
        /// Whether the same request may soon succeed: a node that can sign is about to become the
        /// leader, or the token of this one may be restarting.
        soon: bool,
    },
    /// The number of requests in progress is at its limit.
    #[error(
        "overloaded: {} requests{} in progress; try again later",
        .0.limit,
        if .0.for_one { " for this key" } else { "" }
    )]
    Overloaded(AdmissionError),
    /// Another voter has a different state than the leader, and no majority shows which is right.
    #[error(
        "node {node} has another state than the leader at entry {entry}; start the other nodes, which show which \
         one is right"
    )]
    StatesDiffer {
        /// The other voter.
        node: u64,
        /// The entry at which the states differ.
        entry: u64,
    },
    /// A task of this node ended without a reply, because of a bug.
    #[error(
        "internal error in {place}, so it is unknown whether the message was signed; it is safe to send it again"
    )]
    Internal {
        /// Where.
        #[serde(deserialize_with = "read_line")]
        place: String,
    },
    /// Another cluster may sign the same levels.
    #[error("{reason}")]
    LostClusterSigns {
        /// Which nodes, and what to do.
        #[serde(deserialize_with = "read_line")]
        reason: String,
    },
}

impl Failed {
    /// Returns the status, the label for logs and metrics, and the text for the baker's log.
    ///
    /// Octez repeats a request only after 502. So that is the status whenever another node, or this
    /// one a little later, may reply.
    pub(super) fn describe(&self) -> (StatusCode, Reason, String) {
        let (status, label) = match self {
            Self::NoLeader { .. } => (StatusCode::BAD_GATEWAY, Reason::NoLeader),
            Self::NotLeader { .. } => (StatusCode::BAD_GATEWAY, Reason::NotLeader),
            Self::TimedOut => (StatusCode::BAD_GATEWAY, Reason::Timeout),
            Self::Stopped { .. } => (StatusCode::BAD_GATEWAY, Reason::Stopped),
            Self::CannotSign { soon: true, .. } => (StatusCode::BAD_GATEWAY, Reason::CannotSign),
            Self::CannotSign { .. } => (StatusCode::INTERNAL_SERVER_ERROR, Reason::CannotSign),
            Self::Overloaded(_) => (StatusCode::BAD_GATEWAY, Reason::Overloaded),
            Self::StatesDiffer { .. } => (StatusCode::BAD_GATEWAY, Reason::StatesDiffer),
            Self::LostClusterSigns { .. } => (StatusCode::BAD_GATEWAY, Reason::LostClusterSigns),
            Self::Internal { .. } => (StatusCode::INTERNAL_SERVER_ERROR, Reason::InternalError),
        };
        (status, label, self.to_string())
    }
}

fn after(waited_ms: u64) -> String {
    match waited_ms {
        0 => String::new(),
        _ => format!(" after {waited_ms} ms"),
    }
}

fn not_leader(leader: Option<u64>) -> String {
    match leader {
        Some(leader) => format!("node {leader} is the leader, not this one"),
        None => "this node is not the leader and knows none".to_owned(),
    }
}

/// A deposed leader does not know whether the entry was committed. The next leader decides about
/// the same message again, which is safe (P3).
impl From<CommitError> for Failed {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::NotLeader { leader } | CommitError::LostLeadership { leader } => {
                Self::NotLeader { leader }
            }
            CommitError::TimedOut => Self::TimedOut,
            CommitError::Stopped { reason } => Self::Stopped { reason },
        }
    }
}
