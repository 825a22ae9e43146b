//! Commits entries through this node within a deadline.

use std::time::Duration;

use openraft::ReadPolicy;
use openraft::errors::{
    ClientWriteError, Fatal, ForwardReason, ForwardToLeader, LinearizableReadError, RaftError,
};
use rules::command::{Action, ApplyOutcome, Proposal};
use serde::{Deserialize, Serialize};
use tezos::printed::read_line;
use tokio::time::{Instant, sleep, timeout_at};

use super::Replica;
use crate::types::{EntryId, Types};

/// How long a leader without a majority waits before it tries again. Each try wakes consensus, so
/// waiting for a change of consensus instead would spin.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

fn not_leader_message(leader: Option<u64>) -> String {
    match leader {
        Some(leader) => format!("node {leader} is the leader, not this one"),
        None => "there is no leader; check that a majority of the nodes is running".to_owned(),
    }
}

/// A failure to decide. The entry may be committed or not, now or later, unless the text says more.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum CommitError {
    /// This node is not the leader, and proposed nothing.
    #[error("{}", not_leader_message(*leader))]
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<u64>,
    },
    /// This node lost leadership before the entry was committed.
    #[error("this node lost leadership, so it is unknown whether the entry is committed")]
    LostLeadership {
        /// The new leader, if this node knows it.
        leader: Option<u64>,
    },
    /// The deadline has passed.
    #[error("timed out waiting for a majority, so it is unknown whether the entry is committed")]
    TimedOut,
    /// Consensus on this node has stopped.
    #[error("this node has stopped: {reason}")]
    Stopped {
        /// The reason.
        #[serde(deserialize_with = "read_line")]
        reason: String,
    },
}

/// A committed entry and its outcome.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Committed {
    /// The entry.
    pub entry: EntryId,
    /// The result of applying it.
    pub outcome: ApplyOutcome,
}

impl Replica {
    /// Proposes `action` and waits until this node has applied it.
    pub(super) async fn commit(
        &self,
        action: Action,
        deadline: Instant,
    ) -> Result<Committed, CommitError> {
        #[cfg(feature = "mutants")]
        if let Some(result) = self.commit_with_mutant(&action, deadline).await {
            return result;
        }
        self.commit_action(action, deadline).await
    }

    pub(super) async fn commit_action(
        &self,
        action: Action,
        deadline: Instant,
    ) -> Result<Committed, CommitError> {
        let proposal = Proposal {
            at_s: (self.clock)().as_secs(),
            action,
        };
        let committed = async {
            loop {
                match self.raft.client_write(proposal.clone()).await {
                    Ok(response) => {
                        return Ok(Committed {
                            entry: response.log_id.into(),
                            outcome: response.data,
                        });
                    }
                    // No majority has confirmed this leader yet, and nothing was appended.
                    Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))
                        if is_unconfirmed(&forward) =>
                    {
                        sleep(RETRY_INTERVAL).await;
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        };
        timeout_at(deadline, committed)
            .await
            .unwrap_or(Err(CommitError::TimedOut))
    }

    /// Waits until this node has applied the entry at `index`, which another node committed.
    /// Returns whether it has done so by `deadline`.
    pub async fn applied(&self, index: u64, deadline: Instant) -> bool {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let applied = self.raft.wait(Some(remaining));
        let applied = applied.applied_index_at_least(Some(index), "committed elsewhere");
        applied.await.is_ok()
    }

    /// Confirms this node's state: waits until a majority has confirmed that it leads, and it has
    /// applied everything that was committed before the call. A refusal that rests on this node's
    /// state must be checked again after that (P4). A grant never needs it.
    pub async fn confirm(&self, deadline: Instant) -> Result<(), CommitError> {
        let confirmed = async {
            loop {
                match self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
                    Ok(_read_index) => return Ok(()),
                    Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))
                        if !is_unconfirmed(&forward) =>
                    {
                        return Err(CommitError::NotLeader {
                            leader: forward.leader_id,
                        });
                    }
                    // The next try may find a majority.
                    Err(RaftError::APIError(
                        LinearizableReadError::ForwardToLeader(_)
                        | LinearizableReadError::QuorumNotEnough(_),
                    )) => sleep(RETRY_INTERVAL).await,
                    Err(RaftError::Fatal(error)) => return Err(error.into()),
                }
            }
        };
        timeout_at(deadline, confirmed)
            .await
            .unwrap_or(Err(CommitError::TimedOut))
    }
}

fn is_unconfirmed(forward: &ForwardToLeader<Types>) -> bool {
    forward.reason == ForwardReason::LeaseExpired
}

impl From<RaftError<Types, ClientWriteError<Types>>> for CommitError {
    fn from(error: RaftError<Types, ClientWriteError<Types>>) -> Self {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => Self::NotLeader {
                leader: forward.leader_id,
            },
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(forward)) => {
                Self::LostLeadership {
                    leader: forward.leader_id,
                }
            }
            // Only changes of the membership and writes with a precondition get these.
            RaftError::APIError(
                error @ (ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_)),
            ) => Self::Stopped {
                reason: format!("unexpected error: {error}"),
            },
            RaftError::Fatal(error) => error.into(),
        }
    }
}

impl From<Fatal<Types>> for CommitError {
    fn from(error: Fatal<Types>) -> Self {
        Self::Stopped {
            reason: error.to_string(),
        }
    }
}
