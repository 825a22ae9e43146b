//! Fatal errors and the exit codes that they map to.

use std::fmt::Display;
use std::io;

use hsm::{HsmError, HsmErrorKind};
pub use raft_store::cause::Cause;
use raft_store::data_dir::{DataDirError, REPLACE_ADVICE};
use raft_store::disk::FileError;
use status::manual;
use tezos::RandomnessError;
use tezos::sanitize::shell_quote;

/// An exit code, following `sysexits.h`. The systemd unit doesn't restart the node after 64, 65, 66
/// or 77, because it would only fail the same way again.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Exit {
    /// The command was refused or failed.
    Failed,
    /// The command line or the configuration is wrong (`EX_USAGE`).
    Config,
    /// The data on disk is damaged (`EX_DATAERR`).
    Damaged,
    /// The data directory is missing, or belongs to another node or cluster (`EX_NOINPUT`).
    Identity,
    /// An I/O error, such as a failed disk, an unreachable HSM or a port in use (`EX_IOERR`).
    Io,
    /// A password is missing or wrong (`EX_NOPERM`).
    Password,
}

impl Exit {
    /// Every exit code. A test checks that the manual explains each of these.
    pub const ALL: [Self; 6] = [
        Self::Failed,
        Self::Config,
        Self::Damaged,
        Self::Identity,
        Self::Io,
        Self::Password,
    ];

    pub const fn code(self) -> u8 {
        match self {
            Self::Failed => 1,
            Self::Config => 64,
            Self::Damaged => 65,
            Self::Identity => 66,
            Self::Io => 74,
            Self::Password => 77,
        }
    }
}

/// An error that ends the process.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct ExitError {
    pub exit: Exit,
    pub cause: Cause,
    /// What went wrong and how to fix it, possibly on several lines.
    pub message: String,
}

impl ExitError {
    /// Returns the error for a command that only root can run.
    pub fn needs_root() -> Self {
        let words: Vec<_> = std::env::args_os().skip(1).map(shell_quote).collect();
        let message = format!(
            "this command requires root. Run: sudo quorate {}",
            words.join(" ")
        );
        Self::new(Exit::Config, message)
    }

    pub fn new(exit: Exit, message: impl Display) -> Self {
        Self {
            exit,
            cause: Cause::Other,
            message: message.to_string(),
        }
    }

    #[must_use]
    pub fn with_cause(self, cause: Cause) -> Self {
        Self { cause, ..self }
    }

    /// Creates the error for a failure of the log or the state machine.
    pub fn from_storage(error: io::Error) -> Self {
        Self::storage(Cause::of_storage(&error), error)
    }

    /// Creates the error for a node whose data is unusable, and adds the advice for `cause`.
    pub(crate) fn storage(cause: Cause, evidence: impl Display) -> Self {
        let message = match cause {
            Cause::Other => return Self::new(Exit::Io, evidence),
            Cause::DataDamaged | Cause::Distrusted => format!(
                "{evidence}; starting this node could lead to double signing. Never restore its \
                 data directory or copy one from another node. If the data is lost, leave this node \
                 stopped, and {REPLACE_ADVICE}"
            ),
            Cause::HistoryLost => format!(
                "the other nodes have lost committed log entries, so they may have double signed \
                 and undone operator commands ({evidence}). Keep this node's data, which is \
                 intact, and follow {}",
                manual::section("troubleshooting", "Lost history")
            ),
            Cause::NewerFormat | Cause::Removed => evidence.to_string(),
        };
        Self::new(Exit::Damaged, message).with_cause(cause)
    }

    /// Creates an error with [`Exit::Failed`].
    pub fn failed(message: impl Display) -> Self {
        Self::new(Exit::Failed, message)
    }

    /// Creates an error with [`Exit::Io`], from a message that says what we were doing.
    ///
    /// This doesn't accept a bare [`io::Error`], whose "Permission denied" would tell the operator
    /// nothing. For a file, convert a [`FileError`] instead.
    pub fn io(message: impl Into<String>) -> Self {
        Self::new(Exit::Io, message.into())
    }
}

impl From<FileError> for ExitError {
    fn from(error: FileError) -> Self {
        Self::new(Exit::Io, error)
    }
}

impl From<RandomnessError> for ExitError {
    fn from(error: RandomnessError) -> Self {
        Self::new(Exit::Io, error)
    }
}

impl From<getrandom::Error> for ExitError {
    fn from(error: getrandom::Error) -> Self {
        RandomnessError::Source(error).into()
    }
}

impl From<HsmError> for ExitError {
    fn from(error: HsmError) -> Self {
        let exit = match error.kind {
            HsmErrorKind::PinRejected | HsmErrorKind::PinLocked => Exit::Password,
            HsmErrorKind::Unusable => Exit::Failed,
            HsmErrorKind::Session
            | HsmErrorKind::Device
            | HsmErrorKind::LoginUnclear
            | HsmErrorKind::Process
            | HsmErrorKind::TimedOut => Exit::Io,
        };
        Self::new(exit, error.message)
    }
}

impl From<DataDirError> for ExitError {
    fn from(error: DataDirError) -> Self {
        let exit = match error.exit_code() {
            65 => Exit::Damaged,
            66 => Exit::Identity,
            _ => Exit::Io,
        };
        Self {
            exit,
            ..Self::storage(error.cause(), error)
        }
    }
}
