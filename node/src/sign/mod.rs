//! Signs requests: from the arrival of a request at this node to the reply, from top to bottom.
//!
//! | step                                                              | returns            |
//! |-------------------------------------------------------------------|--------------------|
//! | `route`: decide here if this node leads, else forward the request |                    |
//! | `decide`: decode the whole message                                | `SignableMessage`  |
//! | check the policy of the key                                       | `AllowedConsensus` |
//! | `sign_consensus`: raise the watermark on disk of a majority       | `Grant`            |
//! | sign the message that the grant owns, or add up its parts         | `Signed`           |
//! | release the signature; if it must be recorded, commit it first    | `Released`         |
//! | `finish`: count the reply, log it                                 | `Reply`            |
//!
//! Each step takes the type that the previous one returns, so none can be skipped.
//!
//! **Invariant:** nothing here decides whether a level and round may be signed. The permission is a
//! committed entry, which the replica turns into a grant. Leadership only says which node to ask.

pub mod chain_head;
mod context;
mod forward;
mod key_holder;
mod origin;
mod recorder;
mod signers;
mod threshold;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;
use std::time::Duration;

use raft_store::replica::{GrantDecision, PermitDecision, ReleaseDecision, Replica};
use raft_store::runtime;
use rules::command::Refusal;
use rules::mutant::{self, Mutant};
use rules::policy::{self, AllowedConsensus, AllowedOther, PolicyDecision};
use rules::state::State;
use tezos::PublicKeyHash;
use tezos::message::SignableMessage;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::admission::Admission;
use crate::cluster::{Cluster, LastSigned, StateCheck};
use crate::config::{Limits, Times};
use crate::keys::Keyring;
use crate::metrics::{Metrics, Stage, Via};
use crate::peers::FORWARDED_MAX;
use crate::request::ClientAddress;
use crate::request::SignerRequest;
use crate::request::reply::{Failed, Reply};
use crate::sign::chain_head::ChainHead;
use context::RequestContext;
use forward::Forwarder;
use origin::Origin;
use recorder::Recorder;

/// The part of a node that replies to signing requests.
#[derive(Debug)]
pub struct SignPath {
    cluster: Cluster,
    replica: Replica,
    keyring: Arc<Keyring>,
    admission: Admission<PublicKeyHash>,
    forwarder: Forwarder,
    recorder: Recorder,
    sign_timeout: Duration,
    /// Limits the requests for parts that wait for their entry.
    waiting_parts: Semaphore,
    metrics: Arc<Metrics>,
    head: ChainHead,
}

impl SignPath {
    /// Creates the sign path of a node that is in a cluster. From then on, it handles the requests
    /// that peers forward. Needs a running tokio runtime.
    pub fn new(
        cluster: Cluster,
        replica: Replica,
        keyring: Arc<Keyring>,
        times: &Times,
        limits: &Limits,
        metrics: Arc<Metrics>,
        head: ChainHead,
    ) -> Arc<Self> {
        keyring.set_node(replica.node_id());
        let path = Arc::new(Self {
            forwarder: Forwarder::new(cluster.clone(), times.leader_wait),
            recorder: Recorder::new(replica.clone()),
            cluster,
            replica,
            keyring,
            admission: Admission::new(limits.in_flight_max, limits.in_flight_per_key_max),
            sign_timeout: times.sign_timeout,
            waiting_parts: Semaphore::new(FORWARDED_MAX),
            metrics,
            head,
        });
        path.cluster.set_key_holder(Arc::<Self>::clone(&path));
        path.metrics.register_conflicts(path.replica.clone());
        path
    }

    /// Returns this node's replica of the agreed state.
    pub const fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Returns the admission control, which counts the requests in progress.
    pub const fn admission(&self) -> &Admission<PublicKeyHash> {
        &self.admission
    }

    /// Replies to a request that came to this node.
    pub async fn request(self: &Arc<Self>, request: SignerRequest) -> Reply {
        self.request_of(ClientAddress::default(), request).await
    }

    /// Replies to a request of this client.
    pub async fn request_of(
        self: &Arc<Self>,
        client: ClientAddress,
        request: SignerRequest,
    ) -> Reply {
        self.run(request, Origin::Client(client), self.cluster.deadline())
            .await
    }

    /// Runs the request in its own task, so that neither a baker that hangs up nor the deadline
    /// stops it between the grant and the signature (R23). It counts as in progress until the task
    /// ends.
    async fn run(
        self: &Arc<Self>,
        request: SignerRequest,
        sender: Origin,
        within: Duration,
    ) -> Reply {
        let now = Instant::now();
        let deadline = now.checked_add(within).unwrap_or(now);
        let admitted = match self.admission.admit(request.key()) {
            Ok(admitted) => admitted,
            Err(full) => {
                let mut context = RequestContext::new(&request, sender, deadline);
                let reply = self.finish(&mut context, Failed::Overloaded(full).into());
                context.log(&reply, self.replica.node_id());
                return reply;
            }
        };
        let path = Arc::clone(self);
        let (replied, reply) = oneshot::channel();
        runtime::spawn(async move {
            let mut context = RequestContext::new(&request, sender, deadline);
            let reply = match sender {
                Origin::Client(_) => path.route(&mut context).await,
                Origin::Node(_) => path.decide_and_finish(&mut context).await,
            };
            drop(admitted); // first, because the baker may send its next request immediately
            replied.send(reply.clone()).ok();
            // The line takes time, so the task of the connection first writes the reply.
            tokio::task::yield_now().await;
            context.log(&reply, path.replica.node_id());
            if let (SignerRequest::Sign(request), Reply::Signed { signature, .. }) =
                (request, reply)
            {
                let (key, bytes) = (request.key, request.bytes);
                path.cluster.note_signed(LastSigned {
                    key,
                    bytes,
                    signature,
                });
            }
        });
        match timeout_at(deadline, reply).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(_dropped)) => {
                tracing::error!("the task of a request ended without a reply");
                let place = "the sign path".to_owned();
                Failed::Internal { place }.into()
            }
            Err(_elapsed) => Failed::TimedOut.into(),
        }
    }

    /// Decides the request if this node leads, else forwards it. Tries one leader after the other
    /// until the deadline. That is safe, because the same message gets the same signature (P3).
    async fn route(&self, context: &mut RequestContext<'_>) -> Reply {
        loop {
            let leader = match self.forwarder.leader(context).await {
                Ok(leader) => leader,
                Err(no_leader) => return self.finish(context, no_leader.into()),
            };
            let leads = leader == self.replica.node_id() || mutant::active(Mutant::FollowerSigns);
            let reply = if leads {
                self.decide_and_finish(context).await
            } else {
                self.forward(leader, context).await
            };
            if !should_retry(&reply) {
                if reply != Reply::Failed(Failed::TimedOut) {
                    self.forwarder.reset_leaderless();
                }
                return reply;
            }
            // The same message gets another grant: from the next leader, or from this one when its
            // token works again (R30, R31).
            if let Err(no_leader) = self.forwarder.retry(leader, context).await {
                if let Reply::Failed(Failed::NotLeader { .. }) = reply {
                    return self.finish(context, no_leader.into());
                }
                self.forwarder.reset_leaderless();
                return self.finish(context, reply);
            }
        }
    }

    async fn forward(&self, leader: u64, context: &RequestContext<'_>) -> Reply {
        let reply = self.forwarder.forward(leader, context).await;
        if !should_retry(&reply) {
            self.count(context, &reply, Via::Leader);
        }
        reply
    }

    async fn decide_and_finish(&self, context: &mut RequestContext<'_>) -> Reply {
        let mut reply = self.decide(context).await.unwrap_or_else(Reply::Failed);
        if let Reply::Refused(refused) = &reply
            && let Some(failed) = self.cluster.signed_elsewhere(refused)
        {
            reply = failed.into();
        }
        if self.cluster.has_retired() {
            let reason = "it can never sign again".to_owned();
            reply = Failed::Stopped { reason }.into();
        }
        match should_retry(&reply) {
            // The node that got the request from the baker finishes it.
            true => reply,
            false => self.finish(context, reply),
        }
    }

    /// Decides the request on this node.
    async fn decide(&self, context: &mut RequestContext<'_>) -> Result<Reply, Failed> {
        if let StateCheck::Unclear { node, entry } = self.cluster.view().borrow().state_check {
            return Err(Failed::StatesDiffer { node, entry });
        }
        if self.needs_full_key(context.request) {
            return Ok(context.refuse(Refusal::SharedKey));
        }
        let decision = match context.request {
            SignerRequest::Sign(request) => {
                let decoded = SignableMessage::decode(request.key.curve(), request.bytes.clone());
                let message = match decoded {
                    Ok(message) => message,
                    Err(error) => {
                        let hint = if error.may_be_new() {
                            "; new protocol? install a new version of Quorate"
                        } else {
                            ""
                        };
                        let reason = format!("{error}{hint}");
                        return Ok(context.refuse(Refusal::Malformed { reason }));
                    }
                };
                context.set_message(&message);
                let request = policy::Request {
                    key: request.key,
                    message,
                    authentication: request.authentication.clone(),
                    version: request.version,
                    authorized_only: request.authorized_only,
                };
                let allow = |state: &State| policy::allow(state, &request);
                self.check_policy(allow, context.deadline).await?
            }
            SignerRequest::Prove(request) => {
                let allow = |state: &State| policy::allow_possession(state, request);
                self.check_policy(allow, context.deadline).await?
            }
            SignerRequest::Stop(request) => {
                let allow = |state: &State| policy::allow_stop_order(state, request);
                self.check_policy(allow, context.deadline).await?
            }
        };
        match decision {
            PolicyDecision::Consensus(allowed) => self.sign_consensus(allowed, context).await,
            PolicyDecision::Other(allowed) => self.sign_other(allowed, context).await,
            PolicyDecision::Refused(refusal) => Ok(context.refuse(refusal)),
        }
    }

    /// Checks the policy of the key. A refusal counts only if a majority has confirmed the state
    /// that it rests on: a leader that was deposed, or has just been elected, may have an older
    /// state (R13, R20, P4). An allowed request needs no confirmation, since the rules check it
    /// again.
    async fn check_policy(
        &self,
        allow: impl Fn(&State) -> PolicyDecision + Sync,
        deadline: Instant,
    ) -> Result<PolicyDecision, Failed> {
        let decision = allow(&self.replica.state());
        if !matches!(decision, PolicyDecision::Refused(_)) {
            return Ok(decision);
        }
        self.forwarder
            .while_leading(self.replica.confirm(deadline))
            .await?;
        Ok(allow(&self.replica.state()))
    }

    async fn sign_consensus(
        &self,
        allowed: AllowedConsensus,
        context: &mut RequestContext<'_>,
    ) -> Result<Reply, Failed> {
        let (message, key) = (allowed.consensus(), context.request.key());
        let refusal = self
            .head
            .refuses(message, self.replica.state().keys.get(&key));
        if let Some(refusal) = refusal {
            return Ok(context.refuse(refusal));
        }
        let role = self
            .replica
            .state()
            .keys
            .get(&key)
            .map(|enrolled| enrolled.policy.role);
        if let Some(role) = role {
            self.cluster.record_request(
                key,
                role,
                context
                    .sender
                    .node()
                    .unwrap_or_else(|| self.replica.node_id()),
            );
        }
        self.cluster.wait_for_rivals(key, message).await?;
        let shared = match self.check_shared(context) {
            Ok(shared) => shared,
            Err(reply) => return Ok(reply),
        };
        if let Some(decision) = self
            .forwarder
            .while_leading(self.recorder.take_over(context))
            .await?
        {
            return Ok(self.reply_with(decision, context));
        }
        if shared.is_none() {
            self.check_can_sign(allowed.consensus(), context)?;
        }
        let mode = self.proposed_mode(&key);
        let advance = self.forwarder.while_leading(self.replica.advance_proposing(
            allowed,
            mode,
            context.deadline,
        ));
        let grant = match self.metrics.time(Stage::Commit, advance).await? {
            GrantDecision::Grant(grant) => grant,
            GrantDecision::Replay(released) => {
                return Ok(context.release(&released, true, self.replica.auditor()));
            }
            // With a shared key, one hacked node could sign the requests of both bakers. That must page.
            GrantDecision::Refused(Refusal::OtherBaker {
                level_round,
                is_same_round: true,
            }) if shared.is_some() => {
                return Ok(context.refuse(Refusal::Conflict { level_round }));
            }
            GrantDecision::Refused(refusal) => return Ok(context.refuse(refusal)),
        };
        let granted = grant.entry();
        context.entry = Some(granted);
        let signing = async {
            if let Some(shared) = shared {
                return self.sign_shared(grant, shared, context).await;
            }
            let signed = self
                .signer(grant.signature_mode(), context)?
                .sign(grant)
                .await;
            signed.map_err(|error| self.cannot_sign(&error, context).into())
        };
        let signed = match self.metrics.time(Stage::Sign, signing).await {
            Ok(signed) => signed,
            Err(reply) => return Ok(reply),
        };
        let release = self
            .forwarder
            .while_leading(self.recorder.release(signed, granted, context));
        let decision = self.metrics.time(Stage::Release, release).await?;
        Ok(self.reply_with(decision, context))
    }

    fn reply_with(&self, decision: ReleaseDecision, context: &mut RequestContext<'_>) -> Reply {
        match decision {
            ReleaseDecision::Released(released) => {
                context.release(&released, false, self.replica.auditor())
            }
            ReleaseDecision::Refused(refusal) => context.refuse(refusal),
        }
    }

    /// Signs an operation or a proof of possession. These have no watermark.
    async fn sign_other(
        &self,
        allowed: AllowedOther,
        context: &mut RequestContext<'_>,
    ) -> Result<Reply, Failed> {
        context.digest = Some(allowed.subject().digest());
        let permit = self
            .forwarder
            .while_leading(self.replica.permit(allowed, context.deadline));
        let permit = match self.metrics.time(Stage::Commit, permit).await? {
            PermitDecision::Permit(permit) => permit,
            PermitDecision::Refused(refusal) => return Ok(context.refuse(refusal)),
        };
        context.entry = Some(permit.entry());
        let signing = self.sign_permit(permit, context);
        let released = self.metrics.time(Stage::Sign, signing).await?;
        Ok(context.release(&released, false, self.replica.auditor()))
    }

    /// Counts the reply of this node, and audits it if it is a refusal. It is logged later.
    fn finish(&self, context: &mut RequestContext<'_>, reply: Reply) -> Reply {
        self.count(context, &reply, context.sender.via());
        context.audit_refusal(&reply, self.replica.auditor());
        context.is_finished = true;
        reply
    }

    fn count(&self, context: &RequestContext<'_>, reply: &Reply, via: Via) {
        context.count(reply, via, &self.replica.state(), &self.metrics);
    }
}

/// Returns whether the node that got the request from the baker tries again after this reply.
const fn should_retry(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::Failed(Failed::NotLeader { .. } | Failed::CannotSign { soon: true, .. })
    )
}
