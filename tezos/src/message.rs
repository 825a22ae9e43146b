//! Decodes the messages that a baker asks to have signed.
//!
//! The layouts are those of the Octez protocols listed in [`PROTOCOLS`], and `docs/dev/messages.md`
//! names their sources. Decoding is deliberately strict, because a signer that misreads a level can
//! double sign. The exception is a block's protocol data, on which no decision depends.
//!
//! Fixed-width integers are big-endian. Levels and rounds are signed 32-bit integers and must not
//! be negative.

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
pub use protocols::{PROTOCOLS, is_known_protocol, needs_registration_proof};
pub use signable::{ConsensusMessage, SignableMessage};
