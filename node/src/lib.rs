//! A Quorate node: the sign path from the socket to the reply, and everything it stands on.

pub mod admin;
pub mod admission;
pub mod api;
pub mod audit;
pub mod chain_head;
pub mod cluster;
pub mod config;
pub mod exit;
pub mod health;
mod heartbeat;
pub mod http_client;
pub mod http_server;
pub mod input;
pub mod invitation;
pub mod keys;
pub mod load_balancers;
pub mod metrics;
pub mod octez_node;
pub mod page;
pub mod peers;
pub mod power;
pub mod problems;
#[cfg(test)]
#[expect(dead_code, reason = "the tests of the commands use the rest")]
#[path = "../../tests/releases.rs"]
mod releases;
pub mod reply;
pub mod request;
pub mod run;
pub mod sign;
mod telemetry;
pub mod witness;
