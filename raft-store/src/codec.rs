//! Encodes and decodes everything that is stored or sent between nodes.
//!
//! Each value becomes a *frame*, whose body is bincode 2 in its standard configuration:
//!
//! ```text
//! FORMAT (1) | CRC32C of FORMAT and the body (4, little-endian) | body
//! ```
//!
//! bincode identifies fields and variants by position. Appending an enum variant keeps old data
//! readable, but changing a struct or inserting a variant requires a new [`FORMAT`].
//! `tests/store/codec.rs` compares the encodings with golden bytes.
//!
//! **Invariant:** openraft's types are never serialized directly, because a new release could
//! reorder their fields. [`forms`] and [`rpc`] define our own representation of each.

mod error;
pub mod forms;
mod limits;
pub mod rpc;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use self::forms::Form;
pub use self::{
    error::{CodecError, NewerFormat},
    forms::SerdeForm,
    limits::{FORMAT, MAX_FRAME},
    rpc::{AppendResponse, Request, Response},
};
use crate::types::LogId;

const HEADER_LEN: usize = 5;

/// Encodes a value as a frame.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    let mut frame = vec![0; HEADER_LEN];
    bincode::serde::encode_into_std_write(value, &mut frame, config())
        .map_err(|error| CodecError::Body(error.to_string()))?;

    let size = frame.len();
    let (header, body) = frame
        .split_at_mut_checked(HEADER_LEN)
        .ok_or(CodecError::Short(size))?;
    if size > MAX_FRAME {
        return Err(CodecError::TooLarge(size));
    }

    let [crc0, crc1, crc2, crc3] = checksum(body);
    header.copy_from_slice(&[FORMAT, crc0, crc1, crc2, crc3]);
    Ok(frame)
}

/// Verifies and decodes a frame, which must contain exactly one value.
pub fn decode<T: DeserializeOwned>(frame: &[u8]) -> Result<T, CodecError> {
    let body = verify(frame)?;
    let (value, used) = bincode::serde::decode_from_slice(body, config())
        .map_err(|error| CodecError::Body(error.to_string()))?;

    match body.len().saturating_sub(used) {
        0 => Ok(value),
        trailing => Err(CodecError::Trailing(trailing)),
    }
}

/// Returns the log format of the proposal in an encoded entry, even if this version can't decode
/// the rest of it. Returns `None` if the frame is invalid or holds no proposal.
pub(crate) fn proposal_format(frame: &[u8]) -> Option<u16> {
    /// The start of a [`forms::PayloadForm`]. Every proposal begins with its format.
    #[derive(Deserialize)]
    enum PayloadPrefix {
        Blank,
        Normal(u16),
    }

    let body = verify(frame).ok()?;
    let ((_log_id, payload), _used): ((Form<LogId>, PayloadPrefix), _) =
        bincode::serde::decode_from_slice(body, config()).ok()?;
    match payload {
        PayloadPrefix::Blank => None,
        PayloadPrefix::Normal(format) => Some(format),
    }
}

/// Checks the size, format and checksum of a frame, and returns its body.
pub fn verify(frame: &[u8]) -> Result<&[u8], CodecError> {
    if frame.len() > MAX_FRAME {
        return Err(CodecError::TooLarge(frame.len()));
    }

    verify_any_size(frame)
}

/// Like [`verify`], but without the size limit.
pub(crate) fn verify_any_size(frame: &[u8]) -> Result<&[u8], CodecError> {
    let (&[format, sum @ ..], body) = frame
        .split_first_chunk::<HEADER_LEN>()
        .ok_or(CodecError::Short(frame.len()))?;

    let has_our_checksum = sum == checksum(body);
    match (format == FORMAT, has_our_checksum) {
        (true, true) => Ok(body),
        // The checksum covers the format, so if it matches ours, only the first byte has changed.
        (true, false) | (false, true) => Err(CodecError::Checksum),
        (false, false) => Err(CodecError::unexpected_format(format)),
    }
}

/// Encodes an openraft type as a frame.
pub fn encode_form<T: SerdeForm>(value: &T) -> Result<Vec<u8>, CodecError> {
    encode(&value.to_form())
}

/// Decodes an openraft type from a frame.
pub fn decode_form<T: SerdeForm>(frame: &[u8]) -> Result<T, CodecError> {
    T::from_form(decode(frame)?)
}

/// Lets a serialized struct contain an openraft type, using `#[serde(with = "as_form")]`.
pub mod as_form {
    use super::{Deserialize, SerdeForm, Serialize};
    use serde::{Deserializer, Serializer, de::Error as _};

    pub fn serialize<T: SerdeForm, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        value.to_form().serialize(serializer)
    }

    pub fn deserialize<'de, T: SerdeForm, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        T::from_form(T::Form::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// Returns the CRC32C of the concatenation of `pieces`.
pub(crate) fn checksum_of<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> u32 {
    pieces.into_iter().fold(0, crc32c::crc32c_append)
}

fn checksum(body: &[u8]) -> [u8; 4] {
    checksum_of([&[FORMAT], body]).to_le_bytes()
}

/// bincode checks the limit only when it decodes; [`encode`] checks the size itself.
fn config() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<MAX_FRAME>()
}
