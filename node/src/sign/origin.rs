//! Where a request came from, which determines whether it can be forwarded and how it is reported.

use rules::NodeId;

use crate::metrics::RequestRoute;
use crate::request::ClientAddress;

#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    /// A client of the signer API on this node.
    Client(ClientAddress),
    /// A peer that forwarded the request. The client's address isn't forwarded with it.
    Node(NodeId),
}

impl Default for Origin {
    fn default() -> Self {
        Self::Client(ClientAddress::default())
    }
}

impl Origin {
    /// Returns the metrics label to use if this node decides the request.
    pub(super) const fn route(self) -> RequestRoute {
        match self {
            Self::Client(_) => RequestRoute::Here,
            Self::Node(_) => RequestRoute::Peer,
        }
    }

    /// Returns the node that forwarded the request, if one did.
    pub(super) const fn node(self) -> Option<NodeId> {
        match self {
            Self::Client(_) => None,
            Self::Node(node) => Some(node),
        }
    }

    /// Returns the client's address, if this node knows it.
    pub(super) const fn client(self) -> Option<ClientAddress> {
        match self {
            Self::Client(client) if client.is_known() => Some(client),
            Self::Client(_) | Self::Node(_) => None,
        }
    }
}
