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
mod disks;
mod entries;
mod evidence;
mod figures;
mod files;
mod good;
mod healing;
mod members;
mod operators;
mod parts;
mod policies;
mod processes;
mod recovered;
mod requests;
mod shuffled;
mod signatures;
mod terms;
mod two_bakers;
mod world;
