//! Reads transactions: transfers and contract calls.

use super::natural;
use super::reader::Reader;
use super::{DecodeError, OperationName};
use crate::PublicKeyHash;

/// The entrypoints that have a tag, in the order of their tags (Octez, `entrypoint_repr.ml`).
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

/// The tag of any other entrypoint. Its name follows.
const NAMED_ENTRYPOINT: u8 = 255;

const NAME_LEN_MAX: u8 = 31;

/// Reads a transaction, and returns what it does when `source` signs it. Staking is a transaction to
/// oneself. To any other account it is a transaction, because a contract may have its own "stake".
pub(super) fn read(
    reader: &mut Reader<'_>,
    source: &PublicKeyHash,
) -> Result<OperationName, DecodeError> {
    natural::read(reader, "amount")?;
    let account = read_destination(reader)?;
    let entrypoint = reader.optional("parameters", |reader| {
        let entrypoint = read_entrypoint(reader)?;
        reader.length_prefixed("argument")?;
        Ok(entrypoint)
    })?;
    Ok(match entrypoint {
        Some(6) if account == Some(*source) => OperationName::Stake,
        Some(7) if account == Some(*source) => OperationName::Unstake,
        Some(8) if account == Some(*source) => OperationName::FinalizeUnstake,
        Some(9) if account == Some(*source) => OperationName::SetDelegateParameters,
        Some(_) | None => OperationName::Transaction,
    })
}

/// Reads the destination. Returns an account, but no contract.
fn read_destination(reader: &mut Reader<'_>) -> Result<Option<PublicKeyHash>, DecodeError> {
    const FIELD: &str = "destination";
    const PADDING: &str = "padding of the destination";
    let offset = reader.offset();
    match reader.u8(FIELD)? {
        0 => reader.public_key_hash(FIELD).map(Some),
        1 => {
            reader.slice(FIELD, 20)?;
            let offset = reader.offset();
            match reader.u8(PADDING)? {
                0 => Ok(None),
                found => Err(DecodeError::unknown(PADDING, offset, found, "0")),
            }
        }
        found => {
            let known = "0 (an account) and 1 (a contract)";
            Err(DecodeError::unknown(FIELD, offset, found, known))
        }
    }
}

/// Reads an entrypoint and returns its tag. A name that has a tag is refused.
fn read_entrypoint(reader: &mut Reader<'_>) -> Result<u8, DecodeError> {
    const NAME: &str = "entrypoint name";
    let offset = reader.offset();
    match reader.u8("entrypoint")? {
        tag if usize::from(tag) < TAGGED_ENTRYPOINTS.len() => Ok(tag),
        NAMED_ENTRYPOINT => {
            let offset = reader.offset();
            let length = reader.u8(NAME)?;
            if length > NAME_LEN_MAX {
                return Err(DecodeError::length(
                    NAME,
                    offset,
                    length.into(),
                    "at most 31",
                ));
            }
            let name = reader.slice(NAME, length.into())?;
            if TAGGED_ENTRYPOINTS
                .iter()
                .any(|tagged| tagged.as_bytes() == name)
            {
                let problem = "has a tag of its own and must be written by it";
                return Err(DecodeError::field(NAME, offset, problem));
            }
            Ok(NAMED_ENTRYPOINT)
        }
        found => {
            let known = "0 to 9 and 255 (a name)";
            Err(DecodeError::unknown("entrypoint", offset, found, known))
        }
    }
}
