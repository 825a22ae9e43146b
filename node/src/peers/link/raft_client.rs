//! Performs individual Raft RPCs with one peer, and detects when it has lost acknowledged entries.
//!
//! A peer is known to have stored the entries that it has acknowledged to this leader, and those
//! that it shared with us when it voted for us. If it later lacks one, its machine must have been
//! restored, so we permanently distrust its *boot*: the current run of its process.

use std::error::Error;
use std::io;
use std::time::Duration;

use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, ConflictHint};
use raft_store::codec::{self, AppendResponse, Request, Response};
use raft_store::types::{LogId, Types, Vote};
use rules::NodeId;
use rules::member::Member;
use rules::mutant::{self, Mutant};

use super::clients::Clients;
use crate::peers::peer_table::PeerState;
use crate::peers::transport::RequestKind;

#[derive(Clone, Debug)]
pub(super) struct RaftClient {
    pub(super) clients: Clients,
    pub(super) target: NodeId,
    pub(super) member: Member,
}

impl RaftClient {
    /// Sends entries or a heartbeat, and records what the peer acknowledges.
    ///
    /// **Invariant:** openraft never sees a conflict at an entry that the peer has acknowledged. It
    /// would shut down this leader, even though it is the peer that has lost data.
    pub(super) async fn append(
        &self,
        request: AppendEntriesRequest<Types>,
        timeout: Duration,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let vote = request.vote;
        let previous = request.prev_log_id;
        let last = last_log_id(&request);

        // Read this before sending. An acknowledgment that arrives during the call says nothing
        // about what the peer had when it handled this request.
        let known_stored =
            self.read_peer(|peer| peer.acked_under_vote(vote).max(peer.log_end_at_vote(vote)));

        let Response::Append(response) = self.call(&Request::Append(request), timeout).await?
        else {
            return Err(self.unexpected_response());
        };
        tracing::trace!(
            peer = self.target.0,
            before = ?previous,
            ?last,
            known = ?known_stored,
            ?response,
            "response to an append"
        );

        let acked = match response {
            AppendResponse::Success => last,
            AppendResponse::PartialSuccess(stored) => stored,
            AppendResponse::Conflict
                if previous <= known_stored && !mutant::active(Mutant::LostEntryPassedOn) =>
            {
                let evidence = "it is missing a log entry that it had acknowledged";
                if let Some(boot) = self.read_peer(PeerState::running_boot) {
                    self.clients
                        .peers
                        .record_restore(self.target, boot, evidence);
                }
                return Err(network_error(&io::Error::other(evidence)));
            }
            AppendResponse::Conflict => {
                let log_id = previous.ok_or_else(|| self.unexpected_response())?;
                let hint = self.conflict_hint(vote);
                return Ok(Err(AppendError::Conflict { log_id, hint }));
            }
            AppendResponse::HigherVote(higher) => return Ok(Err(AppendError::HigherVote(higher))),
        };

        if let Some(acked) = acked {
            self.clients.peers.record_ack(self.target, vote, acked);
        }
        Ok(Ok(acked))
    }

    /// Tells openraft where to resume after a conflict. Without a hint, it would bisect the log at
    /// the cost of one round trip per step. Our wire format carries no hints, so we derive one from
    /// what the peer has told us earlier.
    ///
    /// Openraft takes the hint for the end of the peer's log, although it is only a lower bound. At
    /// worst, the peer then receives entries or a snapshot that it already has.
    fn conflict_hint(&self, vote: Vote) -> Option<ConflictHint<Types>> {
        if mutant::active(Mutant::SearchNotEnded) {
            return None;
        }

        let common = self.read_peer(|peer| common_prefix(peer, vote))?;
        Some(ConflictHint::new(vec![common]))
    }

    pub(super) async fn call(
        &self,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, RPCError<Types>> {
        let body = codec::encode_form(request).map_err(|error| network_error(&error))?;
        self.call_encoded(RequestKind::Raft, body, timeout).await
    }

    pub(super) async fn call_encoded(
        &self,
        kind: RequestKind,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Response, RPCError<Types>> {
        let result = self
            .clients
            .call_trusted(self.target, &self.member, kind, body, timeout)
            .await;

        match result {
            Ok(response) => codec::decode_form(&response).map_err(|error| network_error(&error)),
            Err(error) => {
                tracing::debug!(peer = self.target.0, %error, "no response to a Raft message");
                Err(RPCError::Unreachable(Unreachable::new(&error)))
            }
        }
    }

    /// Calls `read` with the target's entry in the peer table.
    pub(super) fn read_peer<T>(&self, read: impl FnOnce(&PeerState) -> T) -> T {
        self.clients.peers.read(self.target, read)
    }

    pub(super) fn rtt(&self) -> Duration {
        self.read_peer(PeerState::rtt)
    }

    pub(super) fn unexpected_response(&self) -> RPCError<Types> {
        let text = format!("node {} sent an unexpected type of response", self.target);
        network_error(&io::Error::other(text))
    }
}

pub(super) fn network_error(error: &(impl Error + 'static)) -> RPCError<Types> {
    RPCError::Network(NetworkError::new(error))
}

/// Returns the entry up to which a peer's log matches ours once it has accepted `request`.
pub(super) fn last_log_id(request: &AppendEntriesRequest<Types>) -> Option<LogId> {
    match request.entries.last() {
        Some(entry) => Some(entry.log_id),
        None => request.prev_log_id,
    }
}

/// Returns the last entry of an earlier term that a peer is expected to share with the leader that
/// has this vote.
///
/// A wrong guess is safe: the peer checks the preceding entry of each request anyway.
fn common_prefix(peer: &PeerState, vote: Vote) -> Option<LogId> {
    let at_vote = peer.log_end_at_vote(vote);

    // A peer that didn't vote, or whose log has diverged, still has every entry that it reports as
    // committed and stored.
    if let Some(hello) = peer.trusted_hello()
        && let Some(committed) = hello.committed
        && Some(committed) <= hello.durable
        && committed.leader_id.term < vote.leader_id.term
        && !mutant::active(Mutant::SearchEndedOnlyForVoters)
    {
        return at_vote.max(Some(committed));
    }
    at_vote
}
