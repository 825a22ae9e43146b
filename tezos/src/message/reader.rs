//! A cursor for decoding untrusted messages. Each read takes the field's name, so that an error can
//! say which field is invalid and where it starts.
//!
//! **Invariant:** the reader never reads past the end of the input, and never allocates memory
//! based on a length prefix.

use super::DecodeError;
use crate::{Curve, PublicKey, PublicKeyHash, TextPrefixes};

/// Takes the place of the curve tag in a tza address, which belongs to a stateful account.
pub(super) const TZA_TAG: u8 = 255;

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

    /// Returns the position of the next field, counted from the start of the message.
    pub(super) const fn offset(&self) -> usize {
        self.offset
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Returns the next byte without consuming it.
    pub(super) const fn peek(&self) -> Option<u8> {
        self.rest.first().copied()
    }

    /// Consumes the next `count` bytes.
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

    /// Consumes all remaining bytes.
    pub(super) fn rest(
        &mut self,
        field: &'static str,
        len_max: usize,
    ) -> Result<&'a [u8], DecodeError> {
        if self.rest.len() > len_max {
            let problem = format!("is longer than {len_max} bytes");
            return Err(DecodeError::field(field, self.offset, problem));
        }
        self.slice(field, self.rest.len())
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
            let [tag, ..] = bytes;
            unsupported_curve(field, offset, tag)
        })
    }

    /// Reads a curve tag followed by a public key on that curve.
    pub(super) fn public_key(&mut self) -> Result<PublicKey, DecodeError> {
        const FIELD: &str = "public key";

        let offset = self.offset;
        let tag = self.u8(FIELD)?;
        let curve =
            Curve::from_code(tag).map_err(|_unknown| unsupported_curve(FIELD, offset, tag))?;

        let raw = self.slice(FIELD, curve.public_key_len())?;
        PublicKey::from_raw(curve, raw).map_err(|_invalid| {
            DecodeError::field(FIELD, offset, format!("is not a {curve} public key"))
        })
    }

    /// Checks that no bytes are left over.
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

fn unsupported_curve(field: &'static str, offset: usize, tag: u8) -> DecodeError {
    if tag == TZA_TAG {
        return DecodeError::StatefulAccount;
    }
    match TextPrefixes::unsupported_type_of_tag(tag) {
        Some(key_type) => DecodeError::UnsupportedKey {
            field,
            offset,
            key_type,
        },
        None => DecodeError::unknown(field, offset, tag, "a curve tag from 0 (tz1) to 3 (tz4)"),
    }
}
