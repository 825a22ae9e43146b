//! Serves the requests that trusted peers forward to this node.

use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use raft_store::codec;
use raft_store::replica::Replica;
use rules::NodeId;
use rules::change::StopRecords;
use tezos::PublicKeyHash;

use super::{ForwardedAction, ForwardedRequest, TIMEOUT_MAX};
use crate::cluster::after;
use crate::cluster::keys::key_holder::{ForwardContext, KeyHolder, KeyReceiver};
use crate::peers::transport::CallError;

/// Looks up this node's records of why keys were disabled.
pub(crate) type StopRecordSource = Box<dyn Fn(&[PublicKeyHash]) -> StopRecords + Send + Sync>;

/// Dispatches forwarded requests to the parts of the node that register here as they start.
#[derive(Default)]
pub(in crate::cluster) struct ForwardHandler {
    /// Cleared at shutdown to break a reference cycle, since the key holder owns a `Cluster`.
    pub(in crate::cluster) key_holder: Mutex<Option<Arc<dyn KeyHolder>>>,
    pub(in crate::cluster) key_receiver: OnceLock<Weak<dyn KeyReceiver>>,
    pub(in crate::cluster) stop_record_source: OnceLock<StopRecordSource>,
}

impl ForwardHandler {
    /// Handles a request from node `from`, and returns the encoded response.
    pub(in crate::cluster) async fn handle(
        &self,
        replica: &Replica,
        request: ForwardedRequest,
        from: NodeId,
    ) -> Result<Vec<u8>, CallError> {
        let remaining = request.remaining.min(TIMEOUT_MAX);
        let deadline = after(remaining);

        let response = match request.action {
            ForwardedAction::Sign(request) => {
                let forwarded = Some(ForwardContext { from, remaining });
                codec::encode(&self.key_holder()?.sign(request, forwarded).await)
            }
            ForwardedAction::KeyStatus(keys) => {
                codec::encode(&self.key_holder()?.key_status(&keys))
            }
            ForwardedAction::SignPartial(request) => {
                let signing = self.key_holder()?.sign_partial(from, request, deadline);
                codec::encode(&signing.await)
            }
            ForwardedAction::Shares { delete_old } => {
                codec::encode(&self.key_holder()?.shares(delete_old).await)
            }
            ForwardedAction::StopRecords(keys) => match self.stop_record_source.get() {
                Some(source) => codec::encode(&source(&keys)),
                None => return Err(CallError::not_handled("this node is starting")),
            },
            ForwardedAction::Propose(command) => {
                codec::encode(&replica.propose(command, deadline).await)
            }
            ForwardedAction::ReceiveKey(key, step) => {
                codec::encode(&self.key_receiver()?.receive(from, key, step).await)
            }
            ForwardedAction::ReadBarrier => {
                let applied = replica
                    .read_barrier(deadline)
                    .await
                    .map(|()| replica.state().applied().map(|id| id.index));
                codec::encode(&applied)
            }
        };

        // The action has already run, so the sender must not conclude that it wasn't handled.
        response.map_err(CallError::unknown)
    }

    fn key_holder(&self) -> Result<Arc<dyn KeyHolder>, CallError> {
        self.key_holder.lock().clone().ok_or_else(|| {
            CallError::not_handled("this node cannot sign because it is starting or shutting down")
        })
    }

    fn key_receiver(&self) -> Result<Arc<dyn KeyReceiver>, CallError> {
        self.key_receiver
            .get()
            .and_then(Weak::upgrade)
            .ok_or_else(|| CallError::not_handled("this node is starting"))
    }
}
