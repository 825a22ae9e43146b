//! Decoded messages, and the choice of a decoder by magic byte.
//!
//! | Byte | Message | Supported |
//! |---|---|---|
//! | `0x01`, `0x02` | Emmy consensus messages (protocol 011 and earlier) | No |
//! | `0x03` | Generic operation | Yes |
//! | `0x04` | Request authentication | No |
//! | `0x05` | Packed Micheline | No |
//! | `0x11` | Tenderbake block | Yes |
//! | `0x12` | Preattestation | Yes |
//! | `0x13` | Attestation, with or without DAL content | Yes |
//! | Any other | Unknown | No |

use super::header::{Header, Kind};
use super::reader::Reader;
use super::{DecodeError, Operation, block, consensus_operation, operation};
use crate::{ChainId, Curve, Digest, LevelRound};

// The first byte of a message, its "magic byte", identifies its type.
const OPERATION_MAGIC: u8 = 0x03;
const BLOCK_MAGIC: u8 = 0x11;
pub(super) const PREATTESTATION_MAGIC: u8 = 0x12;
const ATTESTATION_MAGIC: u8 = 0x13;

/// A message that can be signed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum SignableMessage {
    /// A block, preattestation or attestation.
    Consensus(ConsensusMessage),
    /// One or more operations, magic byte 0x03.
    Operation(Operation),
}

/// A block, preattestation or attestation.
///
/// **Invariant:** the decoded fields and the digest always match the bytes, because the type is
/// immutable and only [`SignableMessage::decode`] constructs it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ConsensusMessage {
    header: Header,
    digest: Digest,
    bytes: Vec<u8>,
}

impl SignableMessage {
    /// Decodes a message for a key of `curve`, starting with its magic byte.
    ///
    /// # Errors
    /// Returns an error if the message is malformed or of an unsupported type.
    pub fn decode(curve: Curve, bytes: Vec<u8>) -> Result<Self, DecodeError> {
        if bytes.is_empty() {
            return Err(DecodeError::Empty);
        }

        let mut reader = Reader::new(&bytes);
        let header = match reader.u8("magic byte")? {
            BLOCK_MAGIC => block::read(&mut reader)?,
            PREATTESTATION_MAGIC => {
                consensus_operation::read(&mut reader, Kind::Preattestation, curve)?
            }
            ATTESTATION_MAGIC => consensus_operation::read(&mut reader, Kind::Attestation, curve)?,
            OPERATION_MAGIC => {
                let contents = operation::read(reader)?;
                return Ok(Self::Operation(Operation::new(contents, bytes)));
            }
            magic => return Err(DecodeError::unsupported_magic(magic)),
        };
        reader.finish()?;

        Ok(Self::Consensus(ConsensusMessage {
            header,
            digest: Digest::of(&bytes),
            bytes,
        }))
    }

    /// Returns the BLAKE2b-256 hash of the whole message.
    pub const fn digest(&self) -> Digest {
        match self {
            Self::Consensus(consensus) => consensus.digest(),
            Self::Operation(operation) => operation.digest(),
        }
    }

    /// Returns the bytes to sign, including the magic byte.
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Consensus(consensus) => consensus.bytes(),
            Self::Operation(operation) => operation.bytes(),
        }
    }
}

impl ConsensusMessage {
    /// Returns whether this is a block, a preattestation or an attestation.
    pub const fn kind(&self) -> Kind {
        self.header.kind
    }

    /// Returns the chain on which the signature will be valid.
    pub const fn chain(&self) -> ChainId {
        self.header.chain
    }

    /// Returns the level and round. For a block, this is the round in its fitness rather than its
    /// payload round.
    pub const fn level_round(&self) -> LevelRound {
        self.header.level_round
    }

    /// Returns the BLAKE2b-256 hash of the whole message.
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the bytes to sign, including the magic byte.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns whether this is a preattestation or attestation in the layout of tz4 keys (tags 40
    /// and 41), which has no committee slot. A companion key signs only such attestations.
    #[must_use]
    pub const fn bls_mode(&self) -> bool {
        self.header.bls_mode
    }
}
