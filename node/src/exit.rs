//! The exit codes of the process.

use std::fmt::Display;

use hsm::{HsmError, HsmErrorKind};
use raft_store::data_dir::DataDirError;

/// An exit code, after `sysexits.h`. The systemd unit does not restart on 64, 65, 66 and 77,
/// because the same error would follow.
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
    /// The disk failed (`EX_IOERR`).
    Io,
    /// A password is missing or wrong (`EX_NOPERM`).
    Password,
}

impl Exit {
    /// Returns the number.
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
#[error("{what}")]
pub struct ExitError {
    /// What the process exits with.
    pub exit: Exit,
    /// What is wrong and what to do. May have several lines.
    pub what: String,
}

impl ExitError {
    /// Creates an error with this exit code.
    pub fn new(exit: Exit, what: impl Display) -> Self {
        let what = what.to_string();
        Self { exit, what }
    }

    /// Creates an error with [`Exit::Failed`].
    pub fn failed(what: impl Display) -> Self {
        Self::new(Exit::Failed, what)
    }

    /// Creates an error with [`Exit::Io`].
    pub fn io(what: impl Display) -> Self {
        Self::new(Exit::Io, what)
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
        Self::new(exit, error.what)
    }
}

impl From<DataDirError> for ExitError {
    fn from(error: DataDirError) -> Self {
        let exit = match error.exit_code() {
            65 => Exit::Damaged,
            66 => Exit::Identity,
            _ => Exit::Io,
        };
        Self::new(exit, error)
    }
}
