//! Decodes the messages that a baker asks to sign.
//!
//! The layouts are those of the Octez protocols in [`PROTOCOLS`] (`block_header_repr.ml`,
//! `operation_repr.ml`, `fitness_repr.ml` of each). A message is decoded to its last byte, and refused if
//! any part of it is not as expected: a signer that misreads a level signs twice.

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

/// The protocols whose layouts this version knows. `docs/dev/messages.md` has the details.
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
/// **Invariant:** the fields, the digest and the bytes belong to one message. Only
/// [`SignableMessage::decode`] creates a value, and nothing changes it.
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
    /// Returns an error if any part of the message is not as expected. The baker gets its text.
    pub fn decode(curve: Curve, bytes: Vec<u8>) -> Result<Self, DecodeError> {
        if bytes.is_empty() {
            return Err(DecodeError::Empty);
        }
        let mut reader = Reader::new(&bytes);
        let header = match reader.u8("magic byte")? {
            0x11 => block::read(&mut reader)?,
            0x12 => consensus_operation::read(&mut reader, Kind::Preattestation, curve)?,
            0x13 => consensus_operation::read(&mut reader, Kind::Attestation, curve)?,
            0x03 => {
                let contents = operation::read(reader)?;
                return Ok(Self::Operation(Operation::new(contents, bytes)));
            }
            magic => {
                let since = "which no protocol since 012 has; this version knows";
                let reason = match magic {
                    0x01 => format!("an Emmy block, {since} {PROTOCOLS}"),
                    0x02 => format!("an Emmy endorsement, {since} {PROTOCOLS}"),
                    0x04 => "a signer authentication request".to_owned(),
                    0x05 => "packed Micheline".to_owned(),
                    _ => format!("known are 0x03, 0x11, 0x12 and 0x13, of {PROTOCOLS}"),
                };
                return Err(DecodeError::Magic { magic, reason });
            }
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

    /// Returns the whole message.
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Consensus(consensus) => consensus.bytes(),
            Self::Operation(operation) => operation.bytes(),
        }
    }
}

impl ConsensusMessage {
    /// Returns the kind.
    pub const fn kind(&self) -> Kind {
        self.header.kind
    }

    /// Returns the chain.
    pub const fn chain(&self) -> ChainId {
        self.header.chain
    }

    /// Returns the level and round. The round of a block is that of its fitness, not its payload round.
    pub const fn level_round(&self) -> LevelRound {
        self.header.level_round
    }

    /// Returns the BLAKE2b-256 hash of the whole message.
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the whole message.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns whether this is a preattestation or attestation in the layout of tz4 keys (tags 40 and 41),
    /// which has no committee slot. A companion key signs nothing else.
    #[must_use]
    pub const fn bls_mode(&self) -> bool {
        self.header.bls_mode
    }
}
