//! Reads the fields of a message in order, and remembers where each one starts.
//!
//! **Invariant:** nothing is read past the end, and no memory is allocated for a length before that many
//! bytes are there.

use super::DecodeError;
use crate::{Curve, PublicKey, PublicKeyHash};

const KNOWN_CURVES: &str = "the curves 0 (tz1) to 3 (tz4)";

#[derive(Debug)]
pub(super) struct Reader<'a> {
    rest: &'a [u8],
    offset: usize,
}

impl<'a> Reader<'a> {
    pub(super) const fn new(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            offset: 0,
        }
    }

    /// Returns where the next field starts.
    pub(super) const fn offset(&self) -> usize {
        self.offset
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn slice(
        &mut self,
        field: &'static str,
        count: usize,
    ) -> Result<&'a [u8], DecodeError> {
        let Some((taken, rest)) = self.rest.split_at_checked(count) else {
            return Err(DecodeError::Truncated {
                field,
                offset: self.offset,
                missing: count.saturating_sub(self.rest.len()),
            });
        };
        self.rest = rest;
        self.offset = self.offset.saturating_add(count);
        Ok(taken)
    }

    pub(super) fn array<const N: usize>(
        &mut self,
        field: &'static str,
    ) -> Result<[u8; N], DecodeError> {
        let mut array = [0; N];
        array.copy_from_slice(self.slice(field, N)?);
        Ok(array)
    }

    pub(super) fn u8(&mut self, field: &'static str) -> Result<u8, DecodeError> {
        self.array(field).map(|[byte]| byte)
    }

    pub(super) fn u32(&mut self, field: &'static str) -> Result<u32, DecodeError> {
        self.array(field).map(u32::from_be_bytes)
    }

    /// Reads a level, a round or a voting period: a signed 32-bit number that is not negative.
    pub(super) fn non_negative<T: TryFrom<u32>>(
        &mut self,
        field: &'static str,
    ) -> Result<T, DecodeError> {
        let offset = self.offset;
        T::try_from(self.u32(field)?)
            .map_err(|_above_i32_max| DecodeError::field(field, offset, "is negative"))
    }

    /// Reads an optional field: 0x00 if it is absent, or 0xff and the field.
    pub(super) fn optional<T>(
        &mut self,
        field: &'static str,
        read: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        let offset = self.offset;
        match self.u8(field)? {
            0x00 => Ok(None),
            0xff => read(self).map(Some),
            found => {
                let problem = format!("starts with 0x{found:02X}, not with 0x00 (absent) or 0xFF");
                Err(DecodeError::field(field, offset, problem))
            }
        }
    }

    /// Reads a 32-bit length and that many bytes.
    pub(super) fn length_prefixed(&mut self, field: &'static str) -> Result<&'a [u8], DecodeError> {
        let length = self.u32(field)?;
        self.slice(field, usize::try_from(length).unwrap_or(usize::MAX))
    }

    pub(super) fn public_key_hash(
        &mut self,
        field: &'static str,
    ) -> Result<PublicKeyHash, DecodeError> {
        let offset = self.offset;
        let bytes: [u8; PublicKeyHash::LEN] = self.array(field)?;
        PublicKeyHash::from_bytes(&bytes).map_err(|_unknown_curve| {
            let [found, ..] = bytes;
            DecodeError::unknown(field, offset, found, KNOWN_CURVES)
        })
    }

    /// Reads the tag of a curve and a public key.
    pub(super) fn public_key(&mut self) -> Result<PublicKey, DecodeError> {
        let (field, offset) = ("public key", self.offset);
        let found = self.u8(field)?;
        let curve = Curve::from_code(found)
            .map_err(|_unknown| DecodeError::unknown(field, offset, found, KNOWN_CURVES))?;
        PublicKey::from_raw(curve, self.slice(field, curve.public_key_len())?).map_err(
            |_not_a_point| {
                DecodeError::field(field, offset, format!("is not a {curve} public key"))
            },
        )
    }

    /// Checks that the message ends here.
    pub(super) const fn finish(self) -> Result<(), DecodeError> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(DecodeError::Trailing {
                offset: self.offset,
                count: self.rest.len(),
            })
        }
    }
}
