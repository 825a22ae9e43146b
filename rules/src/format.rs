//! The version numbers of the log format. See [`crate::log_format`] for when each is activated.

/// The newest log format that this version can read and apply.
pub const FORMAT: u16 = 4;

/// The first format that supports [`SignatureMode::Auto`](crate::state::SignatureMode::Auto).
pub const AUTO_MODE_FORMAT: u16 = 4;

/// The first format in which an entry identifies which of a key's bakers sent the request.
pub const REDUNDANT_BAKERS_FORMAT: u16 = 3;
