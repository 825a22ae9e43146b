//! The requests that a node handles for its peers: hellos, Raft's messages, forwarded requests.

use std::future::pending;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use openraft::alias::SnapshotOf;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use raft_store::audit::AuditEvent;
use raft_store::codec::{self, Request, Response};
use raft_store::hello::Boot;
use raft_store::types::{LeaderId, Types};
use rules::member::Fingerprint;
use serde::{Deserialize, Serialize};

use super::Inner;
use super::forwarding::ForwardedRequest;
use super::join;
use super::member::RaftNode;
use crate::peers::link::split_snapshot;
use crate::peers::peer_table::NumberedHello;
use crate::peers::transport::{
    CallError, Peer, PeerMessage, PeerRequest, PeerService, RequestKind,
};
use crate::peers::trust::PeerTrust;

/// The response to a hello.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct HelloReply {
    /// Whether the responding node trusts the other one.
    pub(super) trust: PeerTrust,
    /// The hello of the responding node.
    pub(super) hello: NumberedHello,
}

// Weak, so that the peer port does not keep its node alive.
impl PeerService for Weak<Inner> {
    fn check(&self, peer: Peer, kind: RequestKind, boot: Boot) -> Result<(), CallError> {
        running(self)?.check_sender(peer, kind, boot).map(drop)
    }

    fn handle(
        &self,
        peer: Peer,
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>> {
        let node = Self::clone(self);
        Box::pin(async move {
            if request.kind == RequestKind::Watch {
                let boot = request.message.boot;
                running(&node)?.check_sender(peer, request.kind, boot)?;
                return pending().await;
            }
            let node = running(&node)?;
            let body = node.handle_request(peer, request).await?;
            let boot = node.context.data_dir.boot();
            Ok(PeerMessage { boot, body })
        })
    }

    fn meet(
        &self,
        stranger: (Fingerprint, Option<IpAddr>),
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>> {
        let node = running(self);
        Box::pin(async move {
            let node = node?;
            let body = node.rivals.answer_stranger(stranger, request).await?;
            let boot = node.context.data_dir.boot();
            Ok(PeerMessage { boot, body })
        })
    }
}

impl Inner {
    /// Checks that the sender is trusted. Anyone with a pinned key may send a hello, or ask to join.
    fn check_sender(
        &self,
        peer: Peer,
        kind: RequestKind,
        boot: Boot,
    ) -> Result<&RaftNode, CallError> {
        let raft_node = self.context.joined()?;
        if self.rivals.is_stopping() {
            return Err(not_handled("this node has an order to stop"));
        }
        if matches!(
            kind,
            RequestKind::Hello | RequestKind::HelloDelta | RequestKind::Join
        ) {
            return Ok(raft_node);
        }
        if raft_node.is_removed(peer.id) {
            let text = format!("node {} was removed from the cluster", peer.id);
            return Err(CallError::NotHandled(text));
        }
        if let Some(reason) = self.context.peers.untrusted_because(peer.id, boot) {
            return Err(CallError::NotHandled(reason));
        }
        // Otherwise, a message of a leader could replace the old vote on a restored disk. That vote may
        // be all that shows the other nodes that the disk is old.
        match self.context.peers.trusts_this_node(peer.id) {
            true => Ok(raft_node),
            false => Err(not_handled(
                "this node does not know yet whether it is trusted",
            )),
        }
    }

    /// Handles a request, and returns the body of the response.
    async fn handle_request(&self, peer: Peer, request: PeerRequest) -> Result<Vec<u8>, CallError> {
        let PeerMessage { boot, body } = request.message;
        let raft_node = self.check_sender(peer, request.kind, boot)?;
        match request.kind {
            RequestKind::Hello | RequestKind::HelloDelta => {
                self.gossip.serve(raft_node, peer, request.kind, body).await
            }
            // Tells a node that an operator has added to which cluster it belongs.
            RequestKind::Join => {
                codec::encode(&join::binding_for(raft_node, peer)?).map_err(not_handled)
            }
            RequestKind::Stop | RequestKind::Card => {
                Err(not_handled("this request is for strangers"))
            }
            RequestKind::Watch => Err(not_handled("this request has no response")),
            RequestKind::Raft => self.handle_raft(raft_node, peer, &body).await,
            RequestKind::Snapshot => self.install_snapshot(raft_node, peer, &body).await,
            RequestKind::Forward => {
                let request: ForwardedRequest = codec::decode(&body).map_err(not_handled)?;
                self.forward_handler
                    .handle(&self.context, &raft_node.replica, request, peer.id)
                    .await
            }
        }
    }

    async fn handle_raft(
        &self,
        raft_node: &RaftNode,
        peer: Peer,
        body: &[u8],
    ) -> Result<Vec<u8>, CallError> {
        let request: Request = codec::decode_form(body).map_err(not_handled)?;
        check_same_sender(peer, request.sender())?;
        if let Request::Vote(r) | Request::PreVote(r) = &request {
            self.leader_monitor
                .check_candidate(raft_node, r.last_log_id)?;
        }
        let raft = &raft_node.raft;
        let response = match request {
            Request::Append(r) => {
                let _turn = self.leader_monitor.acquire_append_permit().await?;
                let appended = raft.append_entries(r).await.map_err(not_handled)?;
                if !matches!(appended, AppendEntriesResponse::HigherVote(_)) {
                    self.leader_monitor.record_append(raft_node);
                }
                Response::Append(appended)
            }
            Request::Vote(r) => {
                let LeaderId { term, voted_for } = r.vote.leader_id;
                let vote = raft.vote(r).await.map_err(not_handled)?;
                if vote.vote_granted {
                    raft_node.replica.auditor().emit(|| AuditEvent::Vote {
                        term,
                        candidate: voted_for,
                    });
                }
                Response::Vote(vote)
            }
            Request::PreVote(r) => {
                Response::Vote(self.leader_monitor.pre_vote(raft_node, r).await?)
            }
            Request::TransferLeader(r) => {
                let next_term = r.from_leader().leader_id.term.saturating_add(1);
                self.leader_monitor
                    .record_election(next_term, *r.to_node_id(), true);
                raft.handle_transfer_leader(r)
                    .await
                    .map(Response::TransferLeader)
                    .map_err(not_handled)?
            }
            Request::Snapshot { .. } => {
                return Err(not_handled("a snapshot must be sent to its own path"));
            }
        };
        codec::encode_form(&response).map_err(not_handled)
    }

    async fn install_snapshot(
        &self,
        raft_node: &RaftNode,
        peer: Peer,
        body: &[u8],
    ) -> Result<Vec<u8>, CallError> {
        let (request, data) =
            split_snapshot(body).ok_or_else(|| not_handled("truncated snapshot"))?;
        let request: Request = codec::decode_form(request).map_err(not_handled)?;
        check_same_sender(peer, request.sender())?;
        let Request::Snapshot { vote, meta, .. } = request else {
            return Err(not_handled("this request is for snapshots only"));
        };
        let _turn = self.leader_monitor.acquire_append_permit().await?;
        // It also stops if it installs a snapshot that ends before its log does. It skips one whose entries are committed.
        let last = meta.last_log_id;
        if raft_node.log.durable().last > last {
            let commit = AppendEntriesRequest {
                vote,
                prev_log_id: last,
                entries: Vec::new(),
                leader_commit: last,
            };
            raft_node
                .raft
                .append_entries(commit)
                .await
                .map_err(not_handled)?;
        }
        let snapshot = SnapshotOf::<Types, _> {
            meta,
            snapshot: data.to_vec(),
        };
        let installed = raft_node.raft.install_full_snapshot(vote, snapshot).await;
        let response = Response::Snapshot(installed.map_err(not_handled)?);
        codec::encode_form(&response).map_err(not_handled)
    }
}

fn running(node: &Weak<Inner>) -> Result<Arc<Inner>, CallError> {
    node.upgrade()
        .ok_or_else(|| not_handled("this node is shutting down"))
}

/// **Invariant:** the key of the connection says who sent a message, not the message.
fn check_same_sender(peer: Peer, sender: u64) -> Result<(), CallError> {
    if sender == peer.id {
        return Ok(());
    }
    Err(CallError::NotHandled(format!(
        "message of node {sender} on a connection of node {}",
        peer.id
    )))
}

pub(super) fn not_handled(error: impl ToString) -> CallError {
    CallError::NotHandled(error.to_string())
}
