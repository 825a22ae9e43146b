//! Permission to sign, represented as values that can't be forged or copied.
//!
//! A consensus message passes through three types, each of which consumes the previous one:
//! [`Grant`] (may be signed), [`Signed`] (has a valid signature) and [`Released`] (may leave the
//! node). A message without a high watermark goes directly from [`Permit`] to [`Released`].
//!
//! A `Grant` is single-use, but that isn't what prevents double signing: a retry can obtain another
//! grant, even on another node. The replicated high watermark ensures that all grants for one level
//! and round are for the same message. An HSM can still sign that message in different ways, which
//! is why `Signed` hides its signature until the cluster has recorded one, unless every node would
//! produce the same bytes.
//!
//! **Invariant:** only this file constructs a `Grant` or a `Permit`, each in one place, and only
//! from the outcome of a committed entry that this node proposed.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "an unexpected outcome permits and releases nothing"
)]

mod partial;
#[cfg(test)]
mod tests;

use std::fmt;

pub use partial::{AuthenticatedRequest, PartialGrant};
use rules::command::{Advance, ApplyOutcome, Record, Refusal};
use rules::mutant::{self, Mutant};
use rules::policy::{AllowedConsensus, AllowedNonConsensus, NonConsensusMessage};
use rules::state::SignatureMode;
use serde::Serialize;
use serde::de::DeserializeOwned;
use static_assertions::assert_not_impl_any;
use tezos::message::ConsensusMessage;
use tezos::{Curve, PublicKey, PublicKeyHash, Signature};

use super::outstanding::Ticket;
use super::propose::{CommitError, Committed};
use crate::audit::AuditEvent;
use crate::runtime::compute;
use crate::types::EntryId;

/// The cluster's decision on a request to sign a consensus message.
#[derive(Debug)]
pub enum GrantDecision {
    Grant(Grant),
    /// The same message was signed before, so its recorded signature is returned instead.
    Replay(Released),
    Refused(Refusal),
}

/// The cluster's decision on a request to sign an operation or a proof of possession.
#[derive(Debug)]
pub enum PermitDecision {
    Permit(Permit),
    Refused(Refusal),
}

/// The cluster's decision on whether a signature may leave the node.
#[derive(Debug)]
pub enum ReleaseDecision {
    /// The signature to return, which is another node's if that one was recorded first.
    Released(Released),
    Refused(Refusal),
}

/// Permission to sign one consensus message once.
///
/// The grant owns the message, and keystores take the bytes to sign from the grant, so a caller
/// can't obtain permission for one message and use it for another.
///
/// Signing consumes the grant, even if it fails. Signing once compiles:
/// ```
/// use raft_store::replica::{Grant, SignatureError, Signed};
/// fn once(grant: Grant, signature: tezos::Signature) -> Result<Signed, SignatureError> {
///     grant.into_signed(signature)
/// }
/// ```
/// Signing twice does not:
/// ```compile_fail,E0382
/// use raft_store::replica::{Grant, SignatureError, Signed};
/// fn twice(grant: Grant, signature: tezos::Signature) -> Result<Signed, SignatureError> {
///     let _first = grant.into_signed(signature.clone());
///     grant.into_signed(signature)
/// }
/// ```
/// Nor does replacing the message:
/// ```compile_fail,E0451
/// use raft_store::replica::Grant;
/// fn forge(grant: Grant, consensus: tezos::message::ConsensusMessage) -> Grant {
///     Grant { consensus, ..grant }
/// }
/// ```
pub struct Grant {
    key: PublicKey,
    consensus: ConsensusMessage,
    signature_mode: SignatureMode,
    ticket: Ticket,
}

/// Permission to sign one operation or proof of possession once.
///
/// Signing once compiles:
/// ```
/// use raft_store::replica::{Permit, Released, SignatureError};
/// fn once(permit: Permit, signature: tezos::Signature) -> Result<Released, SignatureError> {
///     permit.into_released(signature)
/// }
/// ```
/// Signing twice does not:
/// ```compile_fail,E0382
/// use raft_store::replica::{Permit, Released, SignatureError};
/// fn twice(permit: Permit, signature: tezos::Signature) -> Result<Released, SignatureError> {
///     let _first = permit.into_released(signature.clone());
///     permit.into_released(signature)
/// }
/// ```
pub struct Permit {
    key: PublicKey,
    subject: NonConsensusMessage,
    ticket: Ticket,
}

/// A consensus message with a valid signature that must not leave the node yet. The only way to
/// read the signature is through [`Replica::release`](super::Replica::release).
///
/// Reading the entry compiles:
/// ```
/// fn entry(signed: raft_store::replica::Signed) -> u64 { signed.entry().index }
/// ```
/// Reading the signature does not:
/// ```compile_fail,E0616
/// fn signature(signed: raft_store::replica::Signed) -> tezos::Signature { signed.signature }
/// ```
pub struct Signed {
    grant: Grant,
    signature: Signature,
}

/// A signature that may leave this node.
///
/// Keep this value until the reply has been sent. The request counts as
/// [outstanding](super::Replica::lowest_outstanding_index) only until it is dropped.
pub struct Released {
    signature: Signature,
    ticket: Ticket,
}

// Any of these traits would allow a permission to be duplicated or created without a commit.
assert_not_impl_any!(Grant: Clone, Default, Serialize, DeserializeOwned);
assert_not_impl_any!(Permit: Clone, Default, Serialize, DeserializeOwned);
assert_not_impl_any!(Signed: Clone, Default, Serialize, DeserializeOwned);
assert_not_impl_any!(Released: Clone, Default, Serialize, DeserializeOwned);

/// A keystore returned a signature that isn't valid for the enrolled key.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the signature is not valid for key {key}")]
pub struct SignatureError {
    pub key: PublicKeyHash,
}

/// Interprets the outcome of the `Advance` entry that was proposed for `allowed`.
pub(super) async fn decide(
    allowed: AllowedConsensus,
    ticket: Ticket,
    committed: Committed,
) -> Result<GrantDecision, CommitError> {
    let (key, consensus) = allowed.into_parts();
    let ticket = ticket.with_granting_entry(committed.entry);

    // Comparing digests ensures that the outcome for one message can never authorize another.
    match committed.outcome {
        ApplyOutcome::Granted { digest, signatures } if digest == consensus.digest() => {
            Ok(GrantDecision::Grant(Grant {
                key,
                consensus,
                signature_mode: signatures,
                ticket,
            }))
        }
        ApplyOutcome::Replayed { digest, signature } if digest == consensus.digest() => {
            release_recorded(key, consensus, signature, ticket)
                .await
                .map(GrantDecision::Replay)
        }
        ApplyOutcome::Refused(refusal) => Ok(GrantDecision::Refused(refusal)),
        other => Err(unexpected_outcome(committed.entry, &other)),
    }
}

/// Interprets the outcome of the `Permit` entry that was proposed for `allowed`.
pub(super) fn decide_permit(
    allowed: AllowedNonConsensus,
    ticket: Ticket,
    committed: Committed,
) -> Result<PermitDecision, CommitError> {
    let (key, subject) = allowed.into_parts();
    let ticket = ticket.with_granting_entry(committed.entry);

    match committed.outcome {
        ApplyOutcome::Permitted { digest } if digest == subject.digest() => {
            Ok(PermitDecision::Permit(Permit {
                key,
                subject,
                ticket,
            }))
        }
        ApplyOutcome::Refused(refusal) => Ok(PermitDecision::Refused(refusal)),
        other => Err(unexpected_outcome(committed.entry, &other)),
    }
}

impl Grant {
    /// Normalizes `signature` to its low-S form, verifies it and attaches it to the message.
    ///
    /// # Errors
    /// Fails if the signature isn't valid for the enrolled key. This consumes the grant, but a
    /// retry of the same request can obtain a new one.
    pub fn into_signed(self, signature: Signature) -> Result<Signed, SignatureError> {
        let signature = signature.normalized();
        if self.key.verify(self.message(), &signature).is_err() {
            return Err(SignatureError {
                key: self.key.hash(),
            });
        }

        self.audit(&signature);
        Ok(Signed {
            grant: self,
            signature,
        })
    }

    /// Attaches a signature that was computed twice, from separate copies of `signer`'s secret key.
    ///
    /// This replaces verification only for keys in this process's memory. A signature from an HSM,
    /// a device or other nodes must go through [`Self::into_signed`] (R29).
    ///
    /// Signing in memory is deterministic, so a hardware fault or a corrupt copy of the secret
    /// shows up as a difference. The caller must really compute both signatures, because this
    /// function can't tell them from a cloned one.
    ///
    /// # Errors
    /// Returns an error if the signatures differ or `signer` is not the enrolled key.
    pub fn into_cross_checked(
        self,
        signer: &PublicKey,
        signatures: [Signature; 2],
    ) -> Result<Signed, SignatureError> {
        let [signature, second] = signatures;
        if *signer != self.key || signature != second {
            return Err(SignatureError {
                key: self.key.hash(),
            });
        }

        self.audit(&signature);
        Ok(Signed {
            grant: self,
            signature,
        })
    }

    /// **Invariant:** only checked signatures are logged, because a faulty signature and the
    /// correct one can together reveal the secret key.
    fn audit(&self, signature: &Signature) {
        self.ticket.auditor().emit(|| AuditEvent::Signed {
            key: self.key.hash(),
            bytes: self.message(),
            signature,
        });
    }

    /// Returns the bytes to sign. BLS signs them directly, whereas the other curves sign their
    /// BLAKE2b-256 hash.
    pub fn message(&self) -> &[u8] {
        self.consensus.bytes()
    }

    /// Returns the decoded message.
    pub const fn consensus(&self) -> &ConsensusMessage {
        &self.consensus
    }

    pub const fn key(&self) -> &PublicKey {
        &self.key
    }

    /// Returns the mode that determines whether the signature must be recorded before its release.
    pub const fn signature_mode(&self) -> SignatureMode {
        self.signature_mode
    }

    /// Returns the log entry that authorized this grant.
    pub const fn entry(&self) -> EntryId {
        self.ticket.entry()
    }
}

impl Permit {
    /// Normalizes `signature` to its low-S form, verifies it and releases it.
    ///
    /// # Errors
    /// Fails if the signature isn't valid for the enrolled key. This consumes the permit, but a
    /// retry of the same request can obtain a new one.
    pub fn into_released(self, signature: Signature) -> Result<Released, SignatureError> {
        let signature = signature.normalized();
        let verified = if self.is_bls_proof() {
            self.key.verify_possession(self.message(), &signature)
        } else {
            self.key.verify(self.message(), &signature)
        };
        if verified.is_err() {
            return Err(SignatureError {
                key: self.key.hash(),
            });
        }

        // A faulty signature could reveal the secret key, so this must follow the verification.
        if let NonConsensusMessage::Operation(_) = self.subject {
            self.ticket.auditor().emit(|| AuditEvent::Signed {
                key: self.key.hash(),
                bytes: self.message(),
                signature: &signature,
            });
        }

        Ok(Released {
            signature,
            ticket: self.ticket,
        })
    }

    /// Returns the bytes to sign.
    pub fn message(&self) -> &[u8] {
        self.subject.message()
    }

    /// Returns whether this is a proof of possession, on any curve.
    #[must_use]
    pub const fn is_proof(&self) -> bool {
        self.subject.is_proof()
    }

    /// Returns whether this is a tz4 key's proof of possession, which has its own signature scheme.
    /// The proofs of other keys are ordinary signatures.
    #[must_use]
    pub fn is_bls_proof(&self) -> bool {
        self.is_proof() && self.key.curve() == Curve::Bls12_381
    }

    /// Returns the log entry that authorized this permit.
    pub const fn entry(&self) -> EntryId {
        self.ticket.entry()
    }
}

impl Signed {
    /// Returns the log entry that authorized this signature.
    pub const fn entry(&self) -> EntryId {
        self.grant.entry()
    }

    /// Returns the entry that must be committed before the signature is released, or `None` if
    /// every node would produce the same signature anyway.
    pub(super) fn to_record(&self) -> Option<Record> {
        if mutant::active(Mutant::RecordSkipped) {
            return None;
        }

        match self.grant.signature_mode {
            SignatureMode::Deterministic => None,
            // The rules resolve `Auto` before granting. Recording would be safe in any case.
            SignatureMode::Recorded | SignatureMode::Auto => Some(Record {
                advance: Advance::new(&self.grant.key, &self.grant.consensus),
                signature: self.signature.clone(),
            }),
        }
    }

    /// Releases a signature for which [`Self::to_record`] returned `None`.
    pub(super) fn release_unrecorded(self) -> Released {
        Released {
            signature: self.signature,
            ticket: self.grant.ticket,
        }
    }

    /// Interprets the outcome of this signature's `Record` entry. If a different signature was
    /// recorded first, that one is released and ours is discarded.
    pub(super) async fn decide(self, committed: Committed) -> Result<ReleaseDecision, CommitError> {
        let Grant {
            key,
            consensus,
            ticket,
            ..
        } = self.grant;
        let ticket = ticket.with_recording_entry(committed.entry);

        match committed.outcome {
            // Our own signature has already been checked, so there's no need to verify it again.
            ApplyOutcome::Recorded { digest, signature }
                if digest == consensus.digest() && signature == self.signature =>
            {
                Ok(ReleaseDecision::Released(Released { signature, ticket }))
            }
            ApplyOutcome::Recorded { digest, signature } if digest == consensus.digest() => {
                release_recorded(key, consensus, signature, ticket)
                    .await
                    .map(ReleaseDecision::Released)
            }
            ApplyOutcome::Refused(refusal) => Ok(ReleaseDecision::Refused(refusal)),
            other => Err(unexpected_outcome(committed.entry, &other)),
        }
    }
}

impl Released {
    /// Returns the signature. Keep `self` until the signature has left the node.
    pub const fn signature(&self) -> &Signature {
        &self.signature
    }

    /// Returns the log entry that authorized the release.
    pub const fn entry(&self) -> EntryId {
        self.ticket.entry()
    }
}

/// Releases a signature from the replicated state. Only valid signatures are recorded, so a
/// verification failure means that the state is corrupt.
async fn release_recorded(
    key: PublicKey,
    consensus: ConsensusMessage,
    signature: Signature,
    ticket: Ticket,
) -> Result<Released, CommitError> {
    compute(move || match key.verify(consensus.bytes(), &signature) {
        Ok(_verified) => Ok(Released { signature, ticket }),
        Err(error) => Err(CommitError::Stopped {
            reason: format!(
                "the signature recorded for {} is damaged: {error}",
                key.hash()
            ),
        }),
    })
    .await
}

fn unexpected_outcome(entry: EntryId, outcome: &ApplyOutcome) -> CommitError {
    CommitError::Stopped {
        reason: format!("entry {entry} has an unexpected outcome: {outcome:?}"),
    }
}

/// Implements `Debug` without revealing the message or an unreleased signature.
macro_rules! debug_as_entry {
    ($($type:ident),+) => {$(
        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}(entry {})", stringify!($type), self.entry())
            }
        }
    )+};
}

debug_as_entry!(Grant, Permit, Signed, Released);
