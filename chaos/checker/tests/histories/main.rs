//! Tests the checker with small histories. Each bad one breaks exactly one invariant.
#![expect(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "the histories are small and written here; a test that cannot write one fails"
)]

mod baker;
mod builder;
mod disks;
mod entries;
mod evidence;
mod figures;
mod files;
mod generated;
mod healing;
mod members;
mod operators;
mod partial_signatures;
mod policies;
mod processes;
mod recovered;
mod redundant_bakers;
mod requests;
mod signatures;
mod terms;
mod valid;
