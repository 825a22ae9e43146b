//! A file or directory, independent of its names.

use std::{collections::BTreeMap, ffi::OsString, sync::Arc, time::SystemTime};

use crate::content::Content;

/// The number of an inode. It is never reused.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Ino(pub(crate) u64);

impl Ino {
    /// The root directory.
    pub(crate) const ROOT: Self = Self(1);
}

/// The type of an inode.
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

/// An inode when it was created. This remains if only its name survives.
#[derive(Clone, Debug)]
pub(crate) struct InitialInode {
    pub(crate) kind: Kind,
    pub(crate) access: Access,
    pub(crate) at: SystemTime,
}

/// The times of an inode. A power cut does not affect them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    pub(crate) accessed: SystemTime,
    pub(crate) modified: SystemTime,
    pub(crate) changed: SystemTime,
}

/// An inode in an image.
#[derive(Clone, Debug)]
pub(crate) struct Inode {
    pub(crate) kind: Kind,
    pub(crate) access: Access,
    pub(crate) times: Times,
    /// The number of its names.
    pub(crate) links: u32,
    pub(crate) content: Content,
    pub(crate) entries: BTreeMap<OsString, Ino>,
}

impl Inode {
    /// Creates an empty inode without a name.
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
            Kind::Symlink(target) => crate::convert::to_u64(target.len()),
            Kind::File | Kind::Directory | Kind::Socket | Kind::Fifo => self.content.size(),
        }
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.kind == Kind::Directory
    }
}
