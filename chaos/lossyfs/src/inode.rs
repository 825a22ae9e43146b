//! Inodes: files, directories and other objects, independent of the entries that link to them.

use std::{collections::BTreeMap, ffi::OsString, sync::Arc, time::SystemTime};

use crate::{content::Content, convert::to_u64};

/// An inode number. Numbers are never reused, so a pending change can't affect the wrong file.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Ino(pub(crate) u64);

impl Ino {
    pub(crate) const ROOT: Self = Self(1);
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Kind {
    File,
    Directory,
    Symlink(Arc<[u8]>),
    Socket,
    Fifo,
}

/// The mode and owner of an inode.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Access {
    /// The permission bits.
    pub(crate) mode: u16,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

/// An inode as it was created, which is all that remains if only its directory entry survives.
#[derive(Clone, Debug)]
pub(crate) struct InitialInode {
    pub(crate) kind: Kind,
    pub(crate) access: Access,
    pub(crate) at: SystemTime,
}

/// An inode's timestamps, which power cuts don't affect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    pub(crate) accessed: SystemTime,
    pub(crate) modified: SystemTime,
    pub(crate) changed: SystemTime,
}

#[derive(Clone, Debug)]
pub(crate) struct Inode {
    pub(crate) kind: Kind,
    pub(crate) access: Access,
    pub(crate) times: Times,
    /// The number of directory entries that refer to this inode.
    pub(crate) links: u32,
    /// Empty unless this is a regular file.
    pub(crate) content: Content,
    /// Empty unless this is a directory.
    pub(crate) entries: BTreeMap<OsString, Ino>,
}

impl Inode {
    /// Creates an empty inode without links.
    pub(crate) fn new(initial: &InitialInode) -> Self {
        Self {
            kind: initial.kind.clone(),
            access: initial.access,
            times: Times {
                accessed: initial.at,
                modified: initial.at,
                changed: initial.at,
            },
            links: 0,
            content: Content::default(),
            entries: BTreeMap::new(),
        }
    }

    /// Returns the length for `stat`.
    pub(crate) fn size(&self) -> u64 {
        match &self.kind {
            Kind::Symlink(target) => to_u64(target.len()),
            Kind::File | Kind::Directory | Kind::Socket | Kind::Fifo => self.content.size(),
        }
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.kind == Kind::Directory
    }
}
