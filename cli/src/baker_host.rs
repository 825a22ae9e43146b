//! The baker host's side of a cluster: its load balancer, its wallets, and what it remembers about
//! both.
//!
//! `choice`, `trust` and `evidence` each own one decision, and perform no I/O.

pub(crate) mod addresses;
pub(crate) mod choice;
pub(crate) mod client;
pub(crate) mod connection;
pub(crate) mod evidence;
pub(crate) mod frontend;
pub(crate) mod generated;
pub(crate) mod haproxy_config;
pub(crate) mod haproxy_unit;
pub(crate) mod health;
pub(crate) mod instances;
pub(crate) mod inventory;
pub(crate) mod needed_keys;
pub(crate) mod nodes;
pub(crate) mod record;
pub(crate) mod reload;
pub(crate) mod services;
pub(crate) mod slot;
mod templates;
pub(crate) mod timing;
pub(crate) mod trust;
