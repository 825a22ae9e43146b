//! The version numbers of the log format.

/// The newest log format that this version can read and apply.
pub const FORMAT: u16 = 4;

/// The format that this version raises every cluster to.
///
/// **Invariant:** the [oldest supported version](crate::names::Version::oldest_supported) reads it. A
/// node shuts down at an entry that it can't read, so a newer one would prevent a rollback.
pub const WRITTEN_FORMAT: u16 = 4;

/// The first format that supports [`SignatureMode::Auto`](crate::state::SignatureMode::Auto).
pub const AUTO_MODE_FORMAT: u16 = 4;

/// The first format in which an entry identifies which of a key's bakers sent the request.
pub const REDUNDANT_BAKERS_FORMAT: u16 = 3;

/// The first format that records the clusters that this one has replaced.
pub(crate) const LOST_CLUSTER_FORMAT: u16 = 2;

/// The format of a new cluster. Stored entries contain this number, so it must never change.
pub const INITIAL_FORMAT: u16 = 1;

/// The format of a state that was converted from pre-release build 5d0fd31.
pub(crate) const PRE_RELEASE_FORMAT: u16 = 0;
