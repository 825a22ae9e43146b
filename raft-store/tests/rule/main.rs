//! Tests how commands and the replicated state are encoded, applied and stored. The signing rules
//! themselves are tested in the `rules` crate.
#![expect(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test fails by panicking"
)]

mod golden;
mod outcomes;
#[expect(
    dead_code,
    reason = "only the tests of `rules` use all of these fixtures"
)]
#[path = "../../../rules/tests/rules/requests.rs"]
mod requests;
mod state_machine;
