//! Checks the sender of each request on the peer port, and routes the request to the component that
//! handles it.
//!
//! Only discovery requests, which carry announcements and fencing orders, are handled here without
//! a [pinned](crate::peers::pins) node key.

use std::future::pending;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use openraft::alias::SnapshotOf;
use openraft::raft::{VoteRequest, VoteResponse};
use raft_store::audit::AuditEvent;
use raft_store::codec::{self, AppendResponse, Request, Response};
use raft_store::hello::Boot;
use raft_store::history::check_same_history;
use raft_store::types::{LeaderId, LogId, Types, Vote};
use rules::NodeId;
use rules::member::Fingerprint;

use super::Inner;
use super::failover::leader_watch::ElectionCause;
use super::forwarding::ForwardedRequest;
use super::membership::join;
use super::raft::node::RaftNode;
use crate::exit::{Cause, ExitError};
use crate::peers::link::split_snapshot;
use crate::peers::transport::{
    CallError, Peer, PeerMessage, PeerRequest, PeerService, RequestKind,
};

// The node owns the server task, so a strong reference here would keep it alive forever.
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
            // A watch request is never answered: the peer only wants to see the connection close
            // when this process exits. Don't hold a strong reference while it waits.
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

    fn handle_discovery(
        &self,
        (sender, ip): (Fingerprint, Option<IpAddr>),
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>> {
        let node = running(self);
        Box::pin(async move {
            let node = node?;
            let body = node.rivals.answer_probe(sender, ip, request).await?;
            let boot = node.context.data_dir.boot();
            Ok(PeerMessage { boot, body })
        })
    }
}

impl Inner {
    /// Checks that this node and the sender [trust](crate::peers::peer_table) each other enough for
    /// this kind of request.
    fn check_sender(
        &self,
        peer: Peer,
        kind: RequestKind,
        boot: Boot,
    ) -> Result<&RaftNode, CallError> {
        let raft_node = self.context.joined()?;
        if self.rivals.is_fenced() {
            return Err(CallError::not_handled(
                "this node has been fenced and is shutting down",
            ));
        }

        // These requests establish trust in the first place, so a pinned node key is sufficient.
        if matches!(
            kind,
            RequestKind::Hello | RequestKind::HelloDelta | RequestKind::Join
        ) {
            return Ok(raft_node);
        }

        if raft_node.is_removed(peer.id) {
            let reason = format!("node {} was removed from the cluster", peer.id);
            return Err(CallError::not_handled(reason));
        }
        if let Some(reason) = self.context.peers.untrusted_because(peer.id, boot) {
            return Err(CallError::not_handled(reason));
        }

        // If this node's disk was restored, its old vote may be the only evidence of that. The peer
        // must see it in a hello before a Raft message gets the chance to overwrite it.
        if !self.context.peers.trusts_this_node(peer.id) {
            return Err(CallError::not_handled(
                "this node is still waiting for the sender to confirm that it is trusted",
            ));
        }
        Ok(raft_node)
    }

    /// Handles a request, and returns the body of the response.
    async fn handle_request(&self, peer: Peer, request: PeerRequest) -> Result<Vec<u8>, CallError> {
        let PeerMessage { boot, body } = request.message;
        let raft_node = self.check_sender(peer, request.kind, boot)?;

        match request.kind {
            RequestKind::Hello | RequestKind::HelloDelta => {
                self.gossip.serve(raft_node, peer, request.kind, body).await
            }
            RequestKind::Join => {
                codec::encode(&join::binding_for(raft_node, peer)?).map_err(CallError::not_handled)
            }
            RequestKind::Announcement => Err(CallError::not_handled(
                "announcements and fencing orders cannot be sent as member requests",
            )),
            RequestKind::Watch => Err(CallError::not_handled("a watch request has no response")),
            RequestKind::Raft => self.handle_raft(raft_node, peer, &body).await,
            RequestKind::Snapshot => self.install_snapshot(raft_node, peer, &body).await,
            RequestKind::Forward => {
                let request: ForwardedRequest =
                    codec::decode(&body).map_err(CallError::not_handled)?;
                self.forward_handler
                    .handle(&raft_node.replica, request, peer.id)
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
        let request: Request = codec::decode_form(body).map_err(CallError::not_handled)?;
        check_same_sender(peer, request.sender())?;
        // Raft compares the candidate's log only with ours, which may have lost its last entries.
        // Also check it against what our peers have reported.
        if let Request::Vote(request) | Request::PreVote(request) = &request {
            self.leader_monitor
                .check_candidate(raft_node, request.last_log_id)?;
        }

        let raft = &raft_node.raft;
        let response = match request {
            // The permit lets one append or snapshot through at a time, because openraft can stop
            // if they overlap.
            Request::Append(request) => {
                let _permit = self.leader_monitor.acquire_append_permit().await?;
                let entries = request.entries.iter().map(|entry| entry.log_id);
                self.check_history(raft_node, request.vote, entries.chain(request.prev_log_id))?;

                let appended = raft
                    .append_entries(request)
                    .await
                    .map(AppendResponse::from)
                    .map_err(CallError::not_handled)?;
                if !matches!(appended, AppendResponse::HigherVote(_)) {
                    self.leader_monitor.record_append(raft_node);
                }
                Response::Append(appended)
            }
            Request::Vote(request) => Response::Vote(self.handle_vote(raft_node, request).await?),
            Request::PreVote(request) => {
                Response::Vote(self.leader_monitor.pre_vote(raft_node, request).await?)
            }
            Request::TransferLeader(request) => {
                let next_term = request.from_leader().leader_id.term.saturating_add(1);
                let successor = *request.to_node_id();
                self.leader_monitor
                    .record_election(next_term, successor, ElectionCause::Transfer);
                raft.handle_transfer_leader(request)
                    .await
                    .map(Response::TransferLeader)
                    .map_err(CallError::not_handled)?
            }
            Request::Snapshot { .. } => {
                return Err(CallError::not_handled(
                    "a snapshot must be sent as a snapshot request",
                ));
            }
        };

        codec::encode_form(&response).map_err(CallError::not_handled)
    }

    /// Stops this node if a leader's entries show that it has lost committed ones. Openraft assumes
    /// that this can't happen, and would panic or silently keep both histories.
    fn check_history(
        &self,
        raft_node: &RaftNode,
        leader: Vote,
        entries: impl IntoIterator<Item = LogId>,
    ) -> Result<(), CallError> {
        let own = raft_node.log.durable();
        let Some(committed) = own.committed else {
            return Ok(());
        };
        // A deposed leader can have entries that were never committed, and Raft will reject it.
        if own
            .vote
            .is_some_and(|vote| vote.leader_id.term > leader.leader_id.term)
        {
            return Ok(());
        }

        for entry in entries {
            if let Err(evidence) = check_same_history(entry, committed) {
                self.context
                    .stop(ExitError::storage(Cause::HistoryLost, &evidence));
                return Err(CallError::not_handled(evidence));
            }
        }
        Ok(())
    }

    async fn handle_vote(
        &self,
        raft_node: &RaftNode,
        mut request: VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, CallError> {
        let raft = &raft_node.raft;

        // Record the election even if we go on to refuse, because the candidate may win without
        // our vote.
        let LeaderId { term, voted_for } = request.vote.leader_id;
        let cause = match request.leadership_transfer_from {
            Some(_) => ElectionCause::Transfer,
            None => ElectionCause::LeaderLost,
        };
        self.leader_monitor.record_election(term, voted_for, cause);

        // Openraft lets a transfer override only the lease of the leader that started it, but our
        // wire format doesn't name that leader. We assume that it is ours. A wrong guess can't cost
        // more than an election, because a lease never authorizes a signature.
        if let Some(leader) = &mut request.leadership_transfer_from {
            *leader = raft
                .with_raft_state(|state| *state.vote_ref())
                .await
                .map_err(CallError::not_handled)?;
        }

        let response = raft.vote(request).await.map_err(CallError::not_handled)?;
        if response.vote_granted {
            raft_node.replica.auditor().emit(|| AuditEvent::Vote {
                term,
                candidate: voted_for,
            });
        }
        Ok(response)
    }

    async fn install_snapshot(
        &self,
        raft_node: &RaftNode,
        peer: Peer,
        body: &[u8],
    ) -> Result<Vec<u8>, CallError> {
        let (request, data) =
            split_snapshot(body).ok_or_else(|| CallError::not_handled("truncated snapshot"))?;
        let request: Request = codec::decode_form(request).map_err(CallError::not_handled)?;
        check_same_sender(peer, request.sender())?;
        let Request::Snapshot { vote, meta, .. } = request else {
            return Err(CallError::not_handled(
                "the snapshot request does not contain a snapshot",
            ));
        };
        let _permit = self.leader_monitor.acquire_append_permit().await?;
        self.check_history(raft_node, vote, meta.last_log_id)?;

        let snapshot = SnapshotOf::<Types, _> {
            meta,
            snapshot: data.to_vec(),
        };
        let installed = raft_node.raft.install_full_snapshot(vote, snapshot).await;
        let response = Response::Snapshot(installed.map_err(CallError::not_handled)?);
        codec::encode_form(&response).map_err(CallError::not_handled)
    }
}

fn running(node: &Weak<Inner>) -> Result<Arc<Inner>, CallError> {
    node.upgrade()
        .ok_or_else(|| CallError::not_handled("this node is shutting down"))
}

/// **Invariant:** the connection's node key identifies the sender, whatever the message claims.
fn check_same_sender(peer: Peer, sender: NodeId) -> Result<(), CallError> {
    if sender == peer.id {
        return Ok(());
    }
    Err(CallError::not_handled(format!(
        "the message claims to be from node {sender}, but was sent by node {}",
        peer.id
    )))
}
