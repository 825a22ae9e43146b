//! Lets the cluster use the sign path: for the requests that peers forward, and for its own.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tezos::PublicKeyHash;
use tokio::time::Instant;

use super::SignPath;
use super::origin::Origin;
use crate::cluster::{Forwarded, KeyHolder, NodeShares};
use crate::keys::KeyStatus;
use crate::request::reply::Reply;
use crate::request::{PartRequest, Parts, SignerRequest};

impl KeyHolder for SignPath {
    fn sign(
        self: Arc<Self>,
        request: SignerRequest,
        forwarded: Option<Forwarded>,
    ) -> BoxFuture<'static, Reply> {
        let sender = forwarded.map_or_else(Origin::default, |it| Origin::Node(it.from));
        let limit = self.cluster.deadline();
        let within = forwarded.map_or(limit, |it| it.remaining.min(limit));
        async move { self.run(request, sender, within).await }.boxed()
    }

    fn key_status(&self, keys: &[PublicKeyHash]) -> Vec<KeyStatus> {
        self.keyring.status(keys, Some(&self.replica.state()))
    }

    fn parts(
        self: Arc<Self>,
        from: u64,
        request: PartRequest,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Parts, String>> {
        async move { self.sign_for_peer(from, request, deadline).await }.boxed()
    }

    fn shares(self: Arc<Self>, delete_old: bool) -> BoxFuture<'static, NodeShares> {
        async move { self.cluster.own_shares(&self.keyring, delete_old).await }.boxed()
    }
}
