//! Nodes that come, fail and go.

mod dead_peers;
mod dev_command;
mod hacked_node;
mod old_disks;
pub(crate) mod power;
mod recover;
pub(crate) mod replace_nodes;
mod returning_nodes;
mod same_machine;
pub(crate) mod setup;
