//! Sends requests to trusted peers, and connects openraft to the transport.
//!
//! [`Clients`] adds the trust checks to the transport, for all kinds of requests. [`Link`] builds
//! on it to implement openraft's network interface for one peer.

mod clients;
mod log_search;
mod network;
mod pipeline;
mod raft_client;
mod snapshot;

pub use self::clients::Clients;
pub use self::network::{Link, LinkFactory};
pub use self::snapshot::{SNAPSHOT_TIMEOUT, join_snapshot, split_snapshot};
