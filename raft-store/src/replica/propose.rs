//! Runs Raft writes and read barriers with a deadline, and translates openraft's errors.

use std::time::Duration;

use openraft::ReadPolicy;
use openraft::errors::{
    ClientWriteError, Fatal, ForwardReason, ForwardToLeader, LinearizableReadError, RaftError,
};
use rules::NodeId;
use rules::command::{Action, ApplyOutcome, Proposal};
use serde::{Deserialize, Serialize};
use tezos::sanitize::deserialize_line;
use tokio::time::{Instant, sleep, timeout_at};

use super::Replica;
use crate::types::{EntryId, Types};

/// How long a leader without a quorum waits between attempts. Waiting for openraft's state to
/// change instead would spin, because each attempt wakes openraft up.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

fn not_leader_message(leader: Option<NodeId>) -> String {
    match leader {
        Some(leader) => format!("this node is not the leader; node {leader} is"),
        None => "there is no leader; use another node, or check that a majority of the nodes are running".to_owned(),
    }
}

/// A failure to reach a decision. Except after `NotLeader`, the entry may have been committed or
/// may still be committed later, so callers must not treat this as a refusal.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum CommitError {
    /// This node is not the leader, and proposed nothing.
    #[error("{}", not_leader_message(*leader))]
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// This node lost leadership before the entry was committed.
    #[error("this node lost leadership; the entry may or may not have been committed")]
    LostLeadership {
        /// The new leader, if this node knows it.
        leader: Option<NodeId>,
    },
    #[error("timed out waiting for a quorum; the entry may or may not have been committed")]
    TimedOut,
    /// Raft has shut down on this node, or produced a result that should be impossible.
    #[error("this node has stopped: {reason}")]
    Stopped {
        #[serde(deserialize_with = "deserialize_line")]
        reason: String,
    },
}

/// A committed entry and its outcome.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Committed {
    pub entry: EntryId,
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

        let write = async {
            loop {
                match self.raft.client_write(proposal.clone()).await {
                    Ok(response) => {
                        return Ok(Committed {
                            entry: response.log_id.into(),
                            outcome: response.data,
                        });
                    }
                    // No quorum has acknowledged this leader recently. Nothing was appended, so a
                    // retry can't duplicate the entry.
                    Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))
                        if is_unconfirmed_leader(&forward) =>
                    {
                        sleep(RETRY_INTERVAL).await;
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        };

        timeout_at(deadline, write)
            .await
            .unwrap_or(Err(CommitError::TimedOut))
    }

    /// Waits until this node has applied the entry at `index`, which another node committed.
    /// Returns whether it has done so by `deadline`.
    pub async fn wait_until_applied(&self, index: u64, deadline: Instant) -> bool {
        let remaining = deadline.saturating_duration_since(Instant::now());
        self.raft
            .wait(Some(remaining))
            .applied_index_at_least(Some(index), "committed elsewhere")
            .await
            .is_ok()
    }

    /// Waits until a quorum has confirmed this node's leadership, and the node has applied
    /// everything that was committed before the call.
    ///
    /// Any final decision that rests on the local state must follow this barrier, because that
    /// state could be stale. A grant needs no barrier, since it comes from a commit.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<(), CommitError> {
        let barrier = async {
            loop {
                match self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
                    Ok(_read_index) => return Ok(()),
                    Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))
                        if !is_unconfirmed_leader(&forward) =>
                    {
                        return Err(CommitError::NotLeader {
                            leader: forward.leader_id,
                        });
                    }
                    // A quorum could still become reachable before the deadline.
                    Err(RaftError::APIError(
                        LinearizableReadError::ForwardToLeader(_)
                        | LinearizableReadError::QuorumNotEnough(_),
                    )) => sleep(RETRY_INTERVAL).await,
                    Err(RaftError::Fatal(error)) => return Err(error.into()),
                }
            }
        };

        timeout_at(deadline, barrier)
            .await
            .unwrap_or(Err(CommitError::TimedOut))
    }
}

/// Returns whether this node is the leader, but no quorum has acknowledged it recently.
fn is_unconfirmed_leader(forward: &ForwardToLeader<Types>) -> bool {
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
            // We propose neither membership changes nor conditional writes here.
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
