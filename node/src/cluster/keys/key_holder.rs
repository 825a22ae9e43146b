//! The interfaces through which peer requests reach this node's keys.
//!
//! The modules that implement these traits depend on the cluster, so they register themselves at
//! startup instead of being called directly.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rules::NodeId;
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;
use tezos::sanitize::deserialize_optional_line;
use tokio::time::Instant;

use crate::keys::KeyStatus;
use crate::keys::delivery::{Delivery, Receipt};
use crate::keys::share::HeldSharesByKey;
use crate::request::reply::Reply;
use crate::request::{PartialSignRequest, PartialsBySplit, SignerRequest};

/// Signs with this node's keys and reports on them.
pub trait KeyHolder: Send + Sync {
    /// Handles a signing request. `forwarded` is `None` if the request originated on this node.
    fn sign(
        self: Arc<Self>,
        request: SignerRequest,
        forwarded: Option<ForwardContext>,
    ) -> BoxFuture<'static, Reply>;

    /// Returns whether this node can sign with each of these keys.
    fn key_status(&self, keys: &[PublicKeyHash]) -> Vec<KeyStatus>;

    /// Creates the partial signatures that node `from` has requested for a threshold key.
    fn sign_partial(
        self: Arc<Self>,
        from: NodeId,
        request: PartialSignRequest,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<PartialsBySplit, String>>;

    /// Reports this node's key shares, after deleting the obsolete ones if `delete_old` is set.
    fn shares(self: Arc<Self>, delete_old: bool) -> BoxFuture<'static, NodeShares>;
}

/// Stores the secret keys that peers send to this node.
pub(crate) trait KeyReceiver: Send + Sync {
    /// Handles one step of a key transfer from node `from`.
    fn receive(
        self: Arc<Self>,
        from: NodeId,
        key: PublicKeyHash,
        step: Delivery,
    ) -> BoxFuture<'static, Result<Receipt, String>>;
}

/// The origin and timeout of a forwarded request.
#[derive(Clone, Copy, Debug)]
pub struct ForwardContext {
    pub from: NodeId,
    /// How much longer the forwarding node will wait for the reply.
    pub remaining: Duration,
}

/// A node's report on its shares of threshold keys.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeShares {
    /// The shares that remain after any deletion.
    pub holdings: HeldSharesByKey,
    /// The keys whose old shares the node has just deleted.
    pub deleted: BTreeSet<PublicKeyHash>,
    /// Why the deletion failed.
    #[serde(deserialize_with = "deserialize_optional_line")]
    pub error: Option<String>,
}
