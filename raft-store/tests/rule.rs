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

#[path = "rule/agreed.rs"]
mod agreed;
#[path = "rule/first_levels.rs"]
mod first_levels;
#[path = "rule/golden.rs"]
mod golden;
#[path = "rule/history.rs"]
mod history;
#[path = "rule/lost_clusters.rs"]
mod lost_clusters;
#[path = "rule/nodes.rs"]
mod nodes;
#[path = "rule/operators.rs"]
mod operators;
#[path = "rule/policy.rs"]
mod policy;
#[path = "rule/requests.rs"]
mod requests;
#[path = "rule/rises.rs"]
mod rises;
#[path = "rule/table.rs"]
mod table;
