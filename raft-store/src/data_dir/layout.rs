//! The files in a data directory, and queries that work without opening it.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use crate::disk;

/// What a file belongs to, which decides how long it stays.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Lifetime {
    /// The file is archived when another node is created in the directory.
    Node,
    /// The file stays until `quorate erase`. If it describes a node or a cluster, it says which.
    Machine,
    /// This is a keystore's default directory, in which `quorate erase` deletes only key files.
    Keystore,
}

macro_rules! files {
    ($($(#[$doc:meta])+ $constant:ident = $name:literal, $lifetime:ident;)+) => {
        $($(#[$doc])+ pub const $constant: &str = $name;)+

        const FILES: &[(&str, Lifetime)] = &[$(($constant, Lifetime::$lifetime)),+];
    };
}

// Files are removed in this order. The identity comes first because nothing opens a directory
// without one, so an interrupted removal can't leave a partial node that still starts.
files! {
    /// The node's key and its cluster.
    IDENTITY = "identity", Node;
    /// RocksDB, with the Raft log.
    DATABASE = "db", Node;
    /// The number of starts, and the nonce of the latest one.
    BOOT = "boot", Node;
    /// What the database must contain, and the peer records while the node runs.
    GUARD = "rollback-guard", Node;
    /// The peer records as of the last clean shutdown.
    PEERS = "peers", Node;
    /// The latest snapshot, if any.
    SNAPSHOT = "snapshot", Node;
    /// Marks a directory whose creation hasn't finished.
    CREATING = "creating", Node;
    /// The staged files while an older version's directory is being converted.
    CONVERTING = "converting", Node;
    /// The latest signatures, as evidence for competing clusters.
    LAST_SIGNED = "last-signed.json", Node;
    /// The rollback guard of the pre-release build 5d0fd31.
    LEGACY_GUARD = "guard", Node;
    /// A temporary copy of the database, for checking a torn write-ahead log.
    DATABASE_COPY = "db.checked", Node;

    /// Space that is released when the disk fills up.
    RESERVE = "reserve", Machine;
    /// The socket for the CLI.
    ADMIN_SOCKET = "admin.sock", Machine;
    /// The results of `quorate drill`.
    DRILL = "drill.json", Machine;
    /// The current invitation.
    INVITATION = "invitation.json", Machine;
    /// The names of the nodes.
    NAMES = "names.json", Machine;
    /// Which nodes are voting-only.
    ROLES = "roles.json", Machine;
    /// The proofs behind the chain monitor's current alarms, for the cluster in [`STOPS`].
    FINDINGS = "other-signers.json", Machine;
    /// Why keys and nodes have stopped.
    STOPS = "stops.json", Machine;
    /// Which keys the bakers are ready to use.
    READINESS = "readiness.json", Machine;
    /// The splits of threshold keys, and the clients that their shares trust.
    THRESHOLD_KEYS = "shared-keys.json", Machine;
    /// Serializes the changes to [`THRESHOLD_KEYS`].
    THRESHOLD_KEYS_LOCK = "shared-keys.lock", Machine;
    /// The PINs that each token has rejected.
    REJECTED_PINS = "rejected-pins", Machine;
    /// Serializes HSM commands. Otherwise, two of them could both find a key name unused and take it.
    TOKEN_LOCK = "token.lock", Machine;

    /// Keys and shares that are encrypted with a password.
    KEY_FILES = "keys", Keystore;
    /// Keys and shares that are sealed by an HSM or a TPM.
    SEALED_FILES = "sealed", Keystore;
}

/// Followed by a number, this names a directory that holds the files of a replaced node.
pub const ARCHIVE_PREFIX: &str = "old-node-";

/// Returns every path in `dir` that can have this lifetime, including the temporary files that an
/// interrupted atomic write leaves behind.
pub fn paths(dir: &Path, lifetime: Lifetime) -> impl Iterator<Item = PathBuf> {
    FILES
        .iter()
        .filter(move |(_, its_lifetime)| *its_lifetime == lifetime)
        .map(|(name, _)| dir.join(name))
        .flat_map(|file| [disk::staging_path(&file), file])
}

/// The device and inode numbers of a file or directory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FileId {
    pub(super) device: u64,
    inode: u64,
}

impl From<fs::Metadata> for FileId {
    fn from(metadata: fs::Metadata) -> Self {
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
        }
    }
}

/// Identifies whatever is currently at `path`. The result changes when a volume is mounted there.
#[must_use]
pub fn file_id(path: &Path) -> Option<FileId> {
    fs::metadata(path).ok().map(FileId::from)
}

/// Returns the ID of the user who owns the node in `dir`, if there is a node. One that has lost its
/// identity still counts, because mistaking it for a new host could lead to a second cluster.
pub(super) fn owner(dir: &Path) -> Option<u32> {
    if dir.join(CREATING).exists() {
        return None;
    }

    [IDENTITY, GUARD, DATABASE]
        .into_iter()
        .find_map(|name| fs::metadata(dir.join(name)).ok())
        .map(|file| file.uid())
}
