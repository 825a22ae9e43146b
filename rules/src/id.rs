//! The identifiers of nodes and clusters.
//!
//! Both types serialize exactly like the value that they wrap, because they are part of stored
//! formats and peer messages. `Debug` also prints the bare value, because logs and error messages
//! use it to show sets of IDs.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use hex::{FromHex as _, FromHexError};
use serde::{Deserialize, Serialize};

/// Identifies a node within its cluster. IDs start at 1 and are never reused, so the default of 0
/// doesn't belong to any member.
#[derive(Clone, Copy, Default, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

// openraft's storage test suite requires this conversion.
impl From<u64> for NodeId {
    fn from(number: u64) -> Self {
        Self(number)
    }
}

impl FromStr for NodeId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        text.parse().map(Self)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// Identifies a cluster by a hash of its founding members.
///
/// It's displayed and parsed as 32 hexadecimal digits. That form must not change, because
/// [fencing orders](crate::fencing) sign it.
#[derive(Clone, Copy, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(transparent)]
pub struct ClusterId(pub [u8; 16]);

impl FromStr for ClusterId {
    type Err = FromHexError;

    fn from_str(text: &str) -> Result<Self, FromHexError> {
        <[u8; 16]>::from_hex(text).map(Self)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&hex::encode(self.0))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}
