//! A member of the cluster, and the fingerprint that identifies it.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::names::Address;

/// A member of the cluster.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Member {
    /// `host:port` of the peer listener.
    #[serde(deserialize_with = "Address::stored")]
    pub address: Address,
    /// The hash of the node's TLS key. It identifies the node.
    pub fingerprint: Fingerprint,
}

/// The SHA-256 hash of a node's public TLS key. `quorate init` creates the key together with the
/// data directory, so a node that lost its data has another fingerprint.
#[derive(Clone, Copy, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Fingerprint(pub [u8; 32]);

/// The text is not a fingerprint: 64 hexadecimal digits, with or without `sha256:` before them.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("not a fingerprint: expected sha256: and 64 hexadecimal digits, found {found:?}")]
pub struct ParseFingerprintError {
    /// The text.
    pub found: String,
}

impl FromStr for Fingerprint {
    type Err = ParseFingerprintError;

    fn from_str(text: &str) -> Result<Self, ParseFingerprintError> {
        let mut bytes = [0; 32];
        hex::decode_to_slice(text.strip_prefix("sha256:").unwrap_or(text), &mut bytes).map_err(
            |_not_64_digits| ParseFingerprintError {
                found: text.to_owned(),
            },
        )?;
        Ok(Self(bytes))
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

/// The power supply of the machine, as far as it is known.
// The aliases are the names in the JSON of a node of 4fcf674 that still runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Power {
    /// Not known.
    #[default]
    #[serde(alias = "Unknown")]
    Unknown,
    /// Mains power.
    #[serde(alias = "Mains")]
    Mains,
    /// A battery. A leader transfers leadership.
    #[serde(alias = "Battery")]
    Battery,
    /// A battery that is almost empty. This has the same effect.
    #[serde(alias = "LowBattery")]
    LowBattery,
}

/// The state of the disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskHealth {
    /// No problem.
    #[default]
    Healthy,
    /// Fsyncs take longer than the configured times allow.
    Slow,
    /// There is too little space left to sign.
    Full,
    /// There will soon be too little space left.
    AlmostFull,
}
