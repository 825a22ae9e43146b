//! The baker host's side of a cluster: its load balancer, its wallets, and what it remembers about
//! both.
//!
//! `choice`, `trust`, `evidence`, `server_order` and `nearby_standby` each own one decision, and
//! perform no I/O. The last two are public because the simulator's load balancer uses them.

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
pub mod nearby_standby;
pub(crate) mod needed_keys;
pub(crate) mod nodes;
pub(crate) mod record;
pub(crate) mod reload;
pub mod server_order;
pub(crate) mod services;
pub(crate) mod slot;
mod templates;
pub(crate) mod timing;
pub(crate) mod trust;
