//! Tests the checker against small, purpose-built histories. Most invalid ones contain a single
//! violation, so that one check can't cover up a gap in another.
#![expect(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "test helpers fail by panicking"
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
mod look_back;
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
