//! Validates and skips variable-length integers (`N` and `Z` in Octez's `data-encoding`).
//!
//! Each byte carries seven bits, least significant first, and its top bit is set if another byte
//! follows. In a `Z`, the first byte gives up one bit for the sign. Like Octez, we reject a
//! trailing zero byte, so that each number has exactly one encoding.

use super::DecodeError;
use super::reader::Reader;

const CONTINUATION_BIT: u8 = 0x80;
const SIGN_BIT: u8 = 0x40;

/// Nine bytes of seven bits each hold any non-negative `i64`.
const NATURAL_LEN_MAX: usize = 9;

/// Reads an `N` of at most 63 bits: an amount, fee, counter or limit.
pub(super) fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<(), DecodeError> {
    let offset = reader.offset();
    for count in 1.. {
        let byte = reader.u8(field)?;
        if count > NATURAL_LEN_MAX {
            let problem = format!("is above {}", i64::MAX);
            return Err(DecodeError::field(field, offset, problem));
        }

        if byte & CONTINUATION_BIT == 0 {
            if byte == 0 && count > 1 {
                return Err(not_natural(field, offset));
            }
            break;
        }
    }
    Ok(())
}

/// Reads a bitset of any size, which is encoded as a non-negative `Z`.
pub(super) fn read_bitset(reader: &mut Reader<'_>, field: &'static str) -> Result<(), DecodeError> {
    let offset = reader.offset();
    let mut byte = reader.u8(field)?;
    if byte & SIGN_BIT != 0 {
        return Err(not_natural(field, offset));
    }

    while byte & CONTINUATION_BIT != 0 {
        byte = reader.u8(field)?;
        if byte == 0 {
            return Err(not_natural(field, offset));
        }
    }
    Ok(())
}

fn not_natural(field: &'static str, offset: usize) -> DecodeError {
    DecodeError::field(
        field,
        offset,
        "is not a natural number in its shortest form",
    )
}
