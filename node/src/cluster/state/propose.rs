//! Gives any node consistent access to the replicated state, by going through the leader: proposals
//! for writing, and read barriers for reading.

use raft_store::replica::{CommitError, Committed};
use rules::NodeId;
use rules::command::OperatorCommand;
use tokio::time::{Instant, sleep, timeout_at};

use super::log_format::{log_activation, pending_activation};
use crate::cluster::Cluster;
use crate::cluster::deadline::{after, time_left};
use crate::cluster::forwarding::ForwardedAction;
use crate::cluster::raft::node::RaftNode;
use crate::peers::transport::CallError;

impl Cluster {
    /// Commits an operator's command, after raising the log format if the leader hasn't yet.
    ///
    /// **Invariant:** the format comes first, because the command that authorizes a second baker
    /// records what the first one has already received.
    ///
    /// This also waits, up to `deadline`, for this node to apply the command, so that the
    /// operator's next request sees the result.
    ///
    /// # Errors
    /// After an error, the command may or may not be committed. Retrying is safe, because the
    /// command names the generation that it applies to.
    pub async fn propose(
        &self,
        command: OperatorCommand,
        deadline: Instant,
    ) -> Result<Committed, CommitError> {
        let (raft_node, _) = self.raft_node_and_leader(deadline).await?;
        if let Some(activation) = pending_activation(&raft_node.replica) {
            let result = self.commit(activation, deadline).await;
            log_activation(&result);
            result?;
        }
        self.commit(command, deadline).await
    }

    /// Commits a command through the current leader, following leader changes until `deadline`.
    async fn commit(
        &self,
        command: OperatorCommand,
        deadline: Instant,
    ) -> Result<Committed, CommitError> {
        let mut view = self.view();
        loop {
            let (raft_node, leader) = self.raft_node_and_leader(deadline).await?;
            let result = if leader == raft_node.binding.me {
                raft_node.replica.propose(command.clone(), deadline).await
            } else {
                let proposal = ForwardedAction::Propose(command.clone());
                match self.call(leader, proposal, time_left(deadline)).await {
                    Ok(result) => result,
                    Err(CallError::NotHandled(_)) => Err(CommitError::NotLeader { leader: None }),
                    Err(CallError::Unknown(_)) => Err(CommitError::TimedOut),
                }
            };

            match result {
                Ok(committed) => {
                    let index = committed.entry.index;
                    // The command is committed even if this wait times out, so ignore the result.
                    raft_node.replica.wait_until_applied(index, deadline).await;
                    return Ok(committed);
                }
                // Nothing was proposed, so it's safe to try again.
                Err(CommitError::NotLeader { .. }) if Instant::now() < deadline => {
                    let retry_at = after(self.0.context.times.heartbeat).min(deadline);
                    let new_leader =
                        view.wait_for(|view| view.leader.is_some_and(|id| id != leader));
                    timeout_at(retry_at, new_leader).await.ok();
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until this node has applied every entry that was committed before the call.
    ///
    /// A node can't tell on its own whether its state is stale. It gets the index to wait for from
    /// the leader, which first confirms with a quorum that it still leads.
    ///
    /// # Errors
    /// Fails if there is no confirmed leader or `deadline` passes. The state may then be stale.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<(), CommitError> {
        let (raft_node, leader) = self.raft_node_and_leader(deadline).await?;
        if leader == raft_node.binding.me {
            return raft_node.replica.read_barrier(deadline).await;
        }

        let response: Result<Option<u64>, CommitError> = self
            .call(leader, ForwardedAction::ReadBarrier, time_left(deadline))
            .await
            .unwrap_or(Err(CommitError::NotLeader { leader: None }));
        // A leader that has applied nothing leaves nothing to wait for.
        let Some(index) = response? else {
            return Ok(());
        };

        let is_applied = raft_node.replica.wait_until_applied(index, deadline).await;
        if !is_applied {
            return Err(CommitError::TimedOut);
        }
        Ok(())
    }

    /// Retries [`Self::read_barrier`] until `deadline`, so that a change of leader doesn't make it
    /// fail.
    pub(crate) async fn catch_up(&self, deadline: Instant) -> Result<(), CommitError> {
        loop {
            let result = self.read_barrier(deadline).await;
            if result.is_ok() || Instant::now() >= deadline {
                return result;
            }
            sleep(self.0.context.times.heartbeat).await;
        }
    }

    async fn raft_node_and_leader(
        &self,
        deadline: Instant,
    ) -> Result<(&RaftNode, NodeId), CommitError> {
        let leader = self.wait_for_leader(deadline).await;
        match (self.0.context.joined(), leader) {
            (Ok(raft_node), Some(leader)) => Ok((raft_node, leader)),
            _ => Err(CommitError::NotLeader { leader: None }),
        }
    }
}
