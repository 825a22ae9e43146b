//! The replicated high watermarks: the log, the grants that follow from committed entries, and the store on disk.

pub mod audit;
pub mod codec;
pub mod data_dir;
pub mod database;
pub mod disk;
pub mod hello;
pub mod identity;
#[cfg(feature = "memory")]
pub mod memory;
pub mod replica;
pub mod rocks;
pub mod rollback_guard;
pub mod runtime;
mod snapshot;
pub mod state_machine;
pub mod types;
mod worker;
