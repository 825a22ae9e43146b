//! Decodes transactions, and distinguishes staking from transfers and contract calls.
//!
//! An entrypoint that has its own tag must be encoded with that tag. The arguments of a contract
//! call aren't decoded.

use super::natural;
use super::reader::{Reader, TZA_TAG};
use super::{DecodeError, OperationName};
use crate::PublicKeyHash;

/// The entrypoints that are encoded as their index in this list (Octez, `entrypoint_repr.ml`).
const TAGGED_ENTRYPOINTS: [&str; 10] = [
    "default",
    "root",
    "do",
    "set_delegate",
    "remove_delegate",
    "deposit",
    "stake",
    "unstake",
    "finalize_unstake",
    "set_delegate_parameters",
];

// The indexes of the staking entrypoints in that list.
const STAKE: u8 = 6;
const UNSTAKE: u8 = 7;
const FINALIZE_UNSTAKE: u8 = 8;
const SET_DELEGATE_PARAMETERS: u8 = 9;

/// The tag for any other entrypoint, which is followed by the entrypoint's name.
const NAMED_ENTRYPOINT: u8 = 255;

const NAME_LEN_MAX: u8 = 31;

/// Reads the body of a transaction from `source`, and classifies it for the signing policy.
pub(super) fn read(
    reader: &mut Reader<'_>,
    source: &PublicKeyHash,
) -> Result<OperationName, DecodeError> {
    natural::read(reader, "amount")?;
    let destination = read_destination(reader)?;
    let entrypoint = reader.optional("parameters", |reader| {
        let entrypoint = read_entrypoint(reader)?;
        reader.length_prefixed("argument")?;
        Ok(entrypoint)
    })?;

    // Staking operations are transactions to the source's own account. A contract can also have a
    // "stake" entrypoint, but calling it sends tez away like any other transaction.
    if destination != Some(*source) {
        return Ok(OperationName::Transaction);
    }

    Ok(match entrypoint {
        Some(STAKE) => OperationName::Stake,
        Some(UNSTAKE) => OperationName::Unstake,
        Some(FINALIZE_UNSTAKE) => OperationName::FinalizeUnstake,
        Some(SET_DELEGATE_PARAMETERS) => OperationName::SetDelegateParameters,
        Some(_) | None => OperationName::Transaction,
    })
}

/// Reads the destination, and returns its address unless it's a smart contract or a tza address,
/// neither of which can be the source.
fn read_destination(reader: &mut Reader<'_>) -> Result<Option<PublicKeyHash>, DecodeError> {
    const ACCOUNT_TAG: u8 = 0;
    const CONTRACT_TAG: u8 = 1;
    const CONTRACT_HASH_LEN: usize = 20;
    const FIELD: &str = "destination";
    const PADDING: &str = "padding of the destination";

    let offset = reader.offset();
    match reader.u8(FIELD)? {
        ACCOUNT_TAG if reader.peek() == Some(TZA_TAG) => {
            reader.slice(FIELD, PublicKeyHash::LEN)?;
            Ok(None)
        }
        ACCOUNT_TAG => reader.public_key_hash(FIELD).map(Some),
        CONTRACT_TAG => {
            reader.slice(FIELD, CONTRACT_HASH_LEN)?;
            let offset = reader.offset();
            match reader.u8(PADDING)? {
                0 => Ok(None),
                found => Err(DecodeError::unknown(PADDING, offset, found, "0")),
            }
        }
        found => {
            let known = "0 (an account) or 1 (a contract)";
            Err(DecodeError::unknown(FIELD, offset, found, known))
        }
    }
}

/// Reads an entrypoint and returns its tag.
fn read_entrypoint(reader: &mut Reader<'_>) -> Result<u8, DecodeError> {
    let offset = reader.offset();
    let tag = reader.u8("entrypoint")?;

    if tag == NAMED_ENTRYPOINT {
        read_entrypoint_name(reader)?;
    } else if usize::from(tag) >= TAGGED_ENTRYPOINTS.len() {
        let known = "0 to 9, or 255 (a name)";
        return Err(DecodeError::unknown("entrypoint", offset, tag, known));
    }
    Ok(tag)
}

fn read_entrypoint_name(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    const FIELD: &str = "entrypoint name";

    let offset = reader.offset();
    let length = reader.u8(FIELD)?;
    if length > NAME_LEN_MAX {
        return Err(DecodeError::length(
            FIELD,
            offset,
            length.into(),
            "at most 31",
        ));
    }

    // Spelling out a name like "unstake" would disguise the call as an ordinary transaction.
    let name = reader.slice(FIELD, length.into())?;
    if TAGGED_ENTRYPOINTS
        .iter()
        .any(|tagged| tagged.as_bytes() == name)
    {
        let problem = "is reserved and must be encoded as its tag";
        return Err(DecodeError::field(FIELD, offset, problem));
    }
    Ok(())
}
