//! Tests with a mounted file system. They share one binary, because linking it takes long.

#![allow(
    clippy::arithmetic_side_effects,
    clippy::disallowed_methods,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a test fails by panicking, and does on purpose what loses data"
)]

mod test_mount;

mod append_log;
mod command_line;
mod faults;
mod posix;
mod power;
