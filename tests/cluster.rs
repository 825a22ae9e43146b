//! Tests the life cycle of a cluster: setup, node failures, membership changes and recovery.

mod compromised_node;
pub(crate) mod damage;
mod dead_peers;
mod dev_command;
mod lost_history;
pub(crate) mod power;
mod recover;
pub(crate) mod replace_nodes;
mod returning_nodes;
mod same_machine;
pub(crate) mod setup;
mod volatile_storage;
