//! The sender of a request, for the log and the status.

use crate::metrics::Via;
use crate::request::ClientAddress;

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    /// A client of the signer API on this node.
    Client(ClientAddress),
    /// The node that forwarded it, and knows the client.
    Node(u64),
}

impl Default for Origin {
    fn default() -> Self {
        Self::Client(ClientAddress::default())
    }
}

impl Origin {
    /// Returns the path of a request that this node decides.
    pub(super) const fn via(self) -> Via {
        match self {
            Self::Client(_) => Via::Here,
            Self::Node(_) => Via::Peer,
        }
    }

    /// Returns the node that forwarded the request, if one did.
    pub(super) const fn node(self) -> Option<u64> {
        match self {
            Self::Client(_) => None,
            Self::Node(node) => Some(node),
        }
    }

    /// Returns the client, if this node knows it.
    pub(super) const fn client(self) -> Option<ClientAddress> {
        match self {
            Self::Client(client) if client.is_known() => Some(client),
            Self::Client(_) | Self::Node(_) => None,
        }
    }
}
