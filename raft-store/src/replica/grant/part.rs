//! Decides whether this node makes its part of a signature, with its share of a key.
//!
//! **Invariant:** nothing here trusts the node that asks. A hacked leader writes the replicated state, so the keys of
//! the baker come from this node's own configuration.

use std::collections::BTreeMap;
use std::fmt;

use rules::command::{Advance, Refusal};
use rules::mutant::{self, Mutant};
use rules::policy;
use tezos::authentication::authentication_message;
use tezos::message::SignableMessage;
use tezos::{PublicKey, Sharing, Signature};

use super::{Grant, Signed};
use crate::audit::AuditEvent;
use crate::replica::Replica;
use crate::replica::outstanding::Ticket;

/// A message that the baker has asked for. Only [`Replica::check_baker`] creates one.
#[derive(Debug)]
pub struct BakerRequest {
    key: PublicKey,
    message: SignableMessage,
}

/// Permission to sign one message with a share. It owns the message, and only [`Replica::grant_part`] creates one.
///
/// Reading the message compiles:
/// ```
/// fn length(grant: raft_store::replica::PartGrant) -> usize { grant.message().len() }
/// ```
/// Replacing it does not:
/// ```compile_fail,E0451
/// use raft_store::replica::{BakerRequest, PartGrant};
/// fn forge(grant: PartGrant, request: BakerRequest) -> PartGrant {
///     PartGrant { request, ..grant }
/// }
/// ```
pub struct PartGrant {
    request: BakerRequest,
    _ticket: Ticket,
}

static_assertions::assert_not_impl_any!(PartGrant: Clone, Default, serde::Serialize, serde::de::DeserializeOwned);
static_assertions::assert_not_impl_any!(BakerRequest: Clone, Default, serde::Serialize, serde::de::DeserializeOwned);

impl Replica {
    /// Checks that one of `bakers` has signed the request for exactly this key and these bytes.
    pub fn check_baker(
        &self,
        bakers: &[PublicKey],
        key: &PublicKey,
        bytes: &[u8],
        authentication: Option<&str>,
    ) -> Result<BakerRequest, Refusal> {
        let signed = authentication_message(&key.hash(), bytes);
        let text = authentication.unwrap_or_default();
        let is_of_baker = match mutant::active(Mutant::BakersFromState) {
            false => policy::signer_of(bakers, &signed, text).is_some(),
            true => self.state().keys.get(&key.hash()).is_some_and(|key| {
                policy::signer_of(&key.policy.authorized_keys, &signed, text).is_some()
            }),
        };
        if !is_of_baker && !mutant::active(Mutant::BakerNotChecked) {
            return Err(match authentication {
                None => Refusal::NotAuthenticated,
                Some(_) => Refusal::NotFromBaker,
            });
        }
        let message = SignableMessage::decode(key.curve(), bytes.to_vec());
        let message = message.map_err(|error| Refusal::Malformed {
            reason: error.to_string(),
        })?;
        let key = key.clone();
        Ok(BakerRequest { key, message })
    }

    /// Allows a part, if the message is a consensus message and the last one that this node's own state has granted.
    pub fn grant_part(&self, request: BakerRequest, asked_by: u64) -> Result<PartGrant, Refusal> {
        // First, so that an operator who disables the key waits for this part.
        let ticket = self.ticket();
        match &request.message {
            SignableMessage::Operation(_) if mutant::active(Mutant::OperationWithShare) => {}
            SignableMessage::Operation(_) => return Err(Refusal::SharedKey),
            SignableMessage::Consensus(consensus) => {
                match rules::check_granted(&self.state(), &Advance::new(&request.key, consensus)) {
                    Err(_) if mutant::active(Mutant::PartNotGranted) => {}
                    Err(Refusal::NeverGranted { .. })
                        if mutant::active(Mutant::PartBeforeApplied) => {}
                    checked => checked?,
                }
            }
        }
        self.auditor().emit(|| AuditEvent::Part {
            key: request.key.hash(),
            bytes: request.message.bytes(),
            asked_by,
        });
        Ok(PartGrant {
            request,
            _ticket: ticket,
        })
    }

    /// Checks that the message of a grant is still the last one that this node's state has granted.
    pub fn check_granted(&self, grant: &Grant) -> Result<(), Refusal> {
        rules::check_granted(&self.state(), &Advance::new(&grant.key, &grant.consensus))
    }
}

impl PartGrant {
    /// Returns the bytes to sign.
    pub fn message(&self) -> &[u8] {
        self.request.message.bytes()
    }

    /// Returns the key that is split.
    pub const fn key(&self) -> &PublicKey {
        &self.request.key
    }
}

impl Grant {
    /// Adds up the parts of a signature, and attaches the sum if it verifies with the enrolled key.
    pub fn combine(
        self,
        sharing: &Sharing,
        parts: &BTreeMap<u64, Signature>,
    ) -> Result<Signed, Box<Self>> {
        let sum = sharing.combine(parts);
        let Some(signature) = sum.filter(|sum| self.key.verify(self.message(), sum).is_ok()) else {
            return Err(Box::new(self));
        };
        self.audit(&signature);
        Ok(Signed {
            grant: self,
            signature,
        })
    }
}

/// Does not show the message.
impl fmt::Debug for PartGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PartGrant({})", self.key().hash())
    }
}
