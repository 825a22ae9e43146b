//! Maps Raft and storage failures to exit codes, which determine whether systemd restarts the node.

use openraft::errors::Fatal;
use raft_store::types::Types;

use crate::exit::{Exit, ExitError};

/// Returns the error to exit with after Raft has stopped without being asked to.
///
/// A panic is a crash, after which systemd restarts the node. It is no evidence that this node has
/// lost data: the store, the rollback guard and the peers detect that themselves, and check again
/// after the restart.
pub(super) fn exit_error(fatal: &Fatal<Types>) -> ExitError {
    match fatal {
        Fatal::StorageError(error) => storage_error(format!("Raft stopped: {error}")),
        // Openraft reports a panic in its state machine's task as `Stopped`.
        Fatal::Panicked | Fatal::Stopped => {
            ExitError::failed("Raft crashed; restart this node, and report the error logged above")
        }
    }
}

/// Returns the error for a store that has failed. Openraft keeps the cause of a `StorageError`
/// private, so only the text shows whether it is an I/O error. All others are damaged files or
/// entries.
pub(super) fn storage_error(message: String) -> ExitError {
    let is_io = message.contains("os error") || message.contains("IO error");
    ExitError::new(if is_io { Exit::Io } else { Exit::Damaged }, message)
}

#[cfg(test)]
mod tests {
    use openraft::StorageError;
    use openraft::type_config::TypeConfigExt as _;

    use super::*;

    fn exit_after(cause: &str) -> Exit {
        let error = StorageError::write_state_machine(Types::err_from_string(cause));
        exit_error(&Fatal::StorageError(error)).exit
    }

    #[test]
    fn only_damaged_data_prevents_a_restart() {
        assert_eq!(exit_error(&Fatal::Panicked).exit, Exit::Failed);
        assert_eq!(exit_error(&Fatal::Stopped).exit, Exit::Failed);
        assert_eq!(
            exit_after("No space left on device (os error 28)"),
            Exit::Io
        );
        assert_eq!(
            exit_after("entries are missing before log entry 7"),
            Exit::Damaged
        );
    }
}
