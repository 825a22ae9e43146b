//! Performs individual Raft RPCs with one peer, and detects when it has lost acknowledged entries.
//!
//! A peer is known to have stored the entries that it has acknowledged to this leader, and those
//! that it shared with us when it voted for us. If it later lacks one, its machine must have been
//! restored, so we permanently distrust its [boot](raft_store::hello::Boot).

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use parking_lot::Mutex;
use raft_store::codec::{self, AppendResponse, Request, Response};
use raft_store::types::{LogId, Types};
use rules::NodeId;
use rules::member::Member;
use rules::mutant::{self, Mutant};

use super::clients::Clients;
use super::log_search::{LogSearch, SearchStep, common_prefix, hint_at};
use crate::peers::peer_table::PeerState;
use crate::peers::transport::RequestKind;

#[derive(Clone, Debug)]
pub(super) struct RaftClient {
    pub(super) clients: Clients,
    pub(super) target: NodeId,
    pub(super) member: Member,
    pub(super) search: Arc<Mutex<LogSearch>>,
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

        let mut must_have_previous = previous <= known_stored;
        if mutant::active(Mutant::LostEntryPassedOn) {
            must_have_previous = false;
        }

        let acked = match response {
            AppendResponse::Success => last,
            AppendResponse::PartialSuccess(stored) => stored,
            AppendResponse::Conflict if must_have_previous => {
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
                let hint = self
                    .read_peer(|peer| common_prefix(peer, vote))
                    .map(hint_at);
                return Ok(Err(AppendError::Conflict { log_id, hint }));
            }
            AppendResponse::HigherVote(higher) => return Ok(Err(AppendError::HigherVote(higher))),
        };

        if let Some(acked) = acked {
            self.clients.peers.record_ack(self.target, vote, acked);
        }
        Ok(Ok(acked))
    }

    /// Returns a synthetic conflict if `request` is a needless step in the search for the end of the
    /// peer's log.
    pub(super) fn skip_search_step(
        &self,
        request: &AppendEntriesRequest<Types>,
    ) -> Option<AppendError<Types>> {
        let step = SearchStep {
            acked: self.read_peer(|peer| peer.acked_under_vote(request.vote))?,
            previous: request.prev_log_id?,
            last: last_log_id(request)?,
        };
        let common = self.read_peer(|peer| common_prefix(peer, request.vote))?;
        self.search.lock().skip(step, common)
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
