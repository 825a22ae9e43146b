//! Signs with a key that no node has. The leader asks all other holders for their parts at the same time, and adds up
//! the first valid ones.
//!
//! **Invariant:** every part comes from [`sign_with_shares`], also that of the leader. Otherwise, a hacked follower could
//! forward its own request to an honest leader, and add the second part itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use raft_store::replica::{BakerRequest, Grant, PartGrant, Signed};
use raft_store::runtime::within;
use raft_store::state_machine::run_blocking;
use rules::command::Refusal;
use rules::mutant::{self, Mutant};
use tezos::{Digest, PublicKeyHash, Sharing, Signature};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::SignPath;
use super::context::RequestContext;
use crate::cluster::after;
use crate::keys::SignError;
use crate::keys::share::Share;
use crate::request::reply::Reply;
use crate::request::{PartRequest, Parts, SignRequest, SignerRequest};

/// A request of the baker for a shared key.
pub(super) struct ThresholdRequest<'request> {
    request: &'request SignRequest,
    checked: BakerRequest,
    shares: Vec<Arc<Share>>,
}

/// The parts that have come, and why others are missing.
#[derive(Default)]
struct PartialSignatures {
    /// By split and holder.
    parts: BTreeMap<Digest, BTreeMap<u64, Signature>>,
    missing: BTreeMap<u64, String>,
}

impl SignPath {
    /// Returns whether this node knows a key as shared.
    pub(crate) fn is_shared(&self, key: &PublicKeyHash) -> bool {
        self.keyring.knows_as_shared(key)
    }

    /// Returns whether a request asks a shared key for something that it never signs. Its own proof of possession
    /// was made when it was split.
    pub(super) fn needs_full_key(&self, request: &SignerRequest) -> bool {
        let key = request.key();
        let is_other = match request {
            SignerRequest::Sign(_) => request.label() == "operation",
            SignerRequest::Prove(prove) => prove.bls_pk.as_ref().is_some_and(|it| it.hash() != key),
            SignerRequest::Stop(_) => true,
        };
        is_other && self.keyring.is_shared(&key) && self.replica.state().keys.contains_key(&key)
    }

    /// Checks a request for a shared key, before the watermark is raised in vain. Returns `None` for other keys.
    pub(super) fn check_shared<'request>(
        &self,
        context: &RequestContext<'request>,
    ) -> Result<Option<ThresholdRequest<'request>>, Reply> {
        let request = match context.request {
            SignerRequest::Sign(request) if self.keyring.is_shared(&request.key) => request,
            SignerRequest::Sign(_) | SignerRequest::Prove(_) | SignerRequest::Stop(_) => {
                return Ok(None);
            }
        };
        let shares = self
            .keyring
            .shares(&request.key)
            .map_err(|error| self.cannot_sign(&error, context))?;
        let checked = self.check_baker(&shares, request);
        Ok(Some(ThresholdRequest {
            request,
            checked: checked.map_err(|refusal| context.refuse(refusal))?,
            shares,
        }))
    }

    /// Collects the parts for a grant, in one round trip.
    pub(super) async fn sign_shared(
        &self,
        mut grant: Grant,
        shared: ThresholdRequest<'_>,
        context: &RequestContext<'_>,
    ) -> Result<Signed, Reply> {
        let (me, shares) = (self.replica.node_id(), shared.shares);
        let refuse = |refusal| context.refuse(refusal);
        let own = self
            .replica
            .grant_part(shared.checked, me)
            .map_err(refuse)?;
        let mut others = self.request_partials(&shares, shared.request, grant.entry().index);
        let mut collected = PartialSignatures::default();
        collected.add(me, Ok(sign_with_shares(&shares, &own)));
        while let Some(ended) = others.join_next().await {
            let Ok((node, parts)) = ended else { continue };
            collected.add(node, parts);
            for share in &shares {
                match collected.combine(grant, share.sharing()) {
                    Ok(signed) => return Ok(signed),
                    Err(unused) => grant = *unused,
                }
            }
        }
        // The others refuse a message that a later one has overtaken. Only this node's own state makes that a refusal.
        self.replica.check_granted(&grant).map_err(refuse)?;
        let missing = collected.missing.iter();
        let missing: Vec<_> = missing
            .map(|(node, why)| format!("node {node}: {why}"))
            .collect();
        let error = SignError {
            what: format!("too few nodes made their part ({})", missing.join("; ")),
            restarting: true,
        };
        Err(self.cannot_sign(&error, context).into())
    }

    /// Sends a request to the other holders of these shares. Dropping the result stops waiting for them.
    fn request_partials(
        &self,
        shares: &[Arc<Share>],
        request: &SignRequest,
        entry: u64,
    ) -> JoinSet<(u64, Result<Parts, String>)> {
        self.cluster.announce(entry);
        let sharings = shares.iter().map(|share| share.sharing());
        let request = PartRequest {
            request: request.clone(),
            entry,
            splits: sharings.clone().map(Sharing::id).collect(),
        };
        let mut holders: BTreeSet<u64> = sharings.flat_map(Sharing::holders).copied().collect();
        holders.remove(&self.replica.node_id());
        let (mut asked, timeout) = (
            JoinSet::new(),
            self.cluster.plus_round_trips(self.sign_timeout, 3),
        );
        for node in holders {
            let (cluster, request) = (self.cluster.clone(), request.clone());
            let ask = async move { (node, cluster.parts(node, request, timeout).await) };
            asked.spawn(within(ask));
        }
        asked
    }

    /// Makes this node's parts for another node, or says why not. The checks are in the order of
    /// `docs/dev/shared-keys.md`.
    pub(super) async fn sign_for_peer(
        &self,
        from: u64,
        asked: PartRequest,
        deadline: Instant,
    ) -> Result<Parts, String> {
        let mut shares = self
            .keyring
            .shares(&asked.request.key)
            .map_err(|error| error.what)?;
        shares.retain(|share| asked.splits.contains(&share.sharing().id()));
        if shares.is_empty() {
            return Err("its share is of another split".to_owned());
        }
        let request = self
            .check_baker(&shares, &asked.request)
            .map_err(|refusal| refusal.to_string())?;
        // The entries come through the same connection, so waiting requests must not fill it.
        let waiting = self
            .waiting_parts
            .try_acquire()
            .map_err(|_full| "it is behind, or overloaded")?;
        let deadline = deadline.min(after(self.cluster.plus_round_trips(self.sign_timeout, 2)));
        if !mutant::active(Mutant::PartBeforeApplied)
            && !self.replica.applied(asked.entry, deadline).await
        {
            return Err(format!("it has not applied entry {} yet", asked.entry));
        }
        drop(waiting);
        if self.cluster.has_retired() {
            return Err("it can never sign again".to_owned());
        }
        let grant = self
            .replica
            .grant_part(request, from)
            .map_err(|refusal| refusal.to_string())?;
        Ok(sign_with_shares(&shares, &grant))
    }

    fn check_baker(
        &self,
        shares: &[Arc<Share>],
        request: &SignRequest,
    ) -> Result<BakerRequest, Refusal> {
        let key = shares
            .first()
            .ok_or(Refusal::UnknownKey)?
            .sharing()
            .public_key();
        let (bakers, authentication) = (
            self.keyring.bakers(&request.key),
            request.authentication.as_deref(),
        );
        self.replica
            .check_baker(&bakers, key, &request.bytes, authentication)
    }
}

/// Signs with each share. There are two while the nodes get new ones.
fn sign_with_shares(shares: &[Arc<Share>], grant: &PartGrant) -> Parts {
    let part = |share: &Arc<Share>| Some((share.sharing().id(), share.sign(grant)?));
    run_blocking(|| shares.iter().filter_map(part).collect())
}

impl PartialSignatures {
    fn add(&mut self, node: u64, parts: Result<Parts, String>) {
        match parts {
            Ok(parts) => {
                for (id, part) in parts {
                    self.parts.entry(id).or_default().insert(node, part);
                }
            }
            Err(why) => drop(self.missing.insert(node, why)),
        }
    }

    /// Makes the signature, if there are enough valid parts of this split. Single parts are verified only if their
    /// sum is wrong, which saves a millisecond for each.
    fn combine(&mut self, grant: Grant, sharing: &Sharing) -> Result<Signed, Box<Grant>> {
        let parts = self.parts.entry(sharing.id()).or_default();
        parts.retain(|node, _| sharing.holders().contains(node));
        if parts.len() < sharing.threshold() {
            return Err(Box::new(grant));
        }
        run_blocking(|| {
            grant.combine(sharing, parts).inspect_err(|grant| {
                parts.retain(|node, part| {
                    let share = sharing.public_share(*node);
                    let is_valid = share.is_some_and(|key| key.verify(grant.message(), part).is_ok());
                    if !is_valid {
                        tracing::error!(node, key = %grant.key().hash(), "a node sent a wrong part of a signature; it may be hacked");
                        self.missing.insert(*node, "its part is wrong".to_owned());
                    }
                    is_valid
                });
            })
        })
    }
}
