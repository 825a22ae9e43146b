//! Forwards requests to a peer and decodes its responses.

use std::time::Duration;

use futures_util::future::join_all;
use raft_store::codec;
use rules::NodeId;
use rules::change::StopRecords;
use serde::de::DeserializeOwned;
use tezos::{PublicKeyHash, sanitize};

use super::{ForwardedAction, ForwardedRequest, TIMEOUT_MAX};
use crate::cluster::Cluster;
use crate::keys::KeyStatus;
use crate::keys::delivery::{Delivery, Receipt};
use crate::peers::transport::{CallError, RequestKind};
use crate::request::reply::Reply;
use crate::request::{PartialSignRequest, PartialsBySplit, SignerRequest};

impl Cluster {
    /// Forwards a signing request to node `to`.
    pub async fn forward(
        &self,
        to: NodeId,
        request: &SignerRequest,
        remaining: Duration,
    ) -> Result<Reply, CallError> {
        self.call(to, ForwardedAction::Sign(request.clone()), remaining)
            .await
    }

    /// Requests partial signatures from node `to`.
    pub async fn request_partial_signatures(
        &self,
        to: NodeId,
        request: PartialSignRequest,
        remaining: Duration,
    ) -> Result<PartialsBySplit, String> {
        self.call(to, ForwardedAction::SignPartial(request), remaining)
            .await
            .unwrap_or_else(|error| Err(error.to_string()))
            .map_err(|reason: String| sanitize::single_line(&reason))
    }

    /// Asks node `to` whether it can sign with these keys.
    pub async fn key_status(
        &self,
        to: NodeId,
        keys: &[PublicKeyHash],
        remaining: Duration,
    ) -> Result<Vec<KeyStatus>, CallError> {
        self.call(to, ForwardedAction::KeyStatus(keys.to_vec()), remaining)
            .await
    }

    /// Asks the peers why these keys were disabled, and returns the responses that arrive.
    pub(crate) async fn stop_records_of_peers(&self, keys: &[PublicKeyHash]) -> Vec<StopRecords> {
        let view = self.view().borrow().clone();
        let requests = view
            .responding_voters(&self.0.context.times)
            .filter(|id| view.own_id != Some(*id))
            .map(|id| {
                let action = ForwardedAction::StopRecords(keys.to_vec());
                self.call::<StopRecords>(id, action, self.request_timeout())
            });
        join_all(requests).await.into_iter().flatten().collect()
    }

    /// Sends one step of a key transfer. The inner error is the receiver's reason for rejecting it.
    pub(crate) async fn deliver_key(
        &self,
        to: NodeId,
        key: PublicKeyHash,
        step: Delivery,
    ) -> Result<Result<Receipt, String>, CallError> {
        // The receiver's HSM can be slow, so allow as much time as possible.
        let receipt: Result<_, String> = self
            .call(to, ForwardedAction::ReceiveKey(key, step), TIMEOUT_MAX)
            .await?;
        Ok(receipt.map_err(|reason| sanitize::single_line(&reason)))
    }

    /// Sends a request to node `to`. `T` must be the response type documented for `action`.
    pub(in crate::cluster) async fn call<T: DeserializeOwned>(
        &self,
        to: NodeId,
        action: ForwardedAction,
        remaining: Duration,
    ) -> Result<T, CallError> {
        let context = &self.0.context;
        let raft_node = context.joined()?;
        if to == raft_node.binding.me {
            return Err(CallError::not_handled(
                "cannot forward a request from a node to itself",
            ));
        }
        let members = raft_node.members();
        let Some(member) = members.get(&to) else {
            return Err(CallError::not_handled(
                "the target node is not a member of the cluster",
            ));
        };

        let body = codec::encode(&ForwardedRequest { remaining, action })
            .map_err(CallError::not_handled)?;
        let response = context
            .clients
            .call_trusted(to, member, RequestKind::Forward, body, remaining)
            .await?;

        // The peer has acted on the request, so an unreadable response leaves the outcome unknown.
        codec::decode(&response).map_err(CallError::unknown)
    }
}
