//! Tests the store on disk and in memory. They are one program, because linking it takes long.

#![allow(
    clippy::arithmetic_side_effects,
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a test fails by panicking, and writes what a test must damage"
)]

mod archive;
mod entries;

mod audit;
mod bounded;
mod codec;
mod data_dir;
mod memory;
mod memory_data_dir;
mod peer_records;
mod released;
mod rocks;
mod suite;
mod torn_wal;
mod wal_matrix;
