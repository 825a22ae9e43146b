//! Errors of creating and opening a data directory. Each text ends with what to do.

use std::io;
use std::path::{Path, PathBuf};

use rules::member::Fingerprint;

use super::DataDir;
use crate::database::StoreError;
use crate::disk::EXIT_IO;
use crate::rollback_guard::RollbackError;

/// The data is damaged (`EX_DATAERR`).
const EXIT_DAMAGED: u8 = 65;
/// The data directory is missing or cannot be used here (`EX_NOINPUT`).
const EXIT_IDENTITY: u8 = 66;

/// What an operator can do on a machine whose node can never sign again.
pub const CREATE_AGAIN: &str =
    "create a new node here with `quorate init --again --join ADDRESS#FINGERPRINT`";

const MUST_NOT_SIGN: &str = "this node must not sign. Never copy a data directory from another node. \
                             If this disk lost its data, leave this node stopped";

/// A data directory that cannot be created or opened.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The directory is missing or empty.
    #[error(
        "{0}: no node here; check that its disk is mounted, or run `quorate init` for a new node"
    )]
    Empty(PathBuf),
    /// The directory has other content.
    #[error("{path}: not a Quorate data directory, it contains {found}")]
    NotADataDir { path: PathBuf, found: String },
    /// `quorate init` has not finished.
    #[error("{0}: `quorate init` was interrupted; run it again")]
    InitIncomplete(PathBuf),
    /// `quorate init` has been run before.
    #[error("{0}: already contains a node; start it with `quorate node`")]
    Exists(PathBuf),
    /// The file system can lose data that was fsynced. `reason` says why, and what to do.
    #[error("{path}: {reason}")]
    UnsuitableFilesystem { path: PathBuf, reason: String },
    /// The node was removed from its cluster.
    #[error(
        "{0}: this node was removed from its cluster and cannot return; delete it with `quorate erase`, \
         or {CREATE_AGAIN}"
    )]
    RemovedFromCluster(PathBuf),
    /// The peers have seen newer data of the node.
    #[error(
        "{0}: other nodes have seen newer data of this node, so this directory was restored or its \
         disk lost data; leave it stopped, or {CREATE_AGAIN}"
    )]
    Outdated(PathBuf),
    /// The node belongs to another cluster, or to one with other members.
    #[error("{path}: belongs to cluster {cluster}, not {requested}; see `quorate cluster status`")]
    OtherCluster {
        path: PathBuf,
        cluster: String,
        /// The requested id. It is the same if only the members differ.
        requested: String,
    },
    /// The node has another fingerprint than the member with its id.
    #[error(
        "{path}: this node's fingerprint is {own}, which is not that of member {id}; \
         compare it with the output of `quorate init`"
    )]
    NotAMember {
        path: PathBuf,
        id: u64,
        own: Fingerprint,
    },
    /// Another process has opened the directory.
    #[error("{0}: in use by another process; stop that first")]
    Locked(PathBuf),
    /// A file is missing or damaged.
    #[error("{path}: {reason}; {MUST_NOT_SIGN}, or {CREATE_AGAIN}")]
    Damaged { path: PathBuf, reason: String },
    /// The second copy of the rollback guard is missing, and perhaps its whole volume.
    #[error(
        "{0}: the copy of the rollback guard is missing; mount its volume, which `rollback_guard_file` \
         names. If the file is lost, {CREATE_AGAIN}"
    )]
    MirrorMissing(PathBuf),
    /// The database is missing or damaged.
    #[error("{0}; {MUST_NOT_SIGN}, or {CREATE_AGAIN}")]
    Store(StoreError),
    /// The database lost data that its rollback guard has seen.
    #[error(
        "{path}: the database is older than its rollback guard: {error}; {MUST_NOT_SIGN}, or {CREATE_AGAIN}"
    )]
    RolledBack { path: PathBuf, error: RollbackError },
    /// An error of the disk.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl DataDirError {
    /// Returns the exit code of the process: 65 for damaged data, 66 for a missing or wrong data
    /// directory, 74 for errors that may pass.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Damaged { .. }
            | Self::MirrorMissing(_)
            | Self::Store(_)
            | Self::RolledBack { .. }
            | Self::Outdated(_) => EXIT_DAMAGED,
            Self::Empty(_)
            | Self::NotADataDir { .. }
            | Self::InitIncomplete(_)
            | Self::Exists(_)
            | Self::UnsuitableFilesystem { .. }
            | Self::RemovedFromCluster(_)
            | Self::OtherCluster { .. }
            | Self::NotAMember { .. } => EXIT_IDENTITY,
            Self::Locked(_) | Self::Io(_) => EXIT_IO,
        }
    }

    /// Returns whether the same directory may be usable later, because a volume is not mounted yet, a
    /// disk is full, or another process uses the directory.
    ///
    /// A directory without a node may be the place where its volume will be mounted.
    pub fn may_pass(&self) -> bool {
        match self {
            Self::Empty(_)
            | Self::NotADataDir { .. }
            | Self::InitIncomplete(_)
            | Self::MirrorMissing(_)
            | Self::Locked(_)
            | Self::Io(_) => true,
            Self::UnsuitableFilesystem { path, .. } => DataDir::owner(path).is_none(),
            Self::Exists(_)
            | Self::RemovedFromCluster(_)
            | Self::Outdated(_)
            | Self::OtherCluster { .. }
            | Self::NotAMember { .. }
            | Self::Damaged { .. }
            | Self::Store(_)
            | Self::RolledBack { .. } => false,
        }
    }

    pub(crate) fn damaged(path: &Path, reason: impl ToString) -> Self {
        Self::Damaged {
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }
}

impl From<StoreError> for DataDirError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Io(error) => Self::Io(error),
            error @ StoreError::Damaged { .. } => Self::Store(error),
        }
    }
}
