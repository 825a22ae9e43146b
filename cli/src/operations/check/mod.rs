//! The checks behind `quorate check`. `quorate connect` ends with those for the baker host.
//!
//! `local_node`, `devices` and `cluster` check a node. `baker` drives the checks for a baker host.

mod authorization;
pub(crate) mod baker;
mod baker_process;
pub(crate) mod cluster;
mod connected;
pub(crate) mod devices;
pub(crate) mod finding;
mod following;
pub(crate) mod host;
pub(crate) mod load_balancer;
pub(crate) mod local_node;
pub(crate) mod ports;
pub(crate) mod report;
pub(crate) mod signers;
mod wallets;
