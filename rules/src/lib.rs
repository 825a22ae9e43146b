//! What may be signed: the state that all nodes agree on, the commands that change it, and the policy of a key.
//!
//! Every node runs [`apply()`] for each committed entry. Read that first, and then [`policy`].
//!
//! **Invariant:** this crate knows no disk, network, clock or runtime.

#![warn(missing_docs)]

mod apply;
pub mod command;
pub mod log_format;
pub mod lost_cluster;
pub mod member;
pub mod mutant;
pub mod names;
pub mod policy;
pub mod state;

pub use apply::*;
