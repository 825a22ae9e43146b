//! Tests the real and simulated stores. The tests share one executable because linking is slow.

#![allow(
    clippy::arithmetic_side_effects,
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "tests fail by panicking, and corrupt files by writing to them directly"
)]

mod archive;
mod entries;

mod audit;
mod bounded;
mod codec;
mod data_dir;
mod live_files;
mod memory;
mod memory_data_dir;
mod peer_records;
mod released;
mod rocks;
mod suite;
mod torn_wal;
mod wal_matrix;
