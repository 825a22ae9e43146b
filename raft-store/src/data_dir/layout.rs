//! The names of the files in a data directory, and queries that work without opening it. The
//! [parent module](super) describes each file.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

pub(super) const CREATING: &str = "creating";
pub(crate) const IDENTITY: &str = "identity";
pub(super) const BOOT: &str = "boot";
pub(super) const GUARD: &str = "rollback-guard";
pub(super) const PEERS: &str = "peers";
pub(super) const SNAPSHOT: &str = "snapshot";
pub(super) const LAST_SIGNED: &str = "last-signed.json";
pub(super) const RESERVE: &str = "reserve";
pub(super) const DATABASE: &str = "db";
pub(super) const CONVERTING: &str = "converting";
/// The name of the rollback guard in the pre-release build 5d0fd31.
pub(super) const LEGACY_GUARD: &str = "guard";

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
