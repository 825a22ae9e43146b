//! Signs with a threshold key, of which each node holds only a share.
//!
//! The leader requests partial signatures from the other shareholders in parallel, and combines the
//! first valid ones with its own. Only shares from the same [split](Sharing) of the key can be
//! combined. A node holds shares from two splits while the shares are being replaced, and signs
//! with both.
//!
//! A `PartialGrant` is a shareholder's permission to sign. A node obtains one only for a request
//! that it has authenticated itself, and whose message its own replicated state shows as granted.
//!
//! **Invariant:** every partial signature, including the leader's, comes from [`sign_with_shares`]
//! and so requires a [`PartialGrant`]. Otherwise, a compromised follower could forward a forged
//! request to an honest leader, and supply the second partial signature itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use raft_store::replica::{AuthenticatedRequest, Grant, PartialGrant, Replica, Signed};
use raft_store::runtime::{compute, in_simulated_process};
use rules::NodeId;
use rules::command::Refusal;
use rules::cost::Permission;
use rules::mutant::{self, Mutant};
use rules::policy::Requester;
use tezos::{Digest, Sharing, Signature};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::rejection::Rejection;
use super::signers::Signers;
use crate::cluster::{Cluster, View, after};
use crate::keys::share::Share;
use crate::keys::{Keyring, SignError};
use crate::peers::FORWARDED_MAX;
use crate::request::{PartialSignRequest, PartialsBySplit, SignRequest, SignerRequest};

/// Implements both the leader's and the shareholder's side of threshold signing.
#[derive(Debug)]
pub(super) struct ThresholdSigner {
    cluster: Cluster,
    replica: Replica,
    keyring: Arc<Keyring>,
    /// Classifies failures the same way as for full keys.
    signers: Signers,
    sign_timeout: Duration,
    /// Limits how many of the leader's requests can be waiting for their log entry to be applied.
    waiting_requests: Semaphore,
}

/// An authenticated request for a threshold key, with this node's shares of that key.
pub(super) struct ThresholdRequest<'request> {
    /// The request as the baker sent it, which each shareholder authenticates for itself.
    original: &'request SignRequest,
    authenticated: AuthenticatedRequest,
    shares: Vec<Arc<Share>>,
}

impl ThresholdSigner {
    pub(super) fn new(
        cluster: &Cluster,
        replica: &Replica,
        keyring: &Arc<Keyring>,
        sign_timeout: Duration,
    ) -> Self {
        Self {
            cluster: cluster.clone(),
            replica: replica.clone(),
            keyring: Arc::clone(keyring),
            signers: Signers::new(cluster, replica, keyring),
            sign_timeout,
            waiting_requests: Semaphore::new(FORWARDED_MAX),
        }
    }

    /// Returns whether `request` asks an enrolled threshold key for something that shares never
    /// sign.
    pub(super) fn needs_full_key(&self, request: &SignerRequest) -> bool {
        let key = request.key();
        let is_unsupported = match request {
            SignerRequest::Sign(_) => request.label() == "operation",
            // Only the key's plain proof of itself is stored with its shares. If shares signed a
            // registration proof, one compromised node could choose the delegate.
            SignerRequest::Prove(prove) => {
                prove.permission() == Permission::ForeignProof
                    || matches!(prove.requester, Requester::Registration { .. })
            }
            // A fencing order.
            SignerRequest::Stop(_) => true,
        };

        is_unsupported
            && self.keyring.share_ring().has_only_share(&key)
            && self.replica.state().keys.contains_key(&key)
    }

    /// Loads the shares and authenticates the baker, or returns `None` if the key isn't a threshold
    /// key. Call this before raising the watermark, so that a forged request can't use up a level.
    pub(super) async fn prepare<'request>(
        &self,
        request: &'request SignerRequest,
    ) -> Result<Option<ThresholdRequest<'request>>, Rejection> {
        let SignerRequest::Sign(request) = request else {
            return Ok(None);
        };
        if !self.keyring.share_ring().has_only_share(&request.key) {
            return Ok(None);
        }

        let shares = self
            .keyring
            .share_ring()
            .shares(&request.key)
            .map_err(|error| self.signers.cannot_sign(request.key, &error))?;
        let authenticated = self.authenticate(&shares, request).await?;

        Ok(Some(ThresholdRequest {
            original: request,
            authenticated,
            shares,
        }))
    }

    /// Signs a grant as the leader, collecting the partial signatures in one round trip.
    pub(super) async fn sign(
        &self,
        mut grant: Grant,
        request: ThresholdRequest<'_>,
    ) -> Result<Signed, Rejection> {
        let own_id = self.replica.node_id();
        let shares = request.shares;
        let own_grant = self.replica.grant_partial(request.authenticated, own_id)?;

        // Start the requests first, so that our own computation overlaps with the round trip.
        let mut responses = self.request_partials(&shares, request.original, grant.entry().index);
        let mut partials = PartialSignatures::default();
        partials.add(
            own_id,
            Ok(sign_with_shares(shares.clone(), own_grant).await),
        );

        while let Some(joined) = responses.join_next().await {
            // A task that panicked costs one shareholder's response, and the rest may suffice.
            let Ok((node, response)) = joined else {
                continue;
            };
            partials.add(node, response);

            for share in &shares {
                let share = Arc::clone(share);
                let combined;
                (combined, partials) =
                    compute(move || (partials.combine(grant, share.sharing()), partials)).await;
                match combined {
                    Ok(signed) => return Ok(signed),
                    Err(unused_grant) => grant = *unused_grant,
                }
            }
        }

        // Shareholders decline a message once a later one has been granted. We don't take their
        // word for it, and report a refusal only if our own state agrees.
        self.replica.check_granted(&grant)?;

        let error = partials.shortfall_error(&self.cluster.view().borrow());
        Err(self
            .signers
            .cannot_sign(request.original.key, &error)
            .into())
    }

    /// Requests partial signatures from the other shareholders. Dropping the result cancels the
    /// calls that are still pending.
    fn request_partials(
        &self,
        shares: &[Arc<Share>],
        request: &SignRequest,
        entry: u64,
    ) -> JoinSet<(NodeId, Result<PartialsBySplit, String>)> {
        // They can't sign until they have applied the entry, so tell them now that it is committed.
        self.cluster.broadcast_commit(entry);

        let request = PartialSignRequest {
            request: request.clone(),
            entry,
            splits: shares.iter().map(|share| share.sharing().id()).collect(),
        };
        let mut holders: BTreeSet<NodeId> = shares
            .iter()
            .flat_map(|share| share.sharing().holders())
            .copied()
            .map(NodeId)
            .collect();
        holders.remove(&self.replica.node_id());

        let mut responses = JoinSet::new();
        // This is one round trip more than a shareholder waits for the entry, which leaves time for
        // its response to arrive.
        let timeout = self.cluster.plus_round_trips(self.sign_timeout, 3);
        for node in holders {
            let cluster = self.cluster.clone();
            let request = request.clone();
            responses.spawn(in_simulated_process(async move {
                let response = cluster
                    .request_partial_signatures(node, request, timeout)
                    .await;
                (node, response)
            }));
        }
        responses
    }

    /// Produces this node's partial signatures for `peer`, or explains why it won't.
    ///
    /// The peer may be compromised, so this node checks for itself that the baker sent the request
    /// and that its own state has granted the message. Authentication comes first, so a forged
    /// request never occupies a waiting slot. A retirement check follows each wait, during which
    /// this node could be fenced or removed. See also `docs/dev/threshold-protocol.md`.
    pub(super) async fn sign_for_peer(
        &self,
        peer: NodeId,
        request: PartialSignRequest,
        deadline: Instant,
    ) -> Result<PartialsBySplit, String> {
        let PartialSignRequest {
            request,
            entry,
            splits,
        } = request;

        let mut shares = self
            .keyring
            .share_ring()
            .shares(&request.key)
            .map_err(|error| error.message)?;
        shares.retain(|share| splits.contains(&share.sharing().id()));
        if shares.is_empty() {
            return Err("its share is from a different split of the key".to_owned());
        }

        let authenticated = self
            .authenticate(&shares, &request)
            .await
            .map_err(|refusal| refusal.to_string())?;

        self.wait_until_applied(entry, deadline).await?;
        self.check_not_retired()?;

        let grant = self
            .replica
            .grant_partial(authenticated, peer)
            .map_err(|refusal| refusal.to_string())?;
        let partials = sign_with_shares(shares, grant).await;
        self.check_not_retired()?;
        Ok(partials)
    }

    fn check_not_retired(&self) -> Result<(), String> {
        if self.cluster.has_retired() {
            return Err("it has permanently left the cluster".to_owned());
        }
        Ok(())
    }

    async fn wait_until_applied(&self, entry: u64, deadline: Instant) -> Result<(), String> {
        // A connection serves a limited number of requests at once. If this node falls behind, the
        // waiting ones must leave room for the leader's other requests.
        let _permit = self
            .waiting_requests
            .try_acquire()
            .map_err(|_full| "it is lagging or overloaded")?;

        let deadline = deadline.min(after(self.cluster.plus_round_trips(self.sign_timeout, 2)));
        if mutant::active(Mutant::PartBeforeApplied) {
            return Ok(());
        }

        let is_applied = self.replica.wait_until_applied(entry, deadline).await;
        if !is_applied {
            return Err(format!("it has not applied entry {entry} yet"));
        }
        Ok(())
    }

    /// Checks that the request was signed by an authorized key that this node trusts locally. The
    /// replicated policy isn't enough, because a compromised leader could edit it.
    async fn authenticate(
        &self,
        shares: &[Arc<Share>],
        request: &SignRequest,
    ) -> Result<AuthenticatedRequest, Refusal> {
        // Any share will do, because every split of a key has the same public key.
        let share = Arc::clone(shares.first().ok_or(Refusal::UnknownKey)?);
        let trusted_keys = self
            .keyring
            .share_ring()
            .share_authorized_keys(&request.key);
        let replica = self.replica.clone();
        let request = request.clone();

        compute(move || {
            replica.authenticate_request(
                &trusted_keys,
                share.sharing().public_key(),
                &request.bytes,
                request.authentication.as_deref(),
            )
        })
        .await
    }
}

async fn sign_with_shares(shares: Vec<Arc<Share>>, grant: PartialGrant) -> PartialsBySplit {
    compute(move || {
        shares
            .iter()
            .filter_map(|share| Some((share.sharing().id(), share.sign(&grant)?)))
            .collect()
    })
    .await
}

/// The responses that the leader has collected for one message.
#[derive(Default)]
struct PartialSignatures {
    /// Keyed by split ID, and then by shareholder.
    by_split: BTreeMap<Digest, BTreeMap<NodeId, Signature>>,
    /// Why a node failed to contribute.
    errors: BTreeMap<NodeId, String>,
}

impl PartialSignatures {
    fn add(&mut self, node: NodeId, response: Result<PartialsBySplit, String>) {
        match response {
            Ok(partials) => {
                for (split, partial) in partials {
                    self.by_split
                        .entry(split)
                        .or_default()
                        .insert(node, partial);
                }
            }
            Err(error) => {
                self.errors.insert(node, error);
            }
        }
    }

    /// Combines the partial signatures of one split. Hands the grant back if there are too few, or
    /// if the result is invalid.
    fn combine(&mut self, grant: Grant, sharing: &Sharing) -> Result<Signed, Box<Grant>> {
        let partials = self.by_split.entry(sharing.id()).or_default();
        partials.retain(|node, _| sharing.holders().contains(&node.0));
        if partials.len() < sharing.threshold() {
            return Err(Box::new(grant));
        }

        let grant = match grant.combine(sharing, partials) {
            Ok(signed) => return Ok(signed),
            Err(grant) => grant,
        };

        // Verifying a partial signature takes about a millisecond, so we look for the culprit
        // only after the combined signature has turned out to be invalid.
        let invalid = partials.extract_if(.., |node, partial| {
            sharing
                .public_share(node.0)
                .is_none_or(|key| key.verify(grant.message(), partial).is_err())
        });
        for (node, _) in invalid {
            tracing::error!(
                node = node.0,
                key = %grant.key().hash(),
                "a node sent an invalid partial signature and may be compromised"
            );
            self.errors
                .insert(node, "its partial signature is invalid".to_owned());
        }
        Err(grant)
    }

    /// Explains why the threshold wasn't reached.
    fn shortfall_error(&self, view: &View) -> SignError {
        let details = self
            .errors
            .iter()
            .map(|(node, error)| format!("{}: {error}", view.peer_name(*node)))
            .collect::<Vec<_>>()
            .join("; ");

        SignError {
            message: format!("not enough partial signatures ({details})"),
            // Marks the failure as transient, so that the request is retried.
            restarting: true,
        }
    }
}
