//! The checks that `quorate check` and `quorate connect` run.

pub(crate) mod baker;
pub(crate) mod baker_process;
pub(crate) mod cluster;
pub(crate) mod connected;
pub(crate) mod devices;
pub(crate) mod findings;
pub(crate) mod following;
pub(crate) mod local_node;
pub(crate) mod ports;
pub(crate) mod signers;
pub(crate) mod wallets;
