//! Decides whether an operator's change to a key is safe to propose.
//!
//! High watermarks only know what this cluster has signed. A command can still cause double signing
//! by *opening* messages that another signer has signed, and it can block a key for years by
//! [closing](crate::state::WatermarkState::Closed) distant levels. Commands are therefore judged by
//! their effect rather than their name:
//!
//! 1. [`rehearse`] applies them to a copy of the keys, and returns the [`Effect`] on each.
//! 2. [`review()`] weighs an effect against the [`Evidence`] and the operator's [`Intent`].
//!
//! The CLI reviews a whole plan before it commits any of it, and the node reviews each command
//! again before proposing it.
//!
//! **Invariant:** [`apply`](crate::apply()) never depends on this module. The evidence differs
//! between nodes, and a committed entry must have the same effect on every node and version.

mod effect;
mod evidence;
pub mod handover;
pub mod look_back;
pub mod plan;
pub mod recovery;
mod review;
mod stop;

pub use effect::{Effect, first_open_level, rehearse};
pub use evidence::{ChainView, ChainViews, Evidence, Head};
pub use review::{Intent, Objection, Resume, review};
pub use stop::{Sighting, Stop, StopRecord, StopRecords};

/// How far above the chain head a request or a command can raise a high watermark. An octez-node
/// that reports itself as synced can be up to 90 seconds behind, which is 90 levels on the fastest
/// test networks.
pub const LEVELS_ABOVE_HEAD_MAX: u32 = 100;

/// The length of the *observation period*: the levels that a key sits out before it starts signing,
/// so that the chain monitor can notice another signer.
///
/// That signer may have signed two levels ahead, and the reported head can be 90 seconds old, which
/// is 15 levels on Mainnet. Roughly doubling that costs three minutes.
pub const OBSERVATION_LEVELS: u32 = 30;

/// For how many levels an attestation counts as a sign that its signer is still running. That is a
/// minute on Mainnet, because a small baker doesn't have rights at every level.
pub const RECENT_LEVELS: u32 = 10;

/// For how many levels at the end of an observation period the chain monitor is watching. The
/// previous signer may have signed the first three.
pub const WATCHED_LEVELS: u32 = OBSERVATION_LEVELS - 3;
