//! End-to-end tests: each starts a cluster of real `quorate node` processes on loopback.

#![expect(
    clippy::arithmetic_side_effects,
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "tests report failures by panicking"
)]

mod api;
mod cluster;
mod compatibility;
mod deploy;
mod guarantees;
mod keys;
mod manual;
mod status;
mod support;
