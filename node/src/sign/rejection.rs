//! The error of every step that a leader takes to sign a request.

use raft_store::replica::CommitError;
use rules::command::Refusal;

use crate::request::reply::Failed;

/// Why a request gets no signature. The two cases get different replies (P4).
///
/// A refusal is sent as a failure only if the baker should try elsewhere, because a competing cluster
/// serves the key or this node has retired.
#[derive(Debug)]
pub(super) enum Rejection {
    /// Quorate decided not to sign.
    Refused(Refusal),
    /// Quorate couldn't reach or carry out a decision.
    Failed(Failed),
}

impl From<Refusal> for Rejection {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<Failed> for Rejection {
    fn from(failed: Failed) -> Self {
        Self::Failed(failed)
    }
}

impl From<CommitError> for Rejection {
    fn from(error: CommitError) -> Self {
        Self::Failed(error.into())
    }
}
