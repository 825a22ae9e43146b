//! Implements openraft's network traits on top of the peer transport.

use std::io;
use std::sync::Arc;

use futures_util::stream::{Stream, StreamExt as _};
use openraft::alias::SnapshotOf;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftLogReader as _, RaftNetworkFactory, RaftNetworkV2};
use raft_store::codec::{self, Request, Response};
use raft_store::database::Log;
use raft_store::types::{Types, Vote};
use rules::NodeId;
use rules::member::Member;

use super::clients::Clients;
use super::pipeline::{self, StreamItem};
use super::raft_client::{RaftClient, network_error};
use super::snapshot::{SNAPSHOT_TIMEOUT, join_snapshot};
use crate::peers::transport::{RequestKind, SNAPSHOT_MAX};

/// Creates a [`Link`] whenever openraft needs to reach a peer.
#[derive(Debug)]
pub struct LinkFactory {
    pub clients: Clients,
    /// This node's own log.
    pub log: Log,
}

impl RaftNetworkFactory<Types> for LinkFactory {
    type Network = Link;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> Link {
        let Self { clients, log } = self;
        Link {
            client: RaftClient {
                clients: clients.clone(),
                target,
                member: member.clone(),
                search: Arc::default(),
            },
            log: log.clone(),
        }
    }
}

/// Sends openraft's messages to one peer.
#[derive(Clone, Debug)]
pub struct Link {
    client: RaftClient,
    /// This node's own log.
    log: Log,
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Vec<u8>;

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, StreamItem>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let Self { client, log } = self.clone();
        let responses = pipeline::send(client, log, requests.boxed(), option.hard_ttl());
        Box::pin(async { Ok(responses) })
    }

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.client.append(rpc, option.hard_ttl()).await
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let term = rpc.vote.leader_id.term;
        let request = Request::Vote(rpc);
        let Response::Vote(response) = self.client.call(&request, option.hard_ttl()).await? else {
            return Err(self.client.unexpected_response());
        };

        // If we have the voter's last entry, Raft's log matching property says that its whole log
        // is a prefix of ours. Should we win, replication can resume there after a conflict.
        if response.vote_granted
            && let Some(last) = response.last_log_id
        {
            let entries = self.log.try_get_log_entries(last.index..=last.index).await;
            if entries.iter().flatten().any(|entry| entry.log_id == last) {
                self.client
                    .clients
                    .peers
                    .record_vote(self.client.target, term, last);
            }
        }
        Ok(response)
    }

    // The trait's default implementation would grant every pre-vote without asking the peer.
    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = Request::PreVote(rpc);
        let Response::Vote(response) = self.client.call(&request, option.hard_ttl()).await? else {
            return Err(self.client.unexpected_response());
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
        let last_included = snapshot.meta.last_log_id;
        let body = encode_snapshot(vote, snapshot)?;

        let timeout = option.hard_ttl().max(SNAPSHOT_TIMEOUT);
        let response = tokio::select! {
            closed = cancel => return Err(closed.into()),
            result = self.client.call_encoded(RequestKind::Snapshot, body, timeout) => result?,
        };
        let Response::Snapshot(response) = response else {
            return Err(self.client.unexpected_response().into());
        };

        // A peer that responds with a different vote has rejected the snapshot. Otherwise, remember
        // how much of the log it now has, so that we can detect a rollback if it later reports
        // less.
        if response.vote == vote
            && let Some(last) = last_included
        {
            self.client
                .clients
                .peers
                .record_ack(self.client.target, vote, last);
        }
        Ok(response)
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let request = Request::TransferLeader(rpc);
        let response = self.client.call(&request, option.hard_ttl()).await?;
        let Response::TransferLeader(response) = response else {
            return Err(self.client.unexpected_response());
        };
        Ok(response)
    }
}

fn encode_snapshot(
    vote: Vote,
    snapshot: SnapshotOf<Types, Vec<u8>>,
) -> Result<Vec<u8>, RPCError<Types>> {
    // The data may not fit in a frame, so it follows the request instead of being part of it.
    let data = snapshot.snapshot;
    let request = Request::Snapshot {
        vote,
        meta: snapshot.meta,
        data: Vec::new(),
    };
    // `encode_form` first converts openraft's types to a form whose wire layout we control.
    let frame = codec::encode_form(&request).map_err(|error| network_error(&error))?;

    match join_snapshot(&frame, &data) {
        Some(body) if body.len() <= SNAPSHOT_MAX => Ok(body),
        Some(_) | None => Err(network_error(&io::Error::other(format!(
            "a snapshot of {} bytes exceeds the limit of {SNAPSHOT_MAX} bytes",
            data.len()
        )))),
    }
}
