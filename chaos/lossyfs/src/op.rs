//! The individual changes to the file system, each of which a power cut can keep or lose.

use std::ffi::{OsStr, OsString};

use crate::{
    convert::to_u64,
    inode::{Access, Ino},
};

/// A change. It refers to inodes by number instead of by path, so that it still applies if earlier
/// changes are lost.
#[derive(Clone, Debug)]
pub(crate) enum Op {
    Write {
        ino: Ino,
        offset: u64,
        bytes: Vec<u8>,
    },
    Truncate {
        ino: Ino,
        size: u64,
    },
    /// Allocates space without changing the file's length.
    Reserve {
        ino: Ino,
        offset: u64,
        length: u64,
    },
    /// Zeroes a range and frees its space.
    Punch {
        ino: Ino,
        offset: u64,
        length: u64,
    },
    /// Sets the mode and owner.
    Access {
        ino: Ino,
        access: Access,
    },
    /// Adds a directory entry for a new inode or a hard link.
    Add {
        entry: DirEntryKey,
        ino: Ino,
    },
    /// Removes a directory entry.
    Remove {
        entry: DirEntryKey,
        ino: Ino,
    },
    /// Renames a directory entry atomically.
    Move {
        from: DirEntryKey,
        to: DirEntryKey,
        ino: Ino,
        replaced: Option<Ino>,
    },
}

/// A name in a directory.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct DirEntryKey {
    pub(crate) directory: Ino,
    pub(crate) name: OsString,
}

impl DirEntryKey {
    pub(crate) fn new(directory: Ino, name: &OsStr) -> Self {
        Self {
            directory,
            name: name.to_owned(),
        }
    }
}

/// What a change belongs to, which determines the fsync that makes it durable.
pub(crate) enum Owner {
    /// An fsync or fdatasync of this file.
    Content(Ino),
    /// An fsync of this inode; with a journal, any fsync.
    Attributes(Ino),
    /// An fsync of this directory; with a journal, any fsync.
    Entry(Ino),
    /// An fsync of either directory, for a name that moves between them.
    Entries(Ino, Ino),
}

impl Op {
    pub(crate) fn owner(&self) -> Owner {
        match self {
            Self::Write { ino, .. }
            | Self::Truncate { ino, .. }
            | Self::Reserve { ino, .. }
            | Self::Punch { ino, .. } => Owner::Content(*ino),
            Self::Access { ino, .. } => Owner::Attributes(*ino),
            Self::Add { entry, .. } | Self::Remove { entry, .. } => Owner::Entry(entry.directory),
            Self::Move { from, to, .. } if from.directory == to.directory => {
                Owner::Entry(to.directory)
            }
            Self::Move { from, to, .. } => Owner::Entries(from.directory, to.directory),
        }
    }

    /// Returns whether a journaling file system would write this change to its journal.
    pub(crate) fn is_metadata(&self) -> bool {
        !matches!(self.owner(), Owner::Content(_))
    }

    /// Returns the inodes that gain or lose a directory entry.
    pub(crate) fn linked_inodes(&self) -> impl Iterator<Item = Ino> {
        let (first, second) = match self {
            Self::Add { ino, .. } | Self::Remove { ino, .. } => (Some(*ino), None),
            Self::Move { ino, replaced, .. } => (Some(*ino), *replaced),
            Self::Write { .. }
            | Self::Truncate { .. }
            | Self::Reserve { .. }
            | Self::Punch { .. }
            | Self::Access { .. } => (None, None),
        };
        first.into_iter().chain(second)
    }

    /// Returns how many bytes of file data this change writes.
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            Self::Write { bytes, .. } => to_u64(bytes.len()),
            Self::Truncate { .. }
            | Self::Reserve { .. }
            | Self::Punch { .. }
            | Self::Access { .. }
            | Self::Add { .. }
            | Self::Remove { .. }
            | Self::Move { .. } => 0,
        }
    }
}
