//! Reads numbers of variable length: seven bits in each byte, least significant first, with the top bit set
//! in every byte but the last (`data-encoding`, `N` and `Z`).
//!
//! Like Octez, this refuses a last byte of zero after others, so that each number has one form.

use super::DecodeError;
use super::reader::Reader;

const CONTINUATION_BIT: u8 = 0x80;
const SIGN_BIT: u8 = 0x40;

/// Reads an `N` of at most 63 bits: an amount, fee, counter or limit.
pub(super) fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<(), DecodeError> {
    let offset = reader.offset();
    for count in 1.. {
        let byte = reader.u8(field)?;
        if count > 9 {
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

/// Reads a `Z` that is not negative: the bits of a set of any size.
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
