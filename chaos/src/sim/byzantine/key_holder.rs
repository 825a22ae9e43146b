//! Makes the Byzantine node grant every request for a partial signature, or return an invalid one.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use node::cluster::{ForwardContext, KeyHolder, NodeShares};
use node::keys::KeyStatus;
use node::request::reply::Reply;
use node::request::{PartialSignRequest, PartialsBySplit, SignerRequest};
use rules::NodeId;
use tezos::PublicKeyHash;
use tokio::time::Instant;

use crate::sim::host::RunningNode;
use crate::sim::shares;

struct CompromisedKeyHolder {
    /// The previous key holder, which leads to the real signing path.
    real: Arc<dyn KeyHolder>,
    node: NodeId,
    lies: bool,
}

/// Wraps the node's key holder. If `lies` is set, its partial signatures are for the wrong message.
pub(super) fn take_over(running: &RunningNode, node: NodeId, lies: bool) {
    if let Some(real) = running.cluster.key_holder() {
        running
            .cluster
            .set_key_holder(Arc::new(CompromisedKeyHolder { real, node, lies }));
    }
}

impl KeyHolder for CompromisedKeyHolder {
    fn sign(
        self: Arc<Self>,
        request: SignerRequest,
        forwarded: Option<ForwardContext>,
    ) -> BoxFuture<'static, Reply> {
        Arc::clone(&self.real).sign(request, forwarded)
    }

    fn key_status(&self, keys: &[PublicKeyHash]) -> Vec<KeyStatus> {
        self.real.key_status(keys)
    }

    fn sign_partial(
        self: Arc<Self>,
        _from: NodeId,
        asked: PartialSignRequest,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<PartialsBySplit, String>> {
        let message = if self.lies {
            b"another message".as_slice()
        } else {
            &asked.request.bytes
        };
        let partial = shares::split_of(asked.request.key).and_then(|split| {
            Some((
                split.sharing.id(),
                split.secrets.get(&self.node.0)?.sign(message),
            ))
        });
        std::future::ready(Ok(PartialsBySplit::from_iter(partial))).boxed()
    }

    fn shares(self: Arc<Self>, delete_old: bool) -> BoxFuture<'static, NodeShares> {
        Arc::clone(&self.real).shares(delete_old)
    }
}
