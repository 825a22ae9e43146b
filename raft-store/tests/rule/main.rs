//! Tests the signing rule through its public functions: requests, operator commands and the
//! replicated state.
#![expect(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    clippy::expect_used,
    reason = "a test fails by panicking, and a table is read from top to bottom"
)]

mod agreed;
mod bakers;
mod first_levels;
mod golden;
mod history;
mod lost_clusters;
mod nodes;
mod operators;
mod policy;
mod requests;
mod rises;
mod table;
