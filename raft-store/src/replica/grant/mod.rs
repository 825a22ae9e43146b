//! Grants and permits. Only this file creates them, each in one place, and only from an entry that
//! this node has committed.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "an unexpected outcome permits and releases nothing"
)]

mod part;

use std::fmt;

pub use part::{BakerRequest, PartGrant};
use rules::command::{Advance, ApplyOutcome, Record, Refusal};
use rules::mutant::{self, Mutant};
use rules::policy::{AllowedConsensus, AllowedOther, Subject};
use rules::state::SignatureMode;
use tezos::message::ConsensusMessage;
use tezos::{PublicKey, PublicKeyHash, Signature};

use super::outstanding::Ticket;
use super::propose::{CommitError, Committed};
use crate::audit::AuditEvent;
use crate::types::EntryId;

/// The decision about a consensus message.
#[derive(Debug)]
pub enum GrantDecision {
    /// It may be signed once.
    Grant(Grant),
    /// It was signed before, with this signature.
    Replay(Released),
    /// It may not be signed.
    Refused(Refusal),
}

/// The decision about another message.
#[derive(Debug)]
pub enum PermitDecision {
    /// It may be signed once.
    Permit(Permit),
    /// It may not be signed.
    Refused(Refusal),
}

/// The decision about a signature.
#[derive(Debug)]
pub enum ReleaseDecision {
    /// This signature may leave the node. It may be that of another node, if that was recorded
    /// first.
    Released(Released),
    /// Nothing may leave the node.
    Refused(Refusal),
}

/// Permission to sign one consensus message once. It owns the message, and the signer takes it from
/// here. So code that signs another message does not compile.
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
    signatures: SignatureMode,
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
    subject: Subject,
    ticket: Ticket,
}

/// A consensus message with its verified signature, which is not released yet. Only
/// [`Replica::release`](super::Replica::release) returns the signature.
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

/// A signature that may leave this node. Keep it until it has left: it counts as outstanding.
pub struct Released {
    signature: Signature,
    ticket: Ticket,
}

// None of them can be copied, stored, sent or created from nothing.
static_assertions::assert_not_impl_any!(Grant: Clone, Default, serde::Serialize, serde::de::DeserializeOwned);
static_assertions::assert_not_impl_any!(Permit: Clone, Default, serde::Serialize, serde::de::DeserializeOwned);
static_assertions::assert_not_impl_any!(Signed: Clone, Default, serde::Serialize, serde::de::DeserializeOwned);
static_assertions::assert_not_impl_any!(Released: Clone, Default, serde::Serialize, serde::de::DeserializeOwned);

/// The signature does not verify with the enrolled key. The grant is consumed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the signature does not verify with {key}")]
pub struct SignatureError {
    /// The enrolled key.
    pub key: PublicKeyHash,
}

/// Decides from the committed *Advance* for `allowed`.
pub(super) fn decide(
    allowed: AllowedConsensus,
    ticket: Ticket,
    committed: Committed,
) -> Result<GrantDecision, CommitError> {
    let (key, consensus) = allowed.into_parts();
    let ticket = ticket.committed(committed.entry);
    match committed.outcome {
        ApplyOutcome::Granted { digest, signatures } if digest == consensus.digest() => {
            Ok(GrantDecision::Grant(Grant {
                key,
                consensus,
                signatures,
                ticket,
            }))
        }
        ApplyOutcome::Replayed { digest, signature } if digest == consensus.digest() => {
            release_recorded(&key, &consensus, signature, ticket).map(GrantDecision::Replay)
        }
        ApplyOutcome::Refused(refusal) => Ok(GrantDecision::Refused(refusal)),
        other => Err(unexpected_outcome(committed.entry, &other)),
    }
}

/// Decides from the committed *Permit* for `allowed`.
pub(super) fn decide_permit(
    allowed: AllowedOther,
    ticket: Ticket,
    committed: Committed,
) -> Result<PermitDecision, CommitError> {
    let (key, subject) = allowed.into_parts();
    let ticket = ticket.committed(committed.entry);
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
    /// Attaches `signature`, with a low s, if it verifies with the enrolled key.
    ///
    /// # Errors
    /// Returns an error if it does not verify. The same request gets another grant.
    pub fn into_signed(self, signature: Signature) -> Result<Signed, SignatureError> {
        let signature = signature.normalized();
        self.audit(&signature);
        match self.key.verify(self.message(), &signature) {
            Ok(_verified) => Ok(Signed {
                grant: self,
                signature,
            }),
            Err(_mismatch) => Err(SignatureError {
                key: self.key.hash(),
            }),
        }
    }

    /// Attaches a signature that was computed twice, from separate copies of `signer`'s secret key.
    ///
    /// This replaces verification only for keys in this process's memory. A signature from an HSM,
    /// a device or other nodes must go through [`Self::into_signed`] (R29).
    ///
    /// # Errors
    /// Returns an error if the signatures differ or `signer` is not the enrolled key.
    pub fn into_compared(
        self,
        signer: &PublicKey,
        signatures: [Signature; 2],
    ) -> Result<Signed, SignatureError> {
        let [signature, second] = signatures;
        // A mismatch stays out of the audit log: a faulty signature and the correct one can
        // together reveal the secret key.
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

    fn audit(&self, signature: &Signature) {
        self.ticket.auditor().emit(|| AuditEvent::Signed {
            key: self.key.hash(),
            bytes: self.message(),
            signature,
        });
    }

    /// Returns the bytes to sign. BLS signs them, the other curves sign their BLAKE2b-256 hash.
    pub fn message(&self) -> &[u8] {
        self.consensus.bytes()
    }

    /// Returns the decoded message.
    pub const fn consensus(&self) -> &ConsensusMessage {
        &self.consensus
    }

    /// Returns the key that is to sign.
    pub const fn key(&self) -> &PublicKey {
        &self.key
    }

    /// Returns when the signature may be released.
    pub const fn signature_mode(&self) -> SignatureMode {
        self.signatures
    }

    /// Returns the entry that granted this.
    pub const fn entry(&self) -> EntryId {
        self.ticket.entry()
    }
}

impl Permit {
    /// Releases `signature`, if it verifies with the enrolled key. A proof of possession has its
    /// own signature scheme.
    ///
    /// # Errors
    /// Returns an error if it does not verify. The same request gets another permit.
    pub fn into_released(self, signature: Signature) -> Result<Released, SignatureError> {
        let signature = signature.normalized();
        if let Subject::Operation(_) = self.subject {
            self.ticket.auditor().emit(|| AuditEvent::Signed {
                key: self.key.hash(),
                bytes: self.message(),
                signature: &signature,
            });
        }
        let verified = match self.is_possession() {
            true => self.key.verify_possession(self.message(), &signature),
            false => self.key.verify(self.message(), &signature),
        };
        match verified {
            Ok(_verified) => Ok(Released {
                signature,
                ticket: self.ticket,
            }),
            Err(_mismatch) => Err(SignatureError {
                key: self.key.hash(),
            }),
        }
    }

    /// Returns the bytes to sign.
    pub fn message(&self) -> &[u8] {
        self.subject.message()
    }

    /// Returns whether this is a proof of possession, which has its own signature scheme.
    #[must_use]
    pub const fn is_possession(&self) -> bool {
        matches!(self.subject, Subject::Possession(_))
    }

    /// Returns the entry that permitted this.
    pub const fn entry(&self) -> EntryId {
        self.ticket.entry()
    }
}

impl Signed {
    /// Returns the entry that granted this.
    pub const fn entry(&self) -> EntryId {
        self.grant.entry()
    }

    /// Returns the entry to commit before the release, if the key has recorded signatures.
    pub(super) fn to_record(&self) -> Option<Record> {
        match self.grant.signatures {
            SignatureMode::Deterministic => None,
            SignatureMode::Recorded if mutant::active(Mutant::RecordSkipped) => None,
            SignatureMode::Recorded | SignatureMode::Auto => Some(Record {
                advance: Advance::new(&self.grant.key, &self.grant.consensus),
                signature: self.signature.clone(),
            }),
        }
    }

    /// Releases the signature of a key for which every node produces the same one.
    pub(super) fn released(self) -> Released {
        Released {
            signature: self.signature,
            ticket: self.grant.ticket,
        }
    }

    /// Decides from the committed *Record* of this. It releases the signature that was recorded
    /// first, and drops this one if that is another.
    pub(super) fn decide(self, committed: Committed) -> Result<ReleaseDecision, CommitError> {
        let Self {
            grant,
            signature: own,
        } = self;
        let Grant {
            key,
            consensus,
            ticket,
            ..
        } = grant;
        let ticket = ticket.recorded(committed.entry);
        match committed.outcome {
            // It was verified before it was recorded.
            ApplyOutcome::Recorded { digest, signature }
                if digest == consensus.digest() && signature == own =>
            {
                Ok(ReleaseDecision::Released(Released { signature, ticket }))
            }
            ApplyOutcome::Recorded { digest, signature } if digest == consensus.digest() => {
                release_recorded(&key, &consensus, signature, ticket).map(ReleaseDecision::Released)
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

    /// Returns the entry that allows the release.
    pub const fn entry(&self) -> EntryId {
        self.ticket.entry()
    }
}

/// Releases a recorded signature. It was verified before it was recorded, so one that does not
/// verify now is damaged.
fn release_recorded(
    key: &PublicKey,
    consensus: &ConsensusMessage,
    signature: Signature,
    ticket: Ticket,
) -> Result<Released, CommitError> {
    match key.verify(consensus.bytes(), &signature) {
        Ok(_verified) => Ok(Released { signature, ticket }),
        Err(error) => Err(CommitError::Stopped {
            reason: format!(
                "the signature recorded for {} is damaged: {error}",
                key.hash()
            ),
        }),
    }
}

fn unexpected_outcome(entry: EntryId, outcome: &ApplyOutcome) -> CommitError {
    CommitError::Stopped {
        reason: format!("entry {entry} has an unexpected outcome: {outcome:?}"),
    }
}

/// Shows neither the message nor the signature.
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
