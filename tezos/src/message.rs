//! Decodes the messages that a baker asks to have signed.
//!
//! The layouts follow `block_header_repr.ml`, `operation_repr.ml` and `fitness_repr.ml` in the
//! Octez protocols listed in [`PROTOCOLS`]. Decoding is deliberately strict, because a signer that
//! misreads a level can double sign. The exception is a block's protocol data, on which no decision
//! depends.

mod block;
mod consensus_operation;
mod content;
mod error;
mod header;
mod name;
mod natural;
mod operation;
mod preattestation;
mod protocols;
mod reader;
mod signable;
mod transaction;

pub use content::Content;
pub use error::DecodeError;
pub use header::Kind;
pub use name::{Ballot, OperationName};
pub use operation::Operation;
pub use preattestation::Preattestation;
pub use protocols::{PROTOCOLS, is_known_protocol};
pub use signable::{ConsensusMessage, SignableMessage};
