//! Exposes the sign path to the cluster layer, which uses it to serve forwarded requests and to
//! sign fencing orders. That layer can't import this module, so it calls through [`KeyHolder`].

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rules::NodeId;
use tezos::PublicKeyHash;
use tokio::time::Instant;

use super::SignPath;
use super::origin::Origin;
use crate::cluster::{ForwardContext, KeyHolder, NodeShares};
use crate::keys::KeyStatus;
use crate::request::reply::Reply;
use crate::request::{PartialSignRequest, PartialsBySplit, SignerRequest};

impl KeyHolder for SignPath {
    fn sign(
        self: Arc<Self>,
        request: SignerRequest,
        forwarded: Option<ForwardContext>,
    ) -> BoxFuture<'static, Reply> {
        let timeout_max = self.cluster.request_timeout();
        let (origin, timeout) = match forwarded {
            Some(ForwardContext { from, remaining }) => {
                (Origin::Node(from), remaining.min(timeout_max))
            }
            None => (Origin::default(), timeout_max),
        };

        async move { self.run(request, origin, timeout).await }.boxed()
    }

    fn key_status(&self, keys: &[PublicKeyHash]) -> Vec<KeyStatus> {
        self.keyring.status(keys, Some(&self.replica.state()))
    }

    fn sign_partial(
        self: Arc<Self>,
        from: NodeId,
        request: PartialSignRequest,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<PartialsBySplit, String>> {
        async move { self.threshold.sign_for_peer(from, request, deadline).await }.boxed()
    }

    fn shares(self: Arc<Self>, delete_old: bool) -> BoxFuture<'static, NodeShares> {
        async move { self.cluster.own_shares(&self.keyring, delete_old).await }.boxed()
    }
}
