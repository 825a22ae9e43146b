//! Connections between nodes, and the decision of which peers to trust.
//!
//! All traffic between nodes uses one port and TLS 1.3, with each side identified by its pinned
//! node key. Connections are long-lived, and each one multiplexes many requests. From the bottom
//! up:
//!
//! - [`transport`] is the interface for calling peers, which [`tls_transport`] implements.
//! - [`peer_table`] checks the peers' status messages (*hellos*) for restored or cloned disks, and
//!   [`candidate_filter`] covers the rollbacks that are too small for those checks.
//! - [`link`] carries Raft's messages, only to and from trusted peers.
//!
//! The same port serves `quorate join` ([`join_protocol`]), `quorate drill` ([`drill`]) and the
//! discovery of competing clusters.

pub mod accept;
pub mod addresses;
pub mod candidate_filter;
mod connection;
mod diagnosis;
mod dial;
pub mod drill;
mod frame;
pub mod invitation;
pub mod join_protocol;
mod json_frame;
pub mod link;
pub(crate) mod peer_client;
pub mod peer_table;
pub mod pins;
pub mod probe;
pub mod tls;
pub mod tls_transport;
pub mod transport;
pub mod trust;
mod unpinned;

#[cfg(test)]
mod tests;

/// The version of the peer protocol, which is sent in every frame.
pub const FORMAT: u16 = 1;

/// How many signing requests a node can forward concurrently.
pub const FORWARDED_MAX: usize = 80;
