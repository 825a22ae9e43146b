//! Decodes the messages that a baker asks to have signed.
//!
//! The layouts follow `block_header_repr.ml`, `operation_repr.ml` and `fitness_repr.ml` in the
//! Octez protocols listed in [`PROTOCOLS`]. Decoding is deliberately strict: every byte must be
//! accounted for, because a signer that misreads a level can double sign.

mod block;
mod consensus_operation;
mod content;
mod error;
mod name;
mod natural;
mod operation;
mod preattestation;
mod reader;
mod transaction;

pub use content::Content;
pub use error::DecodeError;
pub use name::{Ballot, OperationName};
pub use operation::Operation;
pub use preattestation::Preattestation;

use crate::coded_enum::coded_enum;
use crate::{ChainId, Curve, Digest, LevelRound};
use reader::Reader;

// The first byte of a message, its "magic byte", identifies its type.
const OPERATION_MAGIC: u8 = 0x03;
const BLOCK_MAGIC: u8 = 0x11;
const PREATTESTATION_MAGIC: u8 = 0x12;
const ATTESTATION_MAGIC: u8 = 0x13;

/// The protocols whose message layouts this version supports. See `docs/dev/messages.md`.
pub const PROTOCOLS: &str = "023 Seoul, 024 Tallinn and 025 Ushuaia";

/// Returns whether the protocol with this hash is one of [`PROTOCOLS`].
pub fn is_known_protocol(hash: &str) -> bool {
    [
        "PtSeouLouXkxhg39oWzjxDWaCydNfR3RxCUrNe4Q9Ro8BTehcbh",
        "PtTALLiNtPec7mE7yY4m3k26J8Qukef3E3ehzhfXgFZKGtDdAXu",
        "PsUshuai9QapM5TGj1JpuVGkdxz5GykdnEvS6Rh8SUVrARvZLCY",
    ]
    .contains(&hash)
}

coded_enum! {
    /// The kind of a consensus message. A key has a high watermark for each kind.
    pub enum Kind as "kind" known "block, preattestation, attestation" {
        /// A block header, magic byte 0x11.
        Block = 0 "block",
        /// A preattestation, magic byte 0x12.
        Preattestation = 1 "preattestation",
        /// An attestation with or without DAL content, magic byte 0x13.
        Attestation = 2 "attestation",
    }
}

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

/// The fields of a consensus message that decide whether it may be signed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Header {
    kind: Kind,
    chain: ChainId,
    level_round: LevelRound,
    bls_mode: bool,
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
    /// and 41), which has no committee slot. A companion key signs nothing else.
    #[must_use]
    pub const fn bls_mode(&self) -> bool {
        self.header.bls_mode
    }
}
