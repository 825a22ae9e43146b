//! Tests against a mounted file system. They share one binary to save linking time.

#![allow(
    clippy::arithmetic_side_effects,
    clippy::disallowed_methods,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "these tests fail by panicking, and deliberately write without syncing"
)]

mod test_mount;

mod append_log;
mod faults;
mod posix;
mod power;
