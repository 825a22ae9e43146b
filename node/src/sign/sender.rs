//! Finds out whether a rejected request came from an authorized key.
//!
//! The reply doesn't always tell, because the policy checks a message before its authentication, as
//! octez-signer does, and because a request can fail before any check. The node that received the
//! request therefore verifies the authentication itself.
//!
//! **Invariant:** the result affects only what is reported, never a reply or a signature.

use std::collections::BTreeSet;

use raft_store::replica::Replica;
use raft_store::runtime;
use rules::command::Refusal;
use rules::policy::{Requester, find_authenticating_key};
use rules::state::State;
use tezos::authentication::{authentication_message, possession_authentication_message};
use tezos::{PublicKey, PublicKeyHash};

use crate::request::SignerRequest;
use crate::request::reply::Reply;

/// What a request's authentication says about its sender.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Authentication {
    /// The key accepts anyone, or the request didn't come through the signer API.
    NotRequired,
    Valid,
    MissingOrInvalid,
}

/// Checks the authentication of a request that received `reply` instead of a signature.
///
/// The verification shares a queue with signing, and runs even if the caller stops waiting. It
/// therefore waits for `slot`, the caller's share of some limit on such work, and keeps it until
/// it has finished.
pub(super) async fn authenticate(
    replica: &Replica,
    request: &SignerRequest,
    reply: &Reply,
    slot: impl Future<Output: Send + 'static>,
) -> Authentication {
    if let Some(authentication) = implied_by(reply) {
        return authentication;
    }

    let key = request.key();
    let (signed, signature) = match request {
        SignerRequest::Sign(sign) => (
            authentication_message(&key, &sign.bytes),
            &sign.authentication,
        ),
        SignerRequest::Prove(prove) => match &prove.requester {
            Requester::Client { authentication } => (
                possession_authentication_message(&key, prove.bls_pk.as_ref()),
                authentication,
            ),
            Requester::Operator | Requester::Registration { .. } => {
                return Authentication::NotRequired;
            }
        },
        SignerRequest::Stop(_) => return Authentication::NotRequired,
    };

    let authorized_keys = authorized_keys_for(&replica.state(), key);
    if authorized_keys.is_empty() {
        return Authentication::NotRequired;
    }
    let Some(signature) = signature.clone() else {
        return Authentication::MissingOrInvalid;
    };

    let slot = slot.await;
    runtime::compute(move || {
        let _slot = slot;
        match find_authenticating_key(&authorized_keys, &signed, &signature) {
            Some(_) => Authentication::Valid,
            None => Authentication::MissingOrInvalid,
        }
    })
    .await
}

/// Returns the leader's verdict, which is more reliable than our copy of the policy. Above all, a
/// stale copy must not make us dismiss a conflict, which only an accepted client can cause.
fn implied_by(reply: &Reply) -> Option<Authentication> {
    let Reply::Refused(refused) = reply else {
        return None;
    };
    if matches!(
        refused.refusal,
        Refusal::NotAuthenticated | Refusal::BadAuthentication
    ) {
        return Some(Authentication::MissingOrInvalid);
    }
    matches!(refused.refusal, Refusal::Conflict { .. }).then_some(Authentication::Valid)
}

/// A key that isn't enrolled has no policy, but a baker authenticates all of its requests with one
/// of the keys that the cluster lists.
fn authorized_keys_for(state: &State, key: PublicKeyHash) -> Vec<PublicKey> {
    if let Some(enrolled) = state.keys.get(&key) {
        return enrolled.policy.authorized_keys.clone();
    }

    // Disabling every key, as in an incident, must not make strangers credible.
    let are_all_disabled = state.keys.values().all(|key| !key.enabled);
    let distinct: BTreeSet<_> = state
        .keys
        .values()
        .filter(|key| key.enabled || are_all_disabled)
        .flat_map(|key| &key.policy.authorized_keys)
        .collect();
    distinct.into_iter().cloned().collect()
}
