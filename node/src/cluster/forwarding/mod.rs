//! Requests that one node sends to another, mostly a follower to the leader. The other node handles
//! the request itself and never forwards it again.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use raft_store::codec::{self, CodecError};
use raft_store::replica::{CommitError, Committed, Replica};
use rules::command::{OperatorCommand, Refusal};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;
use tezos::printed::line;
use tokio::time::{Instant, sleep, timeout_at};

use super::log_format::activate_format_for_forwarded;
use super::member::RaftNode;
use super::{Cluster, Context, FormatUnavailable, NodeShares, View};
use crate::keys::KeyStatus;
use crate::keys::delivery::{Delivery, Receipt};
use crate::peers::transport::{CallError, RequestKind};
use crate::request::reply::Reply;
use crate::request::{PartRequest, Parts, SignerRequest};

/// The maximum time that a node may spend on a request of another one.
const REMAINING_MAX: Duration = Duration::from_secs(60);

/// Why an operator's command is not known to be committed.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// The command wasn't proposed, because the log format that it needs can't be activated.
    #[error("this change needs log format {format} on every node, but {reason}")]
    Format {
        /// The format.
        format: u16,
        /// The node that prevents it.
        reason: FormatUnavailable,
    },
    /// The command wasn't proposed, because it needs a new log format and the rules would refuse it anyway.
    #[error("{0}")]
    Refused(Refusal),
    /// The commit failed, or its outcome is unknown.
    #[error(transparent)]
    Commit(#[from] CommitError),
}

/// A request to another node.
#[derive(Deserialize, Serialize)]
pub(super) struct ForwardedRequest {
    /// The time that is left for it. Not a time of day, because the clocks of two nodes differ.
    remaining: Duration,
    action: ForwardedAction,
}

/// What the other node is to do. Each variant has its own type of response.
#[derive(Deserialize, Serialize)]
enum ForwardedAction {
    /// Sign a message, or prove possession of a key: [`Reply`].
    Sign(SignerRequest),
    /// Report whether the node can sign with these keys: `Vec<KeyStatus>`.
    KeyStatus(Vec<PublicKeyHash>),
    /// Commit an operator's command: `Result<Committed, CommitError>`.
    Propose(OperatorCommand),
    /// Report the last applied entry, after a majority has confirmed the leader:
    /// `Result<Option<u64>, CommitError>`.
    Confirm,
    /// Take a step to receive a secret key: `Result<Receipt, String>`.
    Receive(PublicKeyHash, Delivery),
    /// Make this node's parts of a signature: `Result<Parts, String>`.
    Parts(PartRequest),
    /// Report this node's shares: [`NodeShares`].
    Shares { delete_old: bool },
}

/// The origin of a forwarded request, and the time that is left for it.
#[derive(Clone, Copy, Debug)]
pub struct Forwarded {
    /// The node that forwarded it.
    pub from: u64,
    /// The time that is left for it.
    pub remaining: Duration,
}

/// The part of a node that has its keys.
pub trait KeyHolder: Send + Sync {
    /// Handles a request that was made on this node or forwarded to it.
    fn sign(
        self: Arc<Self>,
        request: SignerRequest,
        forwarded: Option<Forwarded>,
    ) -> BoxFuture<'static, Reply>;

    /// Returns whether this node can sign with these keys.
    fn key_status(&self, keys: &[PublicKeyHash]) -> Vec<KeyStatus>;

    /// Makes this node's parts of a signature for the node `from`, or says why not.
    fn parts(
        self: Arc<Self>,
        from: u64,
        request: PartRequest,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Parts, String>>;

    /// Returns the shares of this node. With `delete_old`, it first deletes those that no node needs any longer.
    fn shares(self: Arc<Self>, delete_old: bool) -> BoxFuture<'static, NodeShares>;
}

/// The part of a node that stores the keys which other nodes send.
pub(crate) trait KeyReceiver: Send + Sync {
    /// Takes one step of a delivery from the node `from`.
    fn receive(
        self: Arc<Self>,
        from: u64,
        key: PublicKeyHash,
        step: Delivery,
    ) -> BoxFuture<'static, Result<Receipt, String>>;
}

impl Cluster {
    /// Sends one step of the delivery of a key. An HSM may need long for it.
    pub(crate) async fn deliver(
        &self,
        to: u64,
        key: PublicKeyHash,
        step: Delivery,
    ) -> Result<Result<Receipt, String>, CallError> {
        let receipt: Result<_, String> = self
            .call(to, ForwardedAction::Receive(key, step), REMAINING_MAX)
            .await?;
        Ok(receipt.map_err(|why| line(&why)))
    }

    /// Forwards a request for a signature to node `to`.
    pub async fn forward(
        &self,
        to: u64,
        request: &SignerRequest,
        remaining: Duration,
    ) -> Result<Reply, CallError> {
        self.call(to, ForwardedAction::Sign(request.clone()), remaining)
            .await
    }

    /// Asks node `to` for its parts of a signature.
    pub async fn parts(
        &self,
        to: u64,
        request: PartRequest,
        remaining: Duration,
    ) -> Result<Parts, String> {
        let parts = self.call(to, ForwardedAction::Parts(request), remaining);
        parts
            .await
            .unwrap_or_else(|error| Err(error.to_string()))
            .map_err(|why: String| line(&why))
    }

    /// Asks node `to` for its shares.
    pub(super) async fn shares(
        &self,
        to: u64,
        delete_old: bool,
        remaining: Duration,
    ) -> Result<NodeShares, CallError> {
        self.call(to, ForwardedAction::Shares { delete_old }, remaining)
            .await
    }

    /// Asks node `to` whether it can sign with these keys.
    pub async fn key_status(
        &self,
        to: u64,
        keys: &[PublicKeyHash],
        remaining: Duration,
    ) -> Result<Vec<KeyStatus>, CallError> {
        self.call(to, ForwardedAction::KeyStatus(keys.to_vec()), remaining)
            .await
    }

    /// Commits an operator's command, on this node or through the leader, and applies it here: a
    /// later request to this node sees it. (A node that is cut off meanwhile returns at the
    /// deadline.) If the command needs a newer log format, that is activated first.
    ///
    /// # Errors
    /// Returns an error if the command is not known to be committed. It names a generation, so it
    /// may be sent again.
    pub async fn propose(
        &self,
        command: OperatorCommand,
        deadline: Instant,
    ) -> Result<Committed, ProposeError> {
        self.activate_format_for(&command, deadline).await?;
        Ok(self.commit(command, deadline).await?)
    }

    pub(super) async fn commit(
        &self,
        command: OperatorCommand,
        deadline: Instant,
    ) -> Result<Committed, CommitError> {
        let mut view = self.view();
        loop {
            let (raft_node, leader) = self.raft_node_and_leader(deadline).await?;
            let result = if leader == raft_node.binding.me {
                raft_node.replica.propose(command.clone(), deadline).await
            } else {
                let proposal = ForwardedAction::Propose(command.clone());
                match self.call(leader, proposal, time_left(deadline)).await {
                    Ok(result) => result,
                    Err(CallError::NotHandled(_)) => Err(CommitError::NotLeader { leader: None }),
                    Err(CallError::Unknown(_)) => Err(CommitError::TimedOut),
                }
            };
            match result {
                // Nothing was proposed, so the next leader may be asked.
                Err(CommitError::NotLeader { .. }) if Instant::now() < deadline => {
                    let moved = |view: &View| view.leader.is_some_and(|now| now != leader);
                    let pause = after(self.0.context.times.heartbeat).min(deadline);
                    timeout_at(pause, view.wait_for(moved)).await.ok();
                }
                Ok(committed) => {
                    let index = committed.entry.index;
                    raft_node.replica.applied(index, deadline).await;
                    return Ok(committed);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until this node has applied everything that was committed when this was called. The
    /// state of a node alone may be old, so the leader is asked, and a majority confirms the
    /// leader.
    ///
    /// # Errors
    /// Returns an error at the deadline. The state of this node may be old then.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<(), CommitError> {
        let (raft_node, leader) = self.raft_node_and_leader(deadline).await?;
        if leader == raft_node.binding.me {
            return raft_node.replica.confirm(deadline).await;
        }
        let index: Result<Option<u64>, CommitError> = self
            .call(leader, ForwardedAction::Confirm, time_left(deadline))
            .await
            .unwrap_or(Err(CommitError::NotLeader { leader: None }));
        match index? {
            Some(index) if !raft_node.replica.applied(index, deadline).await => {
                Err(CommitError::TimedOut)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Retries [`Self::read_barrier`] until `deadline`, so that a change of leader doesn't make it fail.
    pub(crate) async fn catch_up(&self, deadline: Instant) -> Result<(), CommitError> {
        loop {
            let result = self.read_barrier(deadline).await;
            if result.is_ok() || Instant::now() >= deadline {
                return result;
            }
            sleep(self.0.context.times.heartbeat).await;
        }
    }

    pub(super) async fn raft_node_and_leader(
        &self,
        deadline: Instant,
    ) -> Result<(&RaftNode, u64), CommitError> {
        let leader = self.wait_for_leader(deadline).await;
        let raft_node = self.0.context.joined().ok().zip(leader);
        raft_node.ok_or(CommitError::NotLeader { leader: None })
    }

    /// Sends a request to node `to`. `T` is the type of response that the action has.
    async fn call<T: DeserializeOwned>(
        &self,
        to: u64,
        action: ForwardedAction,
        remaining: Duration,
    ) -> Result<T, CallError> {
        let not_handled = |reason: &str| CallError::NotHandled(reason.to_owned());
        let raft_node = self.0.context.joined()?;
        if to == raft_node.binding.me {
            return Err(not_handled("a node does not forward to itself"));
        }
        let members = raft_node.members();
        let member = members
            .get(&to)
            .ok_or_else(|| not_handled("no such member"))?;
        let request = ForwardedRequest { remaining, action };
        let body = codec::encode(&request).map_err(|error| not_handled(&error.to_string()))?;
        let clients = &self.0.context.clients;
        let response = clients
            .call_trusted(to, member, RequestKind::Forward, body, remaining)
            .await?;
        codec::decode(&response).map_err(|error| CallError::Unknown(error.to_string()))
    }
}

/// Serves forwarded requests, using the parts of the node that register here as they start.
#[derive(Default)]
pub(super) struct ForwardHandler {
    pub(super) key_holder: Mutex<Option<Arc<dyn KeyHolder>>>,
    pub(super) key_receiver: OnceLock<Weak<dyn KeyReceiver>>,
}

impl ForwardHandler {
    /// Handles a request that node `from` forwarded, and returns the encoded response.
    pub(super) async fn handle(
        &self,
        context: &Context,
        replica: &Replica,
        request: ForwardedRequest,
        from: u64,
    ) -> Result<Vec<u8>, CallError> {
        let remaining = request.remaining.min(REMAINING_MAX);
        let deadline = after(remaining);
        let keys = || {
            let text = "this node does not sign now: it is starting or shutting down";
            self.key_holder
                .lock()
                .clone()
                .ok_or_else(|| CallError::NotHandled(text.to_owned()))
        };
        let response = match request.action {
            ForwardedAction::Sign(request) => {
                let forwarded = Some(Forwarded { from, remaining });
                codec::encode(&keys()?.sign(request, forwarded).await)
            }
            ForwardedAction::KeyStatus(hashes) => codec::encode(&keys()?.key_status(&hashes)),
            ForwardedAction::Parts(request) => {
                codec::encode(&keys()?.parts(from, request, deadline).await)
            }
            ForwardedAction::Shares { delete_old } => {
                codec::encode(&keys()?.shares(delete_old).await)
            }
            ForwardedAction::Propose(command) => {
                let committed = async {
                    activate_format_for_forwarded(context, replica, &command, deadline).await?;
                    replica.propose(command, deadline).await
                };
                codec::encode(&committed.await)
            }
            ForwardedAction::Receive(key, step) => {
                let receiver = self
                    .key_receiver
                    .get()
                    .and_then(|receiver| receiver.upgrade());
                let starting = || CallError::NotHandled("this node is starting".to_owned());
                codec::encode(
                    &receiver
                        .ok_or_else(starting)?
                        .receive(from, key, step)
                        .await,
                )
            }
            ForwardedAction::Confirm => {
                let confirmed = replica.confirm(deadline).await;
                codec::encode(&confirmed.map(|()| replica.state().applied().map(|id| id.index)))
            }
        };
        response.map_err(|error: CodecError| CallError::Unknown(error.to_string()))
    }
}

/// Returns the time that is left until `deadline`.
fn time_left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// Returns the time `duration` from now.
pub(crate) fn after(duration: Duration) -> Instant {
    let now = Instant::now();
    now.checked_add(duration).unwrap_or(now)
}
