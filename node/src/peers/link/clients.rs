//! Calls peers at their current addresses, and discards responses from untrusted processes.
//!
//! The peer table [trusts](crate::peers::peer_table) at most one [boot](Boot) of each peer.

use std::sync::Arc;
use std::time::Duration;

use raft_store::hello::Boot;
use rules::NodeId;
use rules::member::Member;
use tokio::sync::watch;

use crate::peers::peer_table::PeerTable;
use crate::peers::transport::{CallError, PeerMessage, PeerRequest, RequestKind, Transport};

/// A handle for sending Raft messages, status messages and forwarded requests to any peer.
#[derive(Clone, Debug)]
pub struct Clients {
    pub transport: Arc<dyn Transport>,
    /// Identifies this process in every request.
    pub boot: Boot,
    pub peers: PeerTable,
    /// The interval between Raft heartbeats.
    pub heartbeat: Duration,
    /// The highest log index whose commit the followers must learn of without delay.
    ///
    /// Threshold signing raises it, because a follower can't produce a partial signature until it
    /// has applied the entry.
    pub urgent_commit_index: watch::Sender<u64>,
}

impl Clients {
    /// Sends a request to exactly the address in `member`, whether or not the peer is trusted.
    ///
    /// Status messages need this, because they are what establishes trust and finds a peer that has
    /// moved. Anything whose response counts toward a quorum must use `call_trusted`.
    pub async fn call(
        &self,
        to: NodeId,
        member: &Member,
        kind: RequestKind,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<PeerMessage, CallError> {
        let message = PeerMessage {
            boot: self.boot,
            body,
        };
        let request = PeerRequest { kind, message };
        self.transport.call(to, member, request, timeout).await
    }

    /// Sends a request to a trusted peer at its current address, and returns the response's body.
    pub async fn call_trusted(
        &self,
        to: NodeId,
        member: &Member,
        kind: RequestKind,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, CallError> {
        if !self.peers.is_trusted(to) {
            return Err(CallError::not_handled(format!(
                "node {to} is not trusted: it has not sent a valid status message yet"
            )));
        }

        let member = self.with_current_address(to, member);
        let response = self.call(to, &member, kind, body, timeout).await?;

        // A clone or a restored copy has the same node key, so check which process responded. Its
        // votes and acknowledgments must not count, even though it may have handled the request.
        if let Some(reason) = self.peers.untrusted_because(to, response.boot) {
            return Err(CallError::unknown(reason));
        }
        Ok(response.body)
    }

    /// Returns whether the peer's host actively refuses connections to its port.
    pub async fn is_refused(&self, peer: NodeId, member: &Member) -> bool {
        let member = self.with_current_address(peer, member);
        self.transport.is_refused(&member).await
    }

    /// The membership records where a node was when it joined, but it may have moved since.
    fn with_current_address(&self, peer: NodeId, member: &Member) -> Member {
        let address = self.peers.address(peer);
        Member {
            address: address.unwrap_or_else(|| member.address.clone()),
            fingerprint: member.fingerprint,
        }
    }
}
