//! Runs a PKCS#11 module in a separate process.
//!
//! ```text
//!  node ── parent ══ socket pair ══ child ── PKCS#11 module ── HSM
//!          deadlines, PIN, restarts       sessions, handles
//! ```
//!
//! A vendor's library may hang, crash or corrupt memory, and a thread that hangs in it cannot be
//! stopped. So no node loads one: a [`child`] process does. The [`parent`] sends it requests with a
//! deadline, and replaces it if it is late or has ended.
//!
//! **Invariant:** this crate decides nothing about what may be signed, and releases no signature.
//! The node sends the digest of the message that its grant owns, and verifies the signature.

pub mod child;
mod curve;
mod error;
mod key_copy;
pub mod parent;
mod protocol;
mod token;
mod uri;

pub use error::{HsmError, HsmErrorKind};
pub use key_copy::{CopyRequest, WrappedKey};
pub use token::{FoundKey, KeyName, NewKey, Pin, PinState, SealingMechanism, Token, TokenName};
pub use uri::{ParseUriError, Uri};
