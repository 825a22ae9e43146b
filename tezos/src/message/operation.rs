//! Decodes messages that contain generic operations, such as transfers and ballots.
//!
//! The magic byte is followed by a 32-byte branch, and then by operations up to the end of the
//! message. Only manager operations can be batched. `content` has the tags and layouts of the
//! operations, and names those that Quorate refuses.

use super::DecodeError;
use super::content::Content;
use super::reader::Reader;
use crate::{Digest, Mutez};

/// A generic operation, or a batch of them.
///
/// Unlike a consensus message, it has no level, round or chain ID. Only its branch, the hash of a
/// recent block, ties it to a chain.
///
/// **Invariant:** the contents and the digest always match the bytes, because the type is immutable
/// and only [`SignableMessage::decode`](super::SignableMessage::decode) constructs it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Operation {
    contents: Vec<Content>,
    digest: Digest,
    bytes: Vec<u8>,
}

/// Reads all operations in a message, starting after the magic byte.
pub(super) fn read(mut reader: Reader<'_>) -> Result<Vec<Content>, DecodeError> {
    reader.slice("branch", 32)?;

    let mut contents = Vec::new();
    while !reader.is_empty() {
        contents.push(Content::read(&mut reader)?);
    }

    if contents.is_empty() {
        return Err(DecodeError::NoContent);
    }
    if contents.len() > 1
        && let Some(unbatchable) = contents.iter().find(|content| !content.is_manager())
    {
        return Err(DecodeError::NotAlone {
            name: unbatchable.name(),
            count: contents.len(),
        });
    }
    Ok(contents)
}

impl Operation {
    pub(super) fn new(contents: Vec<Content>, bytes: Vec<u8>) -> Self {
        Self {
            contents,
            digest: Digest::of(&bytes),
            bytes,
        }
    }

    /// Returns the operations in order. The list is never empty.
    pub fn contents(&self) -> &[Content] {
        &self.contents
    }

    /// Returns the sum of the operations' fees.
    pub fn total_fee(&self) -> Mutez {
        self.contents.iter().filter_map(Content::fee).sum()
    }

    /// Returns the BLAKE2b-256 hash of the whole message.
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the bytes to sign, including the magic byte.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}
