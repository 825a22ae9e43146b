//! Takes a signing request through every step from its arrival to its reply.
//!
//! A follower forwards the request to the leader, which handles a consensus message as follows:
//!
//! | Step                                                          | Produces           |
//! |---------------------------------------------------------------|--------------------|
//! | Decode the message                                            | `SignableMessage`  |
//! | Check the key's policy                                        | `AllowedConsensus` |
//! | Commit the new high watermark to a quorum                     | `Grant`            |
//! | Sign the granted message, or combine partial signatures       | `Signed`           |
//! | Release the signature, committing it first if it is recorded  | `Released`         |
//! | Write the audit event                                         | `Audited`          |
//!
//! Each step requires the value that the previous one produces. A retry can enter halfway, with the
//! `Released` of a recorded signature or of an earlier attempt that it takes over. Any step can
//! instead end the request with a `Rejection`, which is either a refusal or a failure.
//!
//! **Invariant:** nothing in this module authorizes signing at a level and round. Permission comes
//! only from a committed log entry, which the replica turns into a grant. Leadership merely
//! determines which node handles the request.

pub mod chain_head;
mod context;
mod decision_log;
mod forward;
mod key_holder;
mod origin;
mod overdue;
mod rejection;
mod sender;
mod signers;
mod statistics;
mod threshold;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;
use std::time::Duration;

use raft_store::replica::{Grant, GrantDecision, PermitDecision, ReleaseDecision, Replica, Signed};
use raft_store::runtime;
use rules::NodeId;
use rules::command::Refusal;
use rules::mutant::{self, Mutant};
use rules::policy::{self, AllowedConsensus, AllowedNonConsensus, PolicyDecision};
use rules::state::{EnrolledKey, State};
use status::Reason;
use tezos::message::{ConsensusMessage, SignableMessage};
use tezos::{Curve, PublicKeyHash};
use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, timeout_at};

use self::chain_head::ChainHead;
use self::context::{Audited, RequestContext};
use self::forward::Forwarder;
use self::origin::Origin;
use self::overdue::{OverdueAttempts, commit_deadline};
use self::rejection::Rejection;
use self::signers::Signers;
use self::threshold::{ThresholdRequest, ThresholdSigner};
use crate::admission::Admission;
use crate::cluster::{Cluster, StateCheck};
use crate::config::{Limits, Times};
use crate::hello::announcement::LastSigned;
use crate::keys::Keyring;
use crate::look_back::{LookBack, Verdict};
use crate::metrics::{Metrics, RequestRoute, Stage};
use crate::request::reply::{Failed, Reply};
use crate::request::{ClientAddress, SignRequest, SignerRequest};

/// What the chain can have against a request. The default has nothing, as on a node without an
/// octez-node.
#[derive(Debug, Default)]
pub struct ChainChecks {
    pub head: ChainHead,
    pub look_back: Option<Arc<LookBack>>,
}

/// Serves signing requests, both from this node's clients and from its peers.
#[derive(Debug)]
pub struct SignPath {
    cluster: Cluster,
    replica: Replica,
    keyring: Arc<Keyring>,
    signers: Signers,
    threshold: ThresholdSigner,
    admission: Admission<PublicKeyHash>,
    /// Requests that were never admitted share this one slot while their senders are checked, so
    /// that a flood of them can't delay the others.
    unadmitted_slot: Arc<Mutex<()>>,
    forwarder: Forwarder,
    overdue: OverdueAttempts,
    metrics: Arc<Metrics>,
    chain: ChainChecks,
}

impl SignPath {
    /// Creates the sign path and registers it with `cluster` as the handler for forwarded requests.
    /// Must be called within a tokio runtime.
    pub fn new(
        cluster: Cluster,
        replica: Replica,
        keyring: Arc<Keyring>,
        times: &Times,
        limits: &Limits,
        metrics: Arc<Metrics>,
        chain: ChainChecks,
    ) -> Arc<Self> {
        // From here on, the keyring won't use shares that were made for other nodes.
        keyring.set_node(replica.node_id());

        let path = Arc::new(Self {
            forwarder: Forwarder::new(cluster.clone(), times.leader_wait),
            overdue: OverdueAttempts::default(),
            unadmitted_slot: Arc::default(),
            signers: Signers::new(&cluster, &replica, &keyring),
            threshold: ThresholdSigner::new(&cluster, &replica, &keyring, times.sign_timeout),
            cluster,
            replica,
            keyring,
            admission: Admission::new(limits.in_flight_max, limits.in_flight_per_key_max),
            metrics,
            chain,
        });

        path.cluster.set_key_holder(Arc::<Self>::clone(&path));
        path.metrics.register_conflicts(path.replica.clone());
        path
    }

    pub const fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Returns the limiter that tracks the requests in progress.
    pub const fn admission(&self) -> &Admission<PublicKeyHash> {
        &self.admission
    }

    /// Returns whether this node knows `key` to be a threshold key.
    pub(crate) fn is_threshold_key(&self, key: &PublicKeyHash) -> bool {
        self.keyring.share_ring().is_threshold_key(key)
    }

    /// Handles a request that has no client address.
    pub async fn handle_request(self: &Arc<Self>, request: SignerRequest) -> Reply {
        self.handle_client_request(ClientAddress::default(), request)
            .await
    }

    /// Handles a request that `client` sent to this node's signer API.
    pub async fn handle_client_request(
        self: &Arc<Self>,
        client: ClientAddress,
        request: SignerRequest,
    ) -> Reply {
        self.run(
            request,
            Origin::Client(client),
            self.cluster.request_timeout(),
        )
        .await
    }

    /// Counts, audits and logs a request that the signer API has refused because it couldn't parse
    /// it.
    pub(crate) async fn record_malformed(
        &self,
        client: ClientAddress,
        request: &SignerRequest,
        reason: String,
    ) {
        let context = RequestContext::new(request, Origin::Client(client), Instant::now());
        let refusal = context.refuse(Refusal::Malformed { reason });
        self.finish_unadmitted(context, refusal).await;
    }

    /// Admits and starts a request, and waits up to `timeout` for its reply.
    async fn run(
        self: &Arc<Self>,
        request: SignerRequest,
        origin: Origin,
        timeout: Duration,
    ) -> Reply {
        let now = Instant::now();
        let deadline = now.checked_add(timeout).unwrap_or(now);

        let admitted = match self.admission.admit(request.key()) {
            Ok(admitted) => admitted,
            Err(error) => {
                let context = RequestContext::new(&request, origin, deadline);
                return self
                    .finish_unadmitted(context, Failed::Overloaded(error).into())
                    .await;
            }
        };

        // The request runs in its own task so that neither a disconnect nor the timeout below can
        // cancel it between the grant and the signature (R23). The task also owns the admission
        // slot, so abandoned requests still count toward the limit.
        let path = Arc::clone(self);
        let (reply_sender, reply_receiver) = oneshot::channel();
        runtime::spawn(async move {
            let mut context = RequestContext::new(&request, origin, deadline);
            let reply = match origin {
                Origin::Client(_) => path.route(&mut context).await,
                // A request is forwarded at most one hop (R21).
                Origin::Node(_) => path.decide_and_finish(&mut context).await,
            };

            // This also frees the slot, which must precede the reply because the baker may send its
            // next request immediately.
            path.record_for_status(&context, &reply, std::future::ready(admitted))
                .await;
            reply_sender.send(reply.clone()).ok();

            // Yield so that the connection task can send the reply before we spend time logging.
            tokio::task::yield_now().await;
            decision_log::write(&context, &reply, path.replica.node_id());

            path.remember_signature(request, reply);
        });

        match timeout_at(deadline, reply_receiver).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(_dropped)) => {
                tracing::error!("a signing task exited without replying; this is a bug");
                Reply::Failed(Failed::Internal {
                    place: "the sign path".to_owned(),
                })
            }
            Err(_elapsed) => Failed::TimedOut.into(),
        }
    }

    /// Keeps the latest signature, which proves to a competing cluster that this one uses the key.
    fn remember_signature(&self, request: SignerRequest, reply: Reply) {
        if let SignerRequest::Sign(request) = request
            && let Reply::Signed { signature, .. } = reply
        {
            self.cluster.record_last_signed(LastSigned {
                key: request.key,
                bytes: request.bytes,
                signature,
            });
        }
    }

    /// Hands a client's request to the leader, which may be this node, and retries after transient
    /// failures. Retrying is safe because the same message always yields the same signature (P3).
    async fn route(&self, context: &mut RequestContext<'_>) -> Reply {
        loop {
            let leader = match self.forwarder.leader(context).await {
                Ok(leader) => leader,
                Err(no_leader) => return self.finish(context, no_leader.into()),
            };

            let mut is_leader = leader == self.replica.node_id();
            if mutant::active(Mutant::FollowerSigns) {
                is_leader = true;
            }
            let reply = if is_leader {
                self.decide_and_finish(context).await
            } else {
                self.forward(leader, context).await
            };

            if !should_retry(&reply) {
                // A timeout is no evidence that the cluster has a working leader.
                if reply != Reply::Failed(Failed::TimedOut) {
                    self.forwarder.reset_leaderless();
                }
                return reply;
            }

            // The same message can be granted again, either by the next leader or by this one once
            // its HSM has recovered (R30, R31).
            if let Err(no_leader) = self.forwarder.wait_before_retry(leader, context).await {
                if let Reply::Failed(Failed::NotLeader { .. }) = reply {
                    return self.finish(context, no_leader.into());
                }

                // There is a leader, but it can't sign. Its own error is the more useful one.
                self.forwarder.reset_leaderless();
                return self.finish(context, reply);
            }
        }
    }

    async fn forward(&self, leader: NodeId, context: &RequestContext<'_>) -> Reply {
        let reply = self.forwarder.forward(leader, context).await;

        // The leader audits and logs its own decision, so this node only counts it.
        if !should_retry(&reply) {
            statistics::count(context, &reply, RequestRoute::Leader, &self.metrics);
        }
        reply
    }

    async fn decide_and_finish(&self, context: &mut RequestContext<'_>) -> Reply {
        let outcome = self.decide(context).await;
        let mut reply = context.reply(outcome);

        // If a competing cluster serves this key, fail instead of refusing. A load balancer tries
        // another node only after a failure.
        if let Reply::Refused(refused) = &reply
            && let Some(failure) = self.cluster.signed_elsewhere(refused)
        {
            reply = failure.into();
        }

        // This check comes last so that a node that was fenced or removed during the request
        // withholds the signature.
        if self.cluster.has_retired() {
            reply = Reply::Failed(Failed::Stopped {
                reason: "it has permanently left the cluster".to_owned(),
            });
        }

        // Only the last attempt counts, and only the node that is retrying knows which one that is.
        if should_retry(&reply) {
            return reply;
        }
        self.finish(context, reply)
    }

    /// Checks a request against its key's policy, and signs it if the cluster authorizes it.
    async fn decide(&self, context: &mut RequestContext<'_>) -> Result<Audited, Rejection> {
        // Our state differs from a voter's and may be the wrong one, so it can justify neither a
        // signature nor a refusal.
        if let StateCheck::Inconclusive { node, entry } = self.cluster.view().borrow().state_check {
            return Err(Failed::StatesDiffer { node, entry }.into());
        }
        if self.threshold.needs_full_key(context.request) {
            return Err(Refusal::SharedKey.into());
        }

        let decision = match context.request {
            SignerRequest::Sign(request) => {
                let request = decode(request)?;
                context.set_message(&request.message);
                let head = self.chain.head.clone();
                let check = move |state: &State| {
                    head.restrict(policy::allow(state, &request), state.keys.get(&request.key))
                };
                self.check_policy(check, context).await?
            }
            SignerRequest::Prove(request) => {
                let request = request.clone();
                let check = move |state: &State| policy::allow_possession(state, &request);
                self.check_policy(check, context).await?
            }
            &SignerRequest::Stop(request) => {
                let check = move |state: &State| policy::allow_fencing_order(state, &request);
                self.check_policy(check, context).await?
            }
        };

        match decision {
            PolicyDecision::Consensus(allowed) => self.sign_consensus(allowed, context).await,
            PolicyDecision::NonConsensus(allowed) => self.sign_other(allowed, context).await,
            PolicyDecision::Refused(refusal) => Err(refusal.into()),
        }
    }

    /// Obtains the rules' decision on a policy check, making sure that a refusal isn't based on stale
    /// state. This fails only if no quorum confirms that.
    async fn check_policy(
        &self,
        check: impl FnOnce(&State) -> PolicyDecision + Clone + Send + 'static,
        context: &RequestContext<'_>,
    ) -> Result<PolicyDecision, Failed> {
        let key = context.request.key();

        // Local state is enough to let a request proceed, because the rules check it again when its
        // log entry is applied, or before the request takes over an earlier attempt.
        let decision = self.evaluate(key, check.clone()).await;
        if !matches!(decision, PolicyDecision::Refused(_)) {
            return Ok(decision);
        }

        // A refusal is final, but a deposed or newly elected leader may be behind. Confirm with a
        // quorum that the state is current, and evaluate again (R13, R20, P4).
        self.forwarder
            .while_leading(self.replica.read_barrier(context.deadline))
            .await?;
        Ok(self.evaluate(key, check).await)
    }

    /// Runs a policy check that concerns only `key`. Verifying a request's authentication could
    /// delay heartbeats, so that happens on another thread, which gets a copy of the state.
    async fn evaluate(
        &self,
        key: PublicKeyHash,
        check: impl FnOnce(&State) -> PolicyDecision + Clone + Send + 'static,
    ) -> PolicyDecision {
        let copy = {
            let state = self.replica.state();
            if !state.keys.get(&key).is_some_and(has_slow_authentication) {
                return check(&state);
            }
            state.with_only_key(key)
        };

        let generation = |state: &State| state.keys.get(&key).map(|enrolled| enrolled.generation);
        let checked_generation = generation(&copy);
        let check_again = check.clone();
        let decision = runtime::compute(move || check(&copy)).await;

        // The operator may have revoked the client's key while the check was queued.
        let state = self.replica.state();
        if generation(&state) != checked_generation {
            return check_again(&state);
        }
        decision
    }

    /// Signs a block, preattestation or attestation, after committing its high watermark.
    ///
    /// The commit reserves the level and round for good, so the checks that the replicated rules
    /// can't make come first: competing clusters, a threshold key's authentication, the keystore and
    /// the look-back.
    async fn sign_consensus(
        &self,
        allowed: AllowedConsensus,
        context: &mut RequestContext<'_>,
    ) -> Result<Audited, Rejection> {
        let message = allowed.consensus();
        let key = context.request.key();

        // This must precede the keystore check. A leader that lacks the key steps down at once only
        // if it knows that the key is in use.
        self.record_demand(key, context.origin);
        // Hold back if a competing cluster may be signing with the same key.
        self.cluster.wait_for_rivals(key, message).await?;

        let threshold_request = self.threshold.prepare(context.request).await?;
        let is_threshold_key = threshold_request.is_some();

        // An earlier attempt may have timed out, but still be in progress. It may no longer need the
        // keystore, so this comes before the keystore check.
        let earlier_attempt = self.overdue.take_over(&allowed, &self.replica, context);
        if let Some(decision) = self.forwarder.while_leading(earlier_attempt).await? {
            return self.conclude(decision, context);
        }
        if !is_threshold_key {
            self.signers.check_can_sign(key, message)?;
        }
        self.wait_for_look_back(key, message, context).await?;

        // Commit the watermark. This is the step that prevents double signing.
        let mode = self.signers.proposed_mode(&key);
        let commit = self.forwarder.while_leading(self.replica.advance_with_mode(
            allowed,
            mode,
            context.deadline,
        ));
        let grant = match self.metrics.time_stage(Stage::Commit, commit).await? {
            GrantDecision::Grant(grant) => grant,
            GrantDecision::Replay(released) => {
                return Ok(context.audit_replayed(&released, self.replica.auditor()));
            }
            // Disagreement between redundant bakers is normally harmless. With a threshold key,
            // however, one compromised node could get both requests signed, so report a conflict,
            // which alerts the operator.
            GrantDecision::Refused(Refusal::OtherBaker {
                level_round,
                is_same_round: true,
            }) if is_threshold_key => {
                return Err(Refusal::Conflict { level_round }.into());
            }
            GrantDecision::Refused(refusal) => return Err(refusal.into()),
        };

        let granted = grant.entry();
        context.entry = Some(granted);

        let signing = Box::pin(self.sign_and_release(grant, threshold_request, context));
        let decision = self.overdue.run(signing, granted, context).await?;
        self.conclude(decision, context)
    }

    /// Withholds a block that follows a gap, unless the chain shows that no other signer filled it.
    async fn wait_for_look_back(
        &self,
        key: PublicKeyHash,
        message: &ConsensusMessage,
        context: &RequestContext<'_>,
    ) -> Result<(), Failed> {
        let Some(look_back) = &self.chain.look_back else {
            return Ok(());
        };

        let check = Box::pin(look_back.check(&self.replica, key, message, context.deadline));
        match self.forwarder.while_leading(check).await? {
            Verdict::Proceed => Ok(()),
            Verdict::Withhold(obstacle) => Err(Failed::withheld_block(
                key,
                self.replica.node_id(),
                &obstacle,
            )),
        }
    }

    /// Uses a grant. A failure leaves its level and round reserved for the same message.
    ///
    /// The rules' decision stays a value, even if it is a refusal, because it may have to be handed
    /// to a retry that has taken this attempt over.
    async fn sign_and_release(
        &self,
        grant: Grant,
        threshold_request: Option<ThresholdRequest<'_>>,
        context: &RequestContext<'_>,
    ) -> Result<ReleaseDecision, Rejection> {
        let signing = self.sign_grant(grant, threshold_request, context);
        let signed = self.metrics.time_stage(Stage::Sign, signing).await?;

        let deadline = commit_deadline(context);
        let release = self
            .forwarder
            .while_leading(self.replica.release(signed, deadline));
        Ok(self.metrics.time_stage(Stage::Release, release).await?)
    }

    /// Tells the leadership policy that `key` is in use, and which node receives its requests.
    fn record_demand(&self, key: PublicKeyHash, origin: Origin) {
        let role = match self.replica.state().keys.get(&key) {
            Some(enrolled) => enrolled.policy.role,
            None => return,
        };

        let entry_node = origin.node().unwrap_or_else(|| self.replica.node_id());
        self.cluster.record_request(key, role, entry_node);
    }

    async fn sign_grant(
        &self,
        grant: Grant,
        threshold_request: Option<ThresholdRequest<'_>>,
        context: &RequestContext<'_>,
    ) -> Result<Signed, Rejection> {
        match threshold_request {
            Some(request) => self.threshold.sign(grant, request).await,
            None => Ok(self
                .signers
                .sign_grant(context.request.key(), grant)
                .await?),
        }
    }

    /// Audits a released signature. The rules can still refuse to release one, for example if its key
    /// was just disabled.
    fn conclude(
        &self,
        decision: ReleaseDecision,
        context: &mut RequestContext<'_>,
    ) -> Result<Audited, Rejection> {
        match decision {
            ReleaseDecision::Released(released) => {
                Ok(context.audit_released(&released, self.replica.auditor()))
            }
            ReleaseDecision::Refused(refusal) => Err(refusal.into()),
        }
    }

    /// Signs a generic operation, a proof of possession or a fencing order. These have no
    /// watermark, but still require a committed entry.
    async fn sign_other(
        &self,
        allowed: AllowedNonConsensus,
        context: &mut RequestContext<'_>,
    ) -> Result<Audited, Rejection> {
        context.digest = Some(allowed.subject().digest());

        let commit = self
            .forwarder
            .while_leading(self.replica.permit(allowed, context.deadline));
        let permit = match self.metrics.time_stage(Stage::Commit, commit).await? {
            PermitDecision::Permit(permit) => permit,
            PermitDecision::Refused(refusal) => return Err(refusal.into()),
        };
        context.entry = Some(permit.entry());

        let signing = self.signers.sign_permit(context.request.key(), permit);
        let released = self.metrics.time_stage(Stage::Sign, signing).await?;
        Ok(context.audit_released(&released, self.replica.auditor()))
    }

    /// Records `reply` as this node's final answer in the metrics and, if it is a refusal, in the
    /// audit log. The log line is left to [`Self::run`], which keeps it off the critical path.
    ///
    /// Exactly one node calls this for a reply: the leader for what it decided, and the client's
    /// node for a request that it didn't admit or that ran out of retries. A follower that relays a
    /// decision only counts it, under its own route.
    fn finish(&self, context: &mut RequestContext<'_>, reply: Reply) -> Reply {
        statistics::count(context, &reply, context.origin.route(), &self.metrics);
        context.audit_refusal(&reply, self.replica.auditor());
        context.is_settled_here = true;
        reply
    }

    /// Like [`Self::finish`], but also does what a request's own task would have done afterward.
    async fn finish_unadmitted(&self, mut context: RequestContext<'_>, reply: Reply) -> Reply {
        let reply = self.finish(&mut context, reply);
        decision_log::write(&context, &reply, self.replica.node_id());

        let slot = Arc::clone(&self.unadmitted_slot).lock_owned();
        self.record_for_status(&context, &reply, slot).await;
        reply
    }

    /// Records what a client experienced, which is left to the node that it contacted.
    async fn record_for_status(
        &self,
        context: &RequestContext<'_>,
        reply: &Reply,
        slot: impl Future<Output: Send + 'static>,
    ) {
        let Origin::Client(client) = context.origin else {
            return;
        };
        if matches!(reply, Reply::Signed { .. } | Reply::Proven { .. }) {
            return statistics::record_signature(context, client, &self.metrics);
        }
        // An operator reads the reply, whereas the status would blame an unknown client.
        if context.request.is_from_operator() {
            return;
        }
        // These refusals are routine with redundant bakers, and shouldn't show up as problems.
        if reply.reason() == Some(Reason::OtherBaker) {
            return;
        }

        let authentication =
            sender::authenticate(&self.replica, context.request, reply, slot).await;
        let state = self.replica.state();
        let enrolled = state.keys.get(&context.request.key());
        statistics::record_rejection(
            context,
            reply,
            client,
            authentication,
            enrolled,
            &self.metrics,
        );
    }
}

/// Decodes a request's message for the policy check, refusing any layout that we don't know.
fn decode(request: &SignRequest) -> Result<policy::Request, Refusal> {
    match SignableMessage::decode(request.key.curve(), request.bytes.clone()) {
        Ok(message) => Ok(policy::Request {
            key: request.key,
            message,
            authentication: request.authentication.clone(),
            version: request.version,
            authorized_only: request.authorized_only,
        }),
        Err(error) => {
            let mut reason = error.to_string();
            if error.may_need_newer_protocol() {
                reason.push_str("; if the Tezos protocol has changed, upgrade Quorate");
            }
            Err(Refusal::Malformed { reason })
        }
    }
}

/// Returns whether `reply` is a transient failure that the client's node should retry: one that an
/// election, a leadership transfer or a keystore restart can resolve before the deadline. Other
/// failures are left to the baker and its load balancer.
const fn should_retry(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::Failed(
            Failed::NotLeader { .. }
                | Failed::CannotSign {
                    is_transient: true,
                    ..
                }
        )
    )
}

/// Verifying an Ed25519 signature takes no longer than a thread switch.
fn has_slow_authentication(key: &EnrolledKey) -> bool {
    let bakers = &key.policy.authorized_keys;
    bakers.iter().any(|baker| baker.curve() != Curve::Ed25519)
}
