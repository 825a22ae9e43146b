//! Storage for a node's Raft log, vote and snapshot.
//!
//! [`Log`] runs on one of two implementations of the `Database` trait: RocksDB in production, or a
//! simulated disk that can lose unsynced writes. All code above that trait is shared, so the
//! simulator exercises the production logic.

pub(crate) mod backend;
pub(crate) mod check;
mod entry_cache;
mod error;
mod log;
pub(crate) mod progress;
pub(crate) mod rows;

pub use self::{check::TornTail, error::StoreError, log::Log, progress::DurableExtent};
