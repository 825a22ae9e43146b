//! Requests to the signer. A follower forwards them to the leader unchanged.

mod client_address;
pub mod reply;

pub use client_address::ClientAddress;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use rules::policy::{ProveRequest, StopRequest};
use serde::{Deserialize, Serialize};
use tezos::{Digest, PublicKeyHash, Signature};

/// A request to the signer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SignerRequest {
    /// `POST /keys/<pkh>`
    Sign(SignRequest),
    /// `GET /bls_prove_possession/<pkh>`
    Prove(ProveRequest),
    /// The order that stops a lost cluster. Only nodes ask for it.
    Stop(StopRequest),
}

/// A request to sign a message.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignRequest {
    /// The key that is to sign.
    pub key: PublicKeyHash,
    /// The whole message.
    pub bytes: Vec<u8>,
    /// The `authentication` parameter.
    pub authentication: Option<String>,
    /// The `version` parameter.
    pub version: Option<u8>,
    /// Whether the listener serves only keys that have authorized keys. The leader checks it,
    /// because a follower may not know the latest ones.
    pub authorized_only: bool,
}

/// A leader's request for another node's part of a signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRequest {
    /// What the baker has sent.
    pub request: SignRequest,
    /// The index of the entry that granted it.
    pub entry: u64,
    /// The splits of the key that the leader has a share of.
    pub splits: BTreeSet<Digest>,
}

/// The parts of one node, by the id of their split.
pub type Parts = BTreeMap<Digest, Signature>;

impl SignerRequest {
    /// Returns the key that is to sign.
    pub const fn key(&self) -> PublicKeyHash {
        match self {
            Self::Sign(sign) => sign.key,
            Self::Prove(prove) => prove.key,
            Self::Stop(stop) => stop.key,
        }
    }

    /// Returns the kind of the message by its first byte, for logs and metrics.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Prove(_) => "possession",
            Self::Stop(_) => "stop_order",
            Self::Sign(sign) => match sign.bytes.first() {
                Some(0x11) => "block",
                Some(0x12) => "preattestation",
                Some(0x13) => "attestation",
                Some(0x03) => "operation",
                Some(_) | None => "unread",
            },
        }
    }

    /// Returns the bytes of a message of Tezos; none for the others.
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Sign(sign) => &sign.bytes,
            Self::Prove(_) | Self::Stop(_) => &[],
        }
    }
}

/// Leaves out the message, since this may be logged.
impl fmt::Debug for SignRequest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("SignRequest")
            .field("key", &self.key)
            .field("bytes", &self.bytes.len())
            .field("authenticated", &self.authentication.is_some())
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}
