//! A change that a power cut can lose.

use std::ffi::OsString;

use crate::{
    convert::to_u64,
    inode::{Access, Ino},
};

/// A change. It refers to inodes by number, so that it does not depend on earlier changes.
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
    Reserve {
        ino: Ino,
        offset: u64,
        length: u64,
    },
    Punch {
        ino: Ino,
        offset: u64,
        length: u64,
    },
    Access {
        ino: Ino,
        access: Access,
    },
    Add {
        place: DirEntryKey,
        ino: Ino,
    },
    Remove {
        place: DirEntryKey,
        ino: Ino,
    },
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

/// The fsync that makes a change durable.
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
            Self::Add { place, .. } | Self::Remove { place, .. } => Owner::Entry(place.directory),
            Self::Move { from, to, .. } if from.directory == to.directory => {
                Owner::Entry(to.directory)
            }
            Self::Move { from, to, .. } => Owner::Entries(from.directory, to.directory),
        }
    }

    /// Returns the directories that this changes.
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

    /// Returns how many bytes of data this contains.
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
