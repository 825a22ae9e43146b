//! Encodes and decodes everything that is stored or sent between nodes.
//!
//! Frame: `FORMAT (1) | CRC32C (4, little-endian) of FORMAT and body | body`. The body is bincode 2
//! in its standard configuration.
//!
//! bincode goes by position. To change a struct or insert a variant, raise [`FORMAT`]; only a
//! variant at the end keeps old bytes readable. `tests/store/codec.rs` checks the bytes.
//!
//! **Invariant:** no type of openraft is ever serialized, because an alpha version may reorder its
//! fields. [`forms`] has our own form of each.

pub mod forms;
pub mod rpc;

use std::io;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use self::{
    forms::SerdeForm,
    rpc::{Request, Response},
};

/// The format that this version reads and writes: the first byte of every frame.
pub const FORMAT: u8 = 1;

/// The maximum size of a frame in bytes.
pub const MAX_FRAME: usize = 4 << 20;

const HEADER_LEN: usize = 5;

/// An error while encoding or decoding a frame.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The frame is larger than [`MAX_FRAME`].
    #[error("the frame has {0} bytes, the maximum is {MAX_FRAME}")]
    TooLarge(usize),
    /// The frame is shorter than its header.
    #[error("the frame has only {0} bytes")]
    Short(usize),
    /// Another version wrote the frame.
    #[error("format {0} is unknown, and this version reads format {FORMAT}")]
    Format(u8),
    /// The bytes have changed.
    #[error("checksum mismatch")]
    Checksum,
    /// The body is not a value of the expected type.
    #[error("invalid body: {0}")]
    Body(String),
    /// There are bytes after the value.
    #[error("there are {0} bytes after the value")]
    Trailing(usize),
    /// openraft refuses the membership.
    #[error("invalid membership: {0}")]
    Membership(String),
}

impl From<CodecError> for io::Error {
    fn from(error: CodecError) -> Self {
        Self::other(error)
    }
}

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
    let [one, two, three, four] = checksum(body);
    header.copy_from_slice(&[FORMAT, one, two, three, four]);
    Ok(frame)
}

/// Decodes a frame.
pub fn decode<T: DeserializeOwned>(frame: &[u8]) -> Result<T, CodecError> {
    let body = verify(frame)?;
    let (value, used) = bincode::serde::decode_from_slice(body, config())
        .map_err(|error| CodecError::Body(error.to_string()))?;
    match body.len().saturating_sub(used) {
        0 => Ok(value),
        rest => Err(CodecError::Trailing(rest)),
    }
}

/// Checks the size, format and checksum of a frame, and returns its body.
pub fn verify(frame: &[u8]) -> Result<&[u8], CodecError> {
    if frame.len() > MAX_FRAME {
        return Err(CodecError::TooLarge(frame.len()));
    }
    let (header, body) = frame
        .split_at_checked(HEADER_LEN)
        .ok_or(CodecError::Short(frame.len()))?;
    match header {
        [FORMAT, sum @ ..] if *sum == checksum(body) => Ok(body),
        [FORMAT, ..] => Err(CodecError::Checksum),
        [other, ..] => Err(CodecError::Format(*other)),
        [] => Err(CodecError::Short(frame.len())),
    }
}

/// Encodes a type of openraft as a frame.
pub fn encode_form<T: SerdeForm>(value: &T) -> Result<Vec<u8>, CodecError> {
    encode(&value.to_form())
}

/// Decodes a type of openraft from a frame.
pub fn decode_form<T: SerdeForm>(frame: &[u8]) -> Result<T, CodecError> {
    T::from_form(decode(frame)?)
}

/// Serializes a field of an openraft type in its form, with `#[serde(with = "as_form")]`.
pub mod as_form {
    use super::{Deserialize, SerdeForm, Serialize};
    use serde::{Deserializer, Serializer, de::Error as _};

    /// Serializes the form of a value.
    pub fn serialize<T: SerdeForm, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        value.to_form().serialize(serializer)
    }

    /// Deserializes a value from its form.
    pub fn deserialize<'de, T: SerdeForm, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
        T::from_form(T::Form::deserialize(from)?).map_err(D::Error::custom)
    }
}

/// Returns the CRC32C checksum of several pieces in order.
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
