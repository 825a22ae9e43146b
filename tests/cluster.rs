//! Tests the life cycle of a cluster: setup, node failures, membership changes and recovery.

mod compromised_node;
mod damage;
mod dead_peers;
mod dev_command;
mod lost_history;
mod power;
mod recover;
mod replace_nodes;
mod returning_nodes;
mod same_machine;
mod setup;
mod volatile_storage;
