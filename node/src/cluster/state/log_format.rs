//! Raises the cluster's log format to the one that this version [writes](WRITTEN_FORMAT).
//!
//! Every node that can be our peer reads that format, so there is nothing to negotiate.

use raft_store::replica::{CommitError, Committed, Replica};
use rules::command::{OperatorCommand, WRITTEN_FORMAT};

use crate::cluster::{Context, after};

/// Returns the command that raises the format, unless the cluster already has it.
pub(super) fn pending_activation(replica: &Replica) -> Option<OperatorCommand> {
    let format = WRITTEN_FORMAT;
    (replica.state().format < format).then_some(OperatorCommand::Format { format })
}

/// Raises the format of a cluster that gets no commands. Only for the leader.
pub(in crate::cluster) async fn activate(context: &Context, replica: &Replica) {
    if let Some(command) = pending_activation(replica) {
        let deadline = after(context.times.deadline);
        log_activation(&replica.propose(command, deadline).await);
    }
}

pub(super) fn log_activation(result: &Result<Committed, CommitError>) {
    let format = WRITTEN_FORMAT;
    match result {
        Ok(committed) => {
            tracing::info!(format, entry = %committed.entry, "activated a new log format");
        }
        Err(error) => tracing::info!(format, %error, "the new log format is not committed yet"),
    }
}
