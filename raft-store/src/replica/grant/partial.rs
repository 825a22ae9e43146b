//! Permission to produce a partial signature with this node's share of a threshold key.
//!
//! Every shareholder, including the leader, takes two steps that guard against different things:
//!
//! 1. `authenticate_request` proves that the baker asked for these bytes, so that a compromised
//!    node can't collect partial signatures for a message of its own choosing.
//! 2. `grant_partial` checks the high watermark, which prevents double signing among honest nodes,
//!    for example when two bakers send conflicting requests. The caller must first wait until this
//!    node has applied the leader's entry, or the message is refused as never granted.
//!
//! The leader also holds the `Grant` for the message, and spends it in `Grant::combine`.
//!
//! **Invariant:** nothing here trusts the requesting node. A compromised leader controls the
//! replicated state, so the baker's authorized keys come from this node's own configuration.

use std::collections::BTreeMap;
use std::fmt;

use rules::NodeId;
use rules::command::{Advance, Refusal};
use rules::mutant::{self, Mutant};
use rules::policy;
use serde::Serialize;
use serde::de::DeserializeOwned;
use static_assertions::assert_not_impl_any;
use tezos::authentication::authentication_message;
use tezos::message::SignableMessage;
use tezos::{PublicKey, Sharing, Signature};

use super::{Grant, Signed};
use crate::audit::AuditEvent;
use crate::replica::Replica;
use crate::replica::outstanding::Ticket;

/// A request that is proven to come from the baker. Only [`Replica::authenticate_request`] creates
/// one.
#[derive(Debug)]
pub struct AuthenticatedRequest {
    key: PublicKey,
    message: SignableMessage,
}

/// Permission to sign one message with a key share. Only [`Replica::grant_partial`] creates one.
///
/// Reading the message compiles:
/// ```
/// fn length(grant: raft_store::replica::PartialGrant) -> usize { grant.message().len() }
/// ```
/// Replacing it does not:
/// ```compile_fail,E0451
/// use raft_store::replica::{AuthenticatedRequest, PartialGrant};
/// fn forge(grant: PartialGrant, request: AuthenticatedRequest) -> PartialGrant {
///     PartialGrant { request, ..grant }
/// }
/// ```
pub struct PartialGrant {
    request: AuthenticatedRequest,
    _ticket: Ticket,
}

assert_not_impl_any!(PartialGrant: Clone, Default, Serialize, DeserializeOwned);
assert_not_impl_any!(AuthenticatedRequest: Clone, Default, Serialize, DeserializeOwned);

impl Replica {
    /// Checks that one of `bakers` has signed the request for exactly this key and these bytes.
    pub fn authenticate_request(
        &self,
        bakers: &[PublicKey],
        key: &PublicKey,
        bytes: &[u8],
        authentication: Option<&str>,
    ) -> Result<AuthenticatedRequest, Refusal> {
        let payload = authentication_message(&key.hash(), bytes);
        let signature = authentication.unwrap_or_default();
        let mut is_from_baker =
            policy::find_authenticating_key(bakers, &payload, signature).is_some();
        if mutant::active(Mutant::BakersFromState) {
            is_from_baker = self.state().keys.get(&key.hash()).is_some_and(|key| {
                policy::find_authenticating_key(&key.policy.authorized_keys, &payload, signature)
                    .is_some()
            });
        }
        if mutant::active(Mutant::BakerNotChecked) {
            is_from_baker = true;
        }
        if !is_from_baker {
            return Err(match authentication {
                None => Refusal::NotAuthenticated,
                Some(_) => Refusal::NotFromBaker,
            });
        }

        let message = SignableMessage::decode(key.curve(), bytes.to_vec()).map_err(|error| {
            Refusal::Malformed {
                reason: error.to_string(),
            }
        })?;
        Ok(AuthenticatedRequest {
            key: key.clone(),
            message,
        })
    }

    /// Authorizes a partial signature for node `asked_by`, provided that the request is for the
    /// most recently granted consensus message according to this node's own applied state.
    pub fn grant_partial(
        &self,
        request: AuthenticatedRequest,
        asked_by: NodeId,
    ) -> Result<PartialGrant, Refusal> {
        // Take the ticket before reading the state. If the key is being disabled concurrently,
        // either the check below sees that, or the operator's command waits for this ticket.
        let ticket = self.register_request();

        self.check_partial(&request)?;

        self.auditor().emit(|| AuditEvent::Part {
            key: request.key.hash(),
            bytes: request.message.bytes(),
            asked_by,
        });
        Ok(PartialGrant {
            request,
            _ticket: ticket,
        })
    }

    fn check_partial(&self, request: &AuthenticatedRequest) -> Result<(), Refusal> {
        // Shares never sign a generic operation such as a transfer. The key's policy can't be
        // trusted to forbid that, because it is part of the replicated state.
        let SignableMessage::Consensus(consensus) = &request.message else {
            if mutant::active(Mutant::OperationWithShare) {
                return Ok(());
            }
            return Err(Refusal::SharedKey);
        };

        let checked = rules::check_granted(&self.state(), &Advance::new(&request.key, consensus));
        if mutant::active(Mutant::PartNotGranted) {
            return Ok(());
        }
        if mutant::active(Mutant::PartBeforeApplied)
            && matches!(checked, Err(Refusal::NeverGranted { .. }))
        {
            return Ok(());
        }
        checked
    }

    /// Checks that `grant` is still for the most recently granted message in the applied state.
    ///
    /// The leader calls this after receiving too few partial signatures, to tell a refusal from a
    /// failure without taking the other nodes' word for it.
    pub fn check_granted(&self, grant: &Grant) -> Result<(), Refusal> {
        rules::check_granted(&self.state(), &Advance::new(&grant.key, &grant.consensus))
    }
}

impl PartialGrant {
    /// Returns the bytes to sign.
    pub fn message(&self) -> &[u8] {
        self.request.message.bytes()
    }

    /// Returns the public key of the threshold key, rather than that of this node's share.
    pub const fn key(&self) -> &PublicKey {
        &self.request.key
    }
}

impl Grant {
    /// Combines partial signatures, and attaches the result if it is valid for the enrolled key.
    ///
    /// # Errors
    /// Gives the grant back on failure, so that the caller can try other partial signatures.
    pub fn combine(
        self,
        sharing: &Sharing,
        partials: &BTreeMap<NodeId, Signature>,
    ) -> Result<Signed, Box<Self>> {
        let by_holder = partials
            .iter()
            .map(|(node, partial)| (node.0, partial.clone()))
            .collect();
        let Some(signature) = sharing.combine(&by_holder) else {
            return Err(Box::new(self));
        };
        if self.key.verify(self.message(), &signature).is_err() {
            return Err(Box::new(self));
        }

        self.audit(&signature);
        Ok(Signed {
            grant: self,
            signature,
        })
    }
}

impl fmt::Debug for PartialGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PartialGrant({})", self.key().hash())
    }
}
