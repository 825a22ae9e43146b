//! Reads variable-length integers (`N` and `Z` in Octez's `data-encoding`).
//!
//! Each byte carries seven bits, least significant first, and its top bit is set if another byte
//! follows. In a `Z`, the first byte gives up one bit for the sign. Like Octez, we reject a
//! trailing zero byte, so that each number has exactly one encoding.

use super::DecodeError;
use super::reader::Reader;

const CONTINUATION_BIT: u8 = 0x80;
const SIGN_BIT: u8 = 0x40;

/// Nine bytes of seven bits each hold any non-negative `i64`.
const NATURAL_BITS_MAX: u32 = 63;

/// Reads an `N` of at most 63 bits: an amount, fee, counter or limit.
pub(super) fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<u64, DecodeError> {
    let offset = reader.offset();
    let mut value = 0;
    for shift in (0..NATURAL_BITS_MAX).step_by(7) {
        let byte = reader.u8(field)?;
        if byte == 0 && shift > 0 {
            return Err(not_natural(field, offset));
        }

        value |= u64::from(byte & !CONTINUATION_BIT) << shift;
        if byte & CONTINUATION_BIT == 0 {
            return Ok(value);
        }
    }

    let problem = format!("is above {}", i64::MAX);
    Err(DecodeError::field(field, offset, problem))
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
