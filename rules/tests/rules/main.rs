//! Tests the signing rules through their public API, without storage or a runtime.
#![expect(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    clippy::expect_used,
    reason = "a test fails by panicking"
)]

mod auto_mode;
mod bakers;
mod changes;
mod commands;
mod first_levels;
mod health;
mod history;
mod ids;
mod look_back;
mod lost_clusters;
mod names;
mod nodes;
mod operators;
mod policy;
mod rate_limit;
mod requests;
mod watermarks;
