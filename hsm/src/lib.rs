//! Runs a PKCS#11 module in a separate process.
//!
//! ```text
//!  node ── parent ══ socket pair ══ child ── PKCS#11 module ── HSM
//!          deadlines, PIN, restarts       sessions, handles
//! ```
//!
//! A vendor's library can hang, crash or corrupt memory, and a thread that is stuck inside it can't
//! be stopped. The node therefore leaves loading it to a [`child`], the *module process*. The
//! [`parent`] gives each request a deadline, and replaces the child if it exits or stops
//! responding.
//!
//! As in PKCS#11, a *module* is the vendor's library, and a *token* is a device or partition that
//! holds keys. Use [`parent::Module`] to sign, and [`parent::Ceremony`] to manage keys.
//!
//! **Invariant:** this crate never decides what can be signed, and releases no signatures. The node
//! sends it the digest of the message in a grant, and verifies the result.

pub mod child;
mod curve;
mod error;
mod key_copy;
pub mod parent;
mod protocol;
mod random;
mod token;
mod uri;

pub use error::{HsmError, HsmErrorKind};
pub use key_copy::{CopyRequest, WrappedKey};
pub use token::{FoundKey, KeyName, NewKey, Pin, PinState, SealingMechanism, Token, TokenName};
pub use uri::{ParseUriError, Uri};
