//! Restricts what an *unpinned* client can do: one whose key hasn't been checked against the
//! membership.
//!
//! Competing clusters must be able to discover each other, so anyone can connect with the discovery
//! protocol. Such a connection is good for one exchange of cluster announcements, and nothing else.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use raft_store::hello::Boot;
use rules::member::Fingerprint;

use super::transport::{CallError, Peer, PeerMessage, PeerRequest, PeerService, RequestKind};

/// Wraps the node's service for the duration of one unpinned connection.
#[derive(Debug)]
pub(super) struct UnpinnedService {
    inner: Arc<dyn PeerService>,
    remote_ip: IpAddr,
    is_used: AtomicBool,
}

impl UnpinnedService {
    pub(super) fn new(inner: Arc<dyn PeerService>, remote_ip: IpAddr) -> Self {
        Self {
            inner,
            remote_ip,
            is_used: AtomicBool::new(false),
        }
    }

    /// Uses up the connection's only request, whether or not it turns out to be allowed.
    fn admit(&self, peer: Peer, request: &PeerRequest) -> Result<(), CallError> {
        let was_used = self.is_used.swap(true, Ordering::Relaxed);
        if was_used {
            return Err(CallError::not_handled(
                "nodes outside the cluster can send only one request per connection",
            ));
        }

        self.check(peer, request.kind, request.message.boot)
    }
}

impl PeerService for UnpinnedService {
    fn check(&self, _: Peer, kind: RequestKind, _: Boot) -> Result<(), CallError> {
        match kind {
            RequestKind::Announcement => Ok(()),
            RequestKind::Hello
            | RequestKind::HelloDelta
            | RequestKind::Raft
            | RequestKind::Snapshot
            | RequestKind::Forward
            | RequestKind::Join
            | RequestKind::Watch => Err(CallError::not_handled(
                "this node belongs to another cluster",
            )),
        }
    }

    fn handle(
        &self,
        peer: Peer,
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>> {
        match self.admit(peer, &request) {
            Ok(()) => self.handle_discovery((peer.key, Some(self.remote_ip)), request),
            Err(error) => Box::pin(async { Err(error) }),
        }
    }

    fn handle_discovery(
        &self,
        sender: (Fingerprint, Option<IpAddr>),
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>> {
        self.inner.handle_discovery(sender, request)
    }
}
