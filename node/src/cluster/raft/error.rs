//! Maps Raft and storage failures to exit codes, which determine whether systemd restarts the node.

use openraft::errors::Fatal;
use raft_store::database::Log;
use raft_store::types::Types;

use crate::exit::{Cause, ExitError};

/// Returns the error to exit with after Raft has stopped without being asked to.
///
/// A panic is a crash, after which systemd restarts the node. It is no evidence that this node has
/// lost data: the store, the rollback guard and the peers detect that themselves, and check again
/// after the restart.
pub(in crate::cluster) fn exit_error(fatal: &Fatal<Types>, log: &Log) -> ExitError {
    match fatal {
        Fatal::StorageError(error) => {
            // If the store didn't fail, openraft itself has found its contents to be inconsistent.
            let cause = log.failure().unwrap_or(Cause::DataDamaged);
            ExitError::storage(cause, format!("Raft stopped: {error}"))
        }
        // Openraft reports a panic in its state machine's task as `Stopped`.
        Fatal::Panicked | Fatal::Stopped => {
            ExitError::failed("Raft crashed; restart this node, and report the error logged above")
        }
    }
}
