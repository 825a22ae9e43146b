//! Connects the cluster to the keys and shares on its nodes.

pub(super) mod key_holder;
pub(super) mod shares;
