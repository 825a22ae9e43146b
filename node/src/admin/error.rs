//! Converts errors into responses of the admin socket, adding advice for the operator.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use raft_store::replica::CommitError;
use rules::command::Refusal;

use super::types::ErrorBody;
use crate::exit::ExitError;

#[derive(Debug)]
pub(super) struct ApiError {
    status: StatusCode,
    error: String,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, error: impl Into<String>) -> Self {
        Self {
            status,
            error: error.into(),
        }
    }

    /// The request can't be carried out in the current state of the node or cluster.
    pub(super) fn conflict(error: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, error)
    }

    pub(super) fn no_cluster() -> Self {
        Self::conflict("this node is not in a cluster yet; run `quorate cluster bootstrap`")
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.status, Json(ErrorBody { error: self.error })).into_response()
    }
}

impl From<ExitError> for ApiError {
    fn from(error: ExitError) -> Self {
        Self::conflict(error.to_string())
    }
}

impl From<CommitError> for ApiError {
    fn from(unavailable: CommitError) -> Self {
        let advice = match &unavailable {
            CommitError::NotLeader { .. } => {
                "nothing was changed; check `quorate status` and try again"
            }
            CommitError::LostLeadership { .. } | CommitError::TimedOut => {
                "run `quorate key list` to see whether the change was applied; it is safe to run \
                 the command again"
            }
            CommitError::Stopped { .. } => {
                "check this node's log, and run the command on another node"
            }
        };
        Self::new(StatusCode::BAD_GATEWAY, format!("{unavailable}; {advice}"))
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        Self::conflict(explain_refusal(&refusal))
    }
}

/// Returns the error for a command that the replicated state machine refuses.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "most refusals need no advice"
)]
pub fn explain_refusal(refusal: &Refusal) -> String {
    let advice = match refusal {
        Refusal::UnknownKey => "; enroll it with `quorate key enroll`",
        Refusal::Generation { .. } => {
            "; the key was modified in the meantime: review it with `quorate key list`, then \
                 run the command again"
        }
        Refusal::AlreadyEnrolled => "; change it with `quorate key edit`",
        Refusal::ImportIntoEnabled => "; run `quorate key disable` first",
        Refusal::FirstLevelTooLow { .. } => "; use a level above the high watermark",
        Refusal::NodeRemoved { .. } => "; create a new data directory with `quorate init --join`",
        Refusal::UnknownNode { .. } => "; see `quorate cluster status`",
        Refusal::ClusterSize { joining, .. } if joining.is_empty() => {
            "; replace a node with `quorate cluster replace`, or add or remove two nodes at \
                 once"
        }
        Refusal::ClusterSize { .. } => {
            "; another change is in progress: see `quorate status`. If a new node will \
                 never join, replace it too"
        }
        _ => "",
    };
    format!("refused: {refusal}{advice}")
}
