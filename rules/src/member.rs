//! How a cluster member is reached and identified.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::names::Address;

/// The address and identity of a node, as stored in the Raft membership.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Member {
    /// The address on which the node accepts peer connections.
    #[serde(deserialize_with = "Address::stored")]
    pub address: Address,
    /// The node's identity, which stays the same if its address changes.
    pub fingerprint: Fingerprint,
}

/// The SHA-256 hash of a node's public TLS key.
///
/// `quorate init` creates the key together with the data directory, so a node that has lost its
/// data comes back with a different fingerprint and can't pose as the same voter.
#[derive(Clone, Copy, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Fingerprint(pub [u8; 32]);

/// The input isn't 64 hexadecimal digits with an optional `sha256:` prefix.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("invalid fingerprint {found:?}; expected sha256: followed by 64 hexadecimal digits")]
pub struct ParseFingerprintError {
    /// The rejected input.
    pub found: String,
}

impl FromStr for Fingerprint {
    type Err = ParseFingerprintError;

    fn from_str(text: &str) -> Result<Self, ParseFingerprintError> {
        let digits = text.trim_prefix("sha256:");
        let mut bytes = [0; 32];
        match hex::decode_to_slice(digits, &mut bytes) {
            Ok(()) => Ok(Self(bytes)),
            Err(_) => Err(ParseFingerprintError {
                found: text.to_owned(),
            }),
        }
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", hex::encode(self.0))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Fingerprint {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Fingerprint {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            String::deserialize(deserializer)?
                .parse()
                .map_err(serde::de::Error::custom)
        } else {
            Deserialize::deserialize(deserializer).map(Self)
        }
    }
}
