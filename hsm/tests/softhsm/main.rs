//! Tests signing and recovery against SoftHSM. The tests share one binary to save link time.

#![allow(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod token;

mod device;
mod keys;
mod pin;
mod privilege;
mod process;
mod sessions;
mod signing;
