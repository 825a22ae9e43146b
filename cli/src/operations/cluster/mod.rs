//! Changes the cluster's members.

pub(crate) mod change;
pub(crate) mod forget;
