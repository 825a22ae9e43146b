//! Disaster recovery: continues with a new cluster after the old one is lost.

pub(crate) mod guided;
pub(crate) mod restore;
pub(crate) mod threshold;
