//! Decodes a single generic operation, which Octez calls a "content".
//!
//! A signing policy needs only the operation's type, vote and fee. However, operations have no
//! length prefix, so we must read every field to find where the next one starts. The tags and
//! layouts come from `operation_repr.ml` in Octez.

use super::natural;
use super::reader::Reader;
use super::transaction;
use super::{Ballot, DecodeError, OperationName};
use crate::{Level, Mutez};

// The tags of the operations that Quorate can sign.
const SEED_NONCE_REVELATION: u8 = 1;
const PROPOSALS: u8 = 5;
const BALLOT: u8 = 6;
const VDF_REVELATION: u8 = 8;
const DRAIN_DELEGATE: u8 = 9;
const FAILING_NOOP: u8 = 17;
const REVEAL: u8 = 107;
const TRANSACTION: u8 = 108;
const DELEGATION: u8 = 110;
const SET_DEPOSITS_LIMIT: u8 = 112;
const UPDATE_CONSENSUS_KEY: u8 = 114;
const UPDATE_COMPANION_KEY: u8 = 115;

/// The tag of the operation that creates a stateful account.
const INIT_ACCOUNT: u8 = 116;

/// Starts the suffix that a stateful account's named key signs after the operations
/// (`for_auth_signed_suffix`).
///
/// **Invariant:** a message with this suffix is never signed. Replacing such an account's keys is an
/// ordinary call to itself, which the chain accepts only with this suffix. The `transaction`
/// permission could otherwise give away the account and its stake for good.
const NAMED_KEY_SUFFIX: u8 = 254;

/// The properties of an operation that a signing policy can restrict.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Content {
    name: OperationName,
    ballot: Option<Ballot>,
    fee: Option<Mutez>,
}

impl Content {
    /// Reads an operation, starting with its tag.
    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let tag = reader.u8("operation tag")?;

        let mut ballot = None;
        let name = match tag {
            SEED_NONCE_REVELATION => {
                reader.non_negative::<Level>("level")?;
                reader.slice("nonce", 32)?;
                OperationName::SeedNonceRevelation
            }
            PROPOSALS => {
                reader.public_key_hash("source")?;
                reader.non_negative::<Level>("voting period")?;
                read_proposals(reader)?;
                OperationName::Proposals
            }
            BALLOT => {
                reader.public_key_hash("source")?;
                reader.non_negative::<Level>("voting period")?;
                reader.slice("proposal", 32)?;
                ballot = Some(read_ballot(reader)?);
                OperationName::Ballot
            }
            VDF_REVELATION => {
                reader.slice("VDF result", 100)?;
                reader.slice("VDF proof", 100)?;
                OperationName::VdfRevelation
            }
            DRAIN_DELEGATE => {
                reader.public_key_hash("consensus key")?;
                reader.public_key_hash("delegate")?;
                reader.public_key_hash("destination")?;
                OperationName::DrainDelegate
            }
            FAILING_NOOP => {
                reader.length_prefixed("arbitrary bytes")?;
                OperationName::FailingNoop
            }
            REVEAL | TRANSACTION | DELEGATION | SET_DEPOSITS_LIMIT | UPDATE_CONSENSUS_KEY
            | UPDATE_COMPANION_KEY => return read_manager_operation(reader, tag),
            INIT_ACCOUNT | NAMED_KEY_SUFFIX => return Err(DecodeError::StatefulAccount),
            _ => return Err(unsupported_operation(tag)),
        };

        Ok(Self {
            name,
            ballot,
            fee: None,
        })
    }

    /// Returns the operation's type, as named in signing policies.
    pub const fn name(&self) -> OperationName {
        self.name
    }

    /// Returns the vote, if the operation is a ballot.
    pub const fn ballot(&self) -> Option<Ballot> {
        self.ballot
    }

    /// Returns the fee, which only manager operations have.
    pub(super) const fn fee(&self) -> Option<Mutez> {
        self.fee
    }

    /// Returns whether this is a manager operation, the only type that can be batched.
    pub(super) const fn is_manager(&self) -> bool {
        self.fee.is_some()
    }
}

/// Reads a manager operation, meaning one for which the source account pays a fee.
fn read_manager_operation(reader: &mut Reader<'_>, tag: u8) -> Result<Content, DecodeError> {
    let source = reader.public_key_hash("source")?;
    let fee = Mutez(natural::read(reader, "fee")?);
    for field in ["counter", "gas limit", "storage limit"] {
        natural::read(reader, field)?;
    }

    let name = match tag {
        REVEAL => {
            read_key_with_proof(reader, tag)?;
            OperationName::Reveal
        }
        TRANSACTION => transaction::read(reader, &source)?,
        DELEGATION => {
            reader.optional("delegate", |reader| reader.public_key_hash("delegate"))?;
            OperationName::Delegation
        }
        SET_DEPOSITS_LIMIT => {
            reader.optional("limit", |reader| natural::read(reader, "limit"))?;
            OperationName::SetDepositsLimit
        }
        UPDATE_CONSENSUS_KEY => {
            read_key_with_proof(reader, tag)?;
            OperationName::UpdateConsensusKey
        }
        UPDATE_COMPANION_KEY => {
            read_key_with_proof(reader, tag)?;
            OperationName::UpdateCompanionKey
        }
        _ => return Err(unsupported_operation(tag)),
    };

    Ok(Content {
        name,
        ballot: None,
        fee: Some(fee),
    })
}

/// Reads the public key and the optional proof of possession of the operation with this `tag`.
fn read_key_with_proof(reader: &mut Reader<'_>, tag: u8) -> Result<(), DecodeError> {
    const PROOF: &str = "proof of possession";

    // A tz4 key's proof has 96 bytes. Other keys have one only as consensus keys, from protocol 027 on.
    let (lengths, expected): (&[usize], _) = match tag {
        UPDATE_CONSENSUS_KEY => (&[64, 96], "64 or 96"),
        _ => (&[96], "96"),
    };

    reader.public_key()?;
    reader.optional(PROOF, |reader| {
        let offset = reader.offset();
        let found = reader.length_prefixed(PROOF)?.len();
        if !lengths.contains(&found) {
            return Err(DecodeError::length(PROOF, offset, found, expected));
        }
        Ok(())
    })?;
    Ok(())
}

fn read_ballot(reader: &mut Reader<'_>) -> Result<Ballot, DecodeError> {
    let offset = reader.offset();
    let found = reader.u8("ballot")?;
    Ballot::from_code(found).map_err(|_unknown| {
        DecodeError::unknown("ballot", offset, found, "0 (yay), 1 (nay) or 2 (pass)")
    })
}

fn read_proposals(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    let offset = reader.offset();
    let length = reader.length_prefixed("proposals")?.len();
    if !length.is_multiple_of(32) {
        return Err(DecodeError::length(
            "proposals",
            offset,
            length,
            "a multiple of 32",
        ));
    }
    Ok(())
}

/// Builds the error for an operation that Quorate doesn't sign, naming the operation if possible.
const fn unsupported_operation(tag: u8) -> DecodeError {
    let name = match tag {
        2 => "double_consensus_operation_evidence",
        3 => "double_baking_evidence",
        4 => "activate_account",
        7 => "double_preattestation_evidence (before 023)",
        20 | 40 => "a preattestation without its magic byte 0x12",
        21 | 23 | 41 => "an attestation without its magic byte 0x13",
        24 => "dal_entrapment_evidence",
        30 => "preattestations_aggregate",
        31 => "attestations_aggregate",
        109 => "origination",
        111 => "register_global_constant",
        113 => "increase_paid_storage",
        150..=157 => "an obsolete transaction rollup operation",
        158 => "transfer_ticket",
        200 => "smart_rollup_originate",
        201 => "smart_rollup_add_messages",
        202 => "smart_rollup_cement",
        203 => "smart_rollup_publish",
        204 => "smart_rollup_refute",
        205 => "smart_rollup_timeout",
        206 => "smart_rollup_execute_outbox_message",
        207 => "smart_rollup_recover_bond",
        230 => "dal_publish_commitment",
        250 => "zk_rollup_origination",
        251 => "zk_rollup_publish",
        252 => "zk_rollup_update",
        _ => return DecodeError::OperationUnknown { tag },
    };
    DecodeError::OperationRefused { tag, name }
}
