//! The rules that decide what a Quorate cluster can sign.
//!
//! A request is first checked against its key's signing [`policy`]. If it passes, the leader
//! proposes a log entry ([`command`]). Once that entry is committed, every node passes it to
//! [`apply()`], which makes the actual decision and updates the replicated [`state`].
//!
//! An operator's command must pass the rules in [`change`] before it's proposed.
//!
//! **Invariant:** this crate never accesses the disk, the network, a clock or an async runtime.

#![warn(missing_docs)]

mod apply;
pub mod change;
pub mod command;
pub mod cost;
pub mod fencing;
mod format;
pub mod health;
mod id;
pub mod lost_cluster;
pub mod member;
pub mod mutant;
pub mod names;
pub mod policy;
pub mod state;

pub use apply::{CLUSTER_SIZES, apply, apply_membership, check_granted};
pub use id::{ClusterId, NodeId};
