//! The Quorate signer daemon. [`run`] starts a node, and [`sign`] takes a request to its reply.
//!
//! Tags such as R43 in comments refer to `docs/dev/requirements.md`, and tags such as P4 to
//! `docs/reference/guarantees.md`.
//!
//! **Invariant:** the modules are layered, and each imports only from the layers below it.
//! `tests/tidy/imports.rs` defines and enforces the order.

pub mod admin;
pub mod admission;
pub mod api;
pub mod chain_monitor;
pub mod cluster;
pub mod config;
pub mod exit;
pub mod facts;
pub mod hello;
pub mod http;
pub mod http_client;
pub mod input;
pub mod json_file;
pub mod keys;
mod log_limiter;
pub mod look_back;
pub mod metrics;
pub mod octez_node;
pub mod ops;
pub mod own_address;
pub mod peers;
pub mod records;
pub mod request;
pub mod resolver;
pub mod run;
mod side_file;
pub mod sign;
pub mod tasks;
mod tls_provider;
