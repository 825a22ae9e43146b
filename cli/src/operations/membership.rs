//! The life of a node: creating it, adding it to a cluster, and erasing it.

pub(crate) mod erase;
pub(crate) mod init;
pub(crate) mod invite;
pub(crate) mod join;
