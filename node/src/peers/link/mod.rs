//! Sends requests to trusted peers, and Raft's messages through openraft's network traits.

mod pipeline;

use std::error::Error;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{Stream, StreamExt as _};
use openraft::alias::SnapshotOf;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftLogReader as _, RaftNetworkFactory, RaftNetworkV2};
use raft_store::codec::{self, Request, Response};
use raft_store::database::Log;
use raft_store::hello::Boot;
use raft_store::types::{LogId, Types, Vote};
use rules::member::Member;
use rules::mutant::{self, Mutant};
use tokio::sync::watch;

use super::peer_table::{PeerState, PeerTable};
use super::transport::{CallError, PeerMessage, PeerRequest, RequestKind, Transport};

/// How long it may take to send and install a snapshot.
pub const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

/// The size of the largest snapshot message: 256 MiB.
pub const SNAPSHOT_MAX: usize = 256 << 20;

/// A response to one message of a stream.
type AppendResult = Result<StreamAppendResult<Types>, RPCError<Types>>;

/// A client for all peers, used for Raft's messages, hellos and forwarded requests.
#[derive(Clone, Debug)]
pub struct Clients {
    /// Carries the requests.
    pub transport: Arc<dyn Transport>,
    /// This boot of this node.
    pub boot: Boot,
    /// Which peers are trusted.
    pub peers: PeerTable,
    /// The interval of heartbeats.
    pub heartbeat: Duration,
    /// The index of the last entry whose commit must be announced without a delay.
    pub urgent: watch::Sender<u64>,
}

impl Clients {
    /// Sends a request to a node, trusted or not, at exactly this address.
    pub async fn call(
        &self,
        to: u64,
        member: &Member,
        kind: RequestKind,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<PeerMessage, CallError> {
        let boot = self.boot;
        let message = PeerMessage { boot, body };
        let request = PeerRequest { kind, message };
        self.transport.call(to, member, request, timeout).await
    }

    /// Returns a member with its present address. It may have moved since the membership was written.
    fn present(&self, id: u64, member: &Member) -> Member {
        let address = self.peers.address(id);
        Member {
            address: address.unwrap_or_else(|| member.address.clone()),
            fingerprint: member.fingerprint,
        }
    }

    /// Returns whether nothing listens at the port of a peer any more. This is false if it is unknown.
    pub async fn is_refused(&self, peer: u64, member: &Member) -> bool {
        self.transport.is_refused(&self.present(peer, member)).await
    }

    /// Sends a request to a trusted peer. Accepts the response only from a trusted boot.
    pub async fn call_trusted(
        &self,
        to: u64,
        member: &Member,
        kind: RequestKind,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, CallError> {
        if !self.peers.is_trusted(to) {
            let text = format!("node {to} is not trusted: it has sent no valid hello yet");
            return Err(CallError::NotHandled(text));
        }
        let member = self.present(to, member);
        let PeerMessage { boot, body } = self.call(to, &member, kind, body, timeout).await?;
        match self.peers.untrusted_because(to, boot) {
            Some(reason) => Err(CallError::Unknown(reason)),
            None => Ok(body),
        }
    }
}

/// Creates the links of a node that has this log.
#[derive(Debug)]
pub struct Links(pub Clients, pub Log);

impl RaftNetworkFactory<Types> for Links {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &Member) -> Link {
        Link {
            clients: self.0.clone(),
            log: self.1.clone(),
            target,
            member: node.clone(),
        }
    }
}

/// Sends Raft's messages to one peer.
#[derive(Clone, Debug)]
pub struct Link {
    clients: Clients,
    log: Log,
    target: u64,
    member: Member,
}

impl Link {
    async fn call(&self, request: &Request, ttl: Duration) -> Result<Response, RPCError<Types>> {
        let body = codec::encode_form(request).map_err(|error| network_error(&error))?;
        self.send(RequestKind::Raft, body, ttl).await
    }

    /// Sends entries, and records what the peer acknowledges.
    ///
    /// **Invariant:** openraft sees no conflict at an acknowledged entry. It would end this leader for that, although
    /// the peer is the one that has lost data.
    async fn append(
        &self,
        request: AppendEntriesRequest<Types>,
        ttl: Duration,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let (vote, before, last) = (request.vote, request.prev_log_id, last_log_id(&request));
        let (peers, target) = (&self.clients.peers, self.target);
        let known = peers.read(target, |peer| peer.acked_to(vote).max(voted(peer, vote)));
        let Response::Append(response) = self.call(&Request::Append(request), ttl).await? else {
            return Err(self.wrong_response());
        };
        tracing::trace!(
            peer = target,
            ?before,
            ?last,
            ?known,
            ?response,
            "response to an append"
        );
        let acked = match &response {
            AppendEntriesResponse::Success => last,
            AppendEntriesResponse::PartialSuccess(upto) => *upto,
            AppendEntriesResponse::Conflict
                if before <= known && !mutant::active(Mutant::LostEntryPassedOn) =>
            {
                let sign = "it lacks an entry that it has acknowledged";
                if let Some(boot) = peers.read(target, PeerState::running_boot) {
                    peers.record_restore(target, boot, sign);
                }
                return Err(network_error(&io::Error::other(sign)));
            }
            AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_) => None,
        };
        if let Some(acked) = acked {
            peers.record_ack(target, vote, acked);
        }
        Ok(response)
    }

    async fn send(
        &self,
        kind: RequestKind,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Response, RPCError<Types>> {
        let response = self
            .clients
            .call_trusted(self.target, &self.member, kind, body, timeout)
            .await;
        let response = response.map_err(|error| {
            tracing::debug!(peer = self.target, %error, "no response to a Raft message");
            RPCError::Unreachable(Unreachable::new(&error))
        })?;
        codec::decode_form(&response).map_err(|error| network_error(&error))
    }

    fn wrong_response(&self) -> RPCError<Types> {
        let text = format!("node {} sent a response of another kind", self.target);
        network_error(&io::Error::other(text))
    }
}

fn network_error(error: &(impl Error + 'static)) -> RPCError<Types> {
    RPCError::Network(NetworkError::new(error))
}

/// Returns the entry that a peer has last, once it has stored a message.
fn last_log_id(request: &AppendEntriesRequest<Types>) -> Option<LogId> {
    let last = request.entries.last().map(|entry| entry.log_id);
    last.or(request.prev_log_id)
}

/// Returns where the log of a peer ended when it voted for the leader with this vote.
fn voted(peer: &PeerState, vote: Vote) -> Option<LogId> {
    let (term, last) = peer.voted?;
    (term == vote.leader_id.term).then_some(last)
}

/// Returns the last entry of an earlier term that a peer is expected to share with the leader that has this vote.
///
/// A peer that didn't vote, or whose log has diverged, still has every entry that it reports as committed and stored.
/// This only saves round trips: the peer checks the preceding entry of each message anyway.
fn common_prefix(peer: &PeerState, vote: Vote) -> Option<LogId> {
    let committed = peer
        .trusted_hello()
        .and_then(|hello| hello.committed.filter(|id| Some(*id) <= hello.durable));
    let committed = committed.filter(|id| id.leader_id.term < vote.leader_id.term);
    voted(peer, vote).max(committed.filter(|_| !mutant::active(Mutant::SearchEndedOnlyForVoters)))
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Vec<u8>;

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let responses = pipeline::send(self.clone(), requests.boxed(), option.hard_ttl());
        Box::pin(async { Ok(responses) })
    }

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        self.append(rpc, option.hard_ttl()).await
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let term = rpc.vote.leader_id.term;
        let Response::Vote(response) = self.call(&Request::Vote(rpc), option.hard_ttl()).await?
        else {
            return Err(self.wrong_response());
        };
        if let Some(last) = response.last_log_id.filter(|_| response.vote_granted) {
            // Two logs with the same entry are equal up to there.
            let own = self.log.try_get_log_entries(last.index..=last.index).await;
            if own.iter().flatten().any(|entry| entry.log_id == last) {
                self.clients.peers.voted(self.target, term, last);
            }
        }
        Ok(response)
    }

    // The default of the trait grants every pre-vote.
    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let Response::Vote(response) = self.call(&Request::PreVote(rpc), option.hard_ttl()).await?
        else {
            return Err(self.wrong_response());
        };
        Ok(response)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Types, Vec<u8>>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let SnapshotOf::<Types, _> { meta, snapshot } = snapshot;
        let last = meta.last_log_id;
        let request = Request::Snapshot {
            vote,
            meta,
            data: Vec::new(),
        };
        let frame = codec::encode_form(&request)
            .map_err(|error| StreamingError::from(network_error(&error)))?;
        let body = join_snapshot(&frame, &snapshot).filter(|body| body.len() <= SNAPSHOT_MAX);
        let body = body.ok_or_else(|| {
            let text = format!(
                "a snapshot of {} bytes, the limit is {SNAPSHOT_MAX}",
                snapshot.len()
            );
            StreamingError::from(network_error(&io::Error::other(text)))
        })?;
        let sent = self.send(
            RequestKind::Snapshot,
            body,
            option.hard_ttl().max(SNAPSHOT_TIMEOUT),
        );
        tokio::select! {
            closed = cancel => Err(closed.into()),
            response = sent => {
                let Response::Snapshot(response) = response? else {
                    return Err(self.wrong_response().into());
                };
                if let Some(last) = last.filter(|_| response.vote == vote) {
                    self.clients.peers.record_ack(self.target, vote, last);
                }
                Ok(response)
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let request = Request::TransferLeader(req);
        let Response::TransferLeader(response) = self.call(&request, option.hard_ttl()).await?
        else {
            return Err(self.wrong_response());
        };
        Ok(response)
    }
}

/// Returns the body of a snapshot message: the length of the frame (4 bytes, little-endian), the
/// frame with the metadata, and the bytes of the state machine, which have their own checksum. A
/// frame alone could not hold them all.
pub fn join_snapshot(frame: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let length = u32::try_from(frame.len()).ok()?;
    Some([&length.to_le_bytes()[..], frame, data].concat())
}

/// Splits the body of a snapshot message into its frame and the bytes of the state machine.
#[must_use]
pub fn split_snapshot(body: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = body.split_first_chunk::<4>()?;
    rest.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)
}
