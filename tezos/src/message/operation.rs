//! Messages with operations.

use super::DecodeError;
use super::content::Content;
use super::reader::Reader;
use crate::Digest;

/// One or more operations in one message. They have no level and round, and no chain id: the branch ties
/// them to a chain.
///
/// **Invariant:** the contents, the digest and the bytes belong to one message. Only
/// [`SignableMessage::decode`](super::SignableMessage::decode) creates a value, and nothing changes it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Operation {
    contents: Vec<Content>,
    digest: Digest,
    bytes: Vec<u8>,
}

/// Reads what follows the magic byte, to the end of the message.
pub(super) fn read(mut reader: Reader<'_>) -> Result<Vec<Content>, DecodeError> {
    reader.slice("branch", 32)?;
    let mut contents = Vec::new();
    while !reader.is_empty() {
        contents.push(Content::read(&mut reader)?);
    }
    let not_manager = contents.iter().find(|content| !content.is_manager());
    match not_manager {
        _ if contents.is_empty() => Err(DecodeError::NoContent),
        Some(content) if contents.len() > 1 => Err(DecodeError::NotAlone {
            name: content.name(),
            count: contents.len(),
        }),
        Some(_) | None => Ok(contents),
    }
}

impl Operation {
    pub(super) fn new(contents: Vec<Content>, bytes: Vec<u8>) -> Self {
        Self {
            contents,
            digest: Digest::of(&bytes),
            bytes,
        }
    }

    /// Returns the operations in their order. There is at least one.
    pub fn contents(&self) -> &[Content] {
        &self.contents
    }

    /// Returns the BLAKE2b-256 hash of the whole message.
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the whole message.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}
