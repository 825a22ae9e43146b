//! Connections between the nodes, and which peers this node trusts.
//!
//! Nodes talk over one port with TLS 1.3, and know each other by pinned keys. They send Raft's
//! messages, hellos and forwarded requests. A connection stays open and carries any number of
//! requests at the same time.

pub mod accept;
pub mod addresses;
pub mod candidate_filter;
mod connection;
pub mod drill;
mod frame;
pub mod guests;
pub mod invitation;
pub mod link;
pub mod peer_table;
pub mod pins;
pub mod resolver;
pub mod tls;
pub mod tls_transport;
pub mod transport;
pub mod trust;

#[cfg(test)]
mod tests;

/// The format of the messages between nodes.
pub const FORMAT: u16 = 1;

/// The maximum number of signing requests that one node forwards at the same time.
pub const FORWARDED_MAX: usize = 80;
