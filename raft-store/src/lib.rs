//! Replicates the signer's high watermarks with Raft, and stores them durably.
//!
//! From the top down, the main modules are:
//!
//! - [`replica`] commits entries and turns their outcomes into permission to sign.
//! - [`state_machine`] applies committed entries, using the signing rules in the `rules` crate.
//! - [`data_dir`] opens a node's files, and checks them against the [`rollback_guard`].
//! - [`database`] implements the Raft log, on top of [`rocks`] or a simulated disk.
//!
//! Labels such as R5 refer to the safety requirements in `docs/dev/requirements.md`.

pub mod audit;
pub mod cause;
pub mod codec;
pub mod data_dir;
pub mod database;
pub mod disk;
pub mod hello;
pub mod history;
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
