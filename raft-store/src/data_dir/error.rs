//! Errors from creating or opening a data directory, with their advice and exit codes.

use std::io;
use std::path::{Path, PathBuf};

use rules::NodeId;
use rules::member::Fingerprint;

use super::layout;
use crate::cause::Cause;
use crate::codec::{CodecError, NewerFormat};
use crate::database::StoreError;
use crate::disk::EXIT_IO;
use crate::disk::FileError;
use crate::rollback_guard::RollbackError;

/// The data is damaged (`EX_DATAERR`).
const EXIT_DAMAGED: u8 = 65;
/// The data directory is missing or cannot be used here (`EX_NOINPUT`).
const EXIT_IDENTITY: u8 = 66;

/// The advice for a node that can never sign again.
pub const REPLACE_ADVICE: &str = "replace it by running `quorate invite` on a working node";

/// The reason why a data directory can't be created, opened or bound to a cluster.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The directory is missing or empty.
    #[error(
        "{0}: the data directory is missing or empty; check that its disk is mounted, or run \
         `quorate init` to create a new node"
    )]
    Empty(PathBuf),
    /// The directory isn't empty, but contains no identity.
    #[error(
        "{path}: not a Quorate data directory (it contains {found}, but no node identity); \
         check the `data_dir` setting"
    )]
    NotADataDir { path: PathBuf, found: String },
    /// The directory contains a node's other files.
    #[error("{0}: the node's `identity` file is missing")]
    IdentityMissing(PathBuf),
    #[error("{0}: `quorate init` was interrupted; run it again")]
    InitIncomplete(PathBuf),
    #[error("{0}: already contains a node; start it with `quorate node`")]
    Exists(PathBuf),
    /// The file system can lose data that was fsynced. `reason` says why, and what to do.
    #[error("{path}: {reason}")]
    UnsuitableFilesystem { path: PathBuf, reason: String },
    #[error(
        "{0}: this node was removed from its cluster and cannot rejoin it; delete it with \
         `quorate erase`"
    )]
    RemovedFromCluster(PathBuf),
    /// The node's peers have detected that its data was rolled back.
    #[error(
        "{0}: other nodes have seen newer data from this node, so its directory was restored from \
         a copy or its disk lost writes"
    )]
    Outdated(PathBuf),
    /// The node belongs to another cluster, or to one with other members.
    #[error("{path}: belongs to cluster {cluster}, not {requested}; see `quorate cluster status`")]
    OtherCluster {
        path: PathBuf,
        cluster: String,
        /// The requested cluster ID, which equals `cluster` if only the members differ.
        requested: String,
    },
    /// The member list gives a different fingerprint for this node's ID.
    #[error(
        "{path}: this node's fingerprint is {own}, which does not match member {id}; compare the \
         member list with the output of `quorate init`"
    )]
    NotAMember {
        path: PathBuf,
        id: NodeId,
        own: Fingerprint,
    },
    /// Another process has opened the directory.
    #[error("{0}: in use by another process; stop that process first")]
    Locked(PathBuf),
    /// A file is missing or damaged.
    #[error("{path}: {reason}")]
    Damaged { path: PathBuf, reason: String },
    /// A newer version wrote the file, so the node has probably been downgraded.
    #[error(
        "{path}: {error}. If this node never ran a newer version, the node is damaged, so \
         {REPLACE_ADVICE}"
    )]
    NewerVersion { path: PathBuf, error: NewerFormat },
    /// The rollback guard's mirror is missing, possibly because its volume isn't mounted.
    #[error(
        "{0}: the second copy of the rollback guard (`rollback_guard_file`) is missing; mount its \
         volume. If the file is lost, the node cannot start, so {REPLACE_ADVICE}"
    )]
    MirrorMissing(PathBuf),
    /// The database is missing or damaged.
    #[error("{0}")]
    Store(StoreError),
    /// The database has lost writes that the rollback guard recorded.
    #[error("{path}: the database is older than its rollback guard: {error}")]
    RolledBack { path: PathBuf, error: RollbackError },
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<FileError> for DataDirError {
    fn from(error: FileError) -> Self {
        Self::Io(error.into())
    }
}

impl DataDirError {
    /// Classifies the error. The message for damaged data contains no advice, because that depends
    /// on whether the node is still running.
    pub const fn cause(&self) -> Cause {
        match self {
            Self::Damaged { .. }
            | Self::Store(_)
            | Self::RolledBack { .. }
            | Self::Outdated(_)
            | Self::IdentityMissing(_) => Cause::DataDamaged,
            Self::RemovedFromCluster(_) => Cause::Removed,
            Self::NewerVersion { .. } => Cause::NewerFormat,
            Self::Empty(_)
            | Self::NotADataDir { .. }
            | Self::InitIncomplete(_)
            | Self::Exists(_)
            | Self::UnsuitableFilesystem { .. }
            | Self::OtherCluster { .. }
            | Self::NotAMember { .. }
            | Self::MirrorMissing(_)
            | Self::Locked(_)
            | Self::Io(_) => Cause::Other,
        }
    }

    /// Returns the process's exit code: 65 for unusable data, 66 for a missing or wrong data
    /// directory, and 74 for an I/O error or a lock conflict.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Damaged { .. }
            | Self::MirrorMissing(_)
            | Self::Store(_)
            | Self::RolledBack { .. }
            | Self::NewerVersion { .. }
            | Self::Outdated(_) => EXIT_DAMAGED,
            Self::Empty(_)
            | Self::NotADataDir { .. }
            | Self::InitIncomplete(_)
            | Self::Exists(_)
            | Self::UnsuitableFilesystem { .. }
            | Self::RemovedFromCluster(_)
            | Self::OtherCluster { .. }
            | Self::NotAMember { .. }
            | Self::IdentityMissing(_) => EXIT_IDENTITY,
            Self::Locked(_) | Self::Io(_) => EXIT_IO,
        }
    }

    /// Returns whether the error could be transient, for example because the disk is full or
    /// another process holds the lock.
    ///
    /// This includes any directory without a node, since it could be the mount point of a volume
    /// that isn't mounted yet.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Empty(_)
            | Self::NotADataDir { .. }
            | Self::InitIncomplete(_)
            | Self::MirrorMissing(_)
            | Self::Locked(_)
            | Self::Io(_) => true,
            Self::UnsuitableFilesystem { path, .. } => layout::owner(path).is_none(),
            Self::Exists(_)
            | Self::RemovedFromCluster(_)
            | Self::Outdated(_)
            | Self::OtherCluster { .. }
            | Self::IdentityMissing(_)
            | Self::NotAMember { .. }
            | Self::Damaged { .. }
            | Self::Store(_)
            | Self::NewerVersion { .. }
            | Self::RolledBack { .. } => false,
        }
    }

    pub(super) fn newer_version(path: &Path, error: NewerFormat) -> Self {
        Self::NewerVersion {
            path: path.to_owned(),
            error,
        }
    }

    /// Classifies a failure to decode the file at `path`.
    pub(super) fn undecodable(path: &Path, error: &CodecError) -> Self {
        match error.newer_format() {
            Some(newer) => Self::newer_version(path, newer),
            None => Self::damaged(path, error),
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
            StoreError::NewerVersion { path, error } => Self::NewerVersion { path, error },
            error @ StoreError::Damaged { .. } => Self::Store(error),
        }
    }
}
