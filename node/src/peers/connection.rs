//! Multiplexes concurrent requests over one stream between two nodes.
//!
//! Only the node that opened the connection sends requests. The other node can respond in any
//! order, because each response carries the ID of its request.

mod client;
mod server;
mod socket;

pub(super) use self::client::Connection;
pub(super) use self::server::serve;
pub(super) use self::socket::set_socket_options;
