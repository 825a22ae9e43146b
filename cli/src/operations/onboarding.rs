//! The dialogs that bring a baker's keys into the cluster, for `setup`, `key add` and `key rotate`.
//!
//! They are safe to interrupt, because each run inspects the machine and does only what is missing.

pub(crate) mod add;
pub(crate) mod authorized_keys;
pub(crate) mod baker;
pub(crate) mod chain;
pub(crate) mod device;
pub(crate) mod enrollment;
pub(crate) mod hsm;
pub(crate) mod register;
pub(crate) mod rotate;
pub(crate) mod secrets;
pub(crate) mod send;
