//! A Quorate node: the sign path from the socket to the reply, and everything it stands on.
//!
//! **Invariant:** imports point one way. `tests/imports.rs` has the order.

pub mod admin;
pub mod admission;
pub mod api;
pub mod cluster;
pub mod config;
pub mod exit;
pub mod facts;
mod hello;
pub mod http;
pub mod http_client;
pub mod input;
pub mod keys;
pub mod metrics;
pub mod octez_node;
pub mod ops;
pub mod peers;
pub mod request;
pub mod run;
pub mod sign;
pub mod witness;
