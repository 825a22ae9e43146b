//! The requests that the signer serves, and their replies.
//!
//! Followers forward requests to the leader unchanged, so these types are part of the peer
//! protocol. The order of their variants and fields must not change.

mod client_address;
pub mod reply;

pub use client_address::ClientAddress;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use rules::policy::{FencingRequest, PossessionRequest, Requester};
use serde::{Deserialize, Serialize};
use tezos::message::{ConsensusMessage, SignableMessage};
use tezos::{Digest, Kind, PublicKeyHash, Signature};

/// Anything that a key can be asked to sign.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SignerRequest {
    /// `POST /keys/<pkh>`
    Sign(SignRequest),
    /// `GET /bls_prove_possession/<pkh>`, or an operator's request for a proof
    Prove(PossessionRequest),
    /// A fencing order for a cluster that was replaced by a recovery. Only nodes request these.
    Stop(FencingRequest),
}

/// A request to sign a message.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignRequest {
    pub key: PublicKeyHash,
    /// The undecoded message, starting with its magic byte.
    pub bytes: Vec<u8>,
    /// The `authentication` query parameter: the client's signature over the key and the message.
    pub authentication: Option<String>,
    /// The `version` query parameter: the signature version that the client expects.
    pub version: Option<u8>,
    /// Whether the request arrived on a listener that serves only keys with request authentication.
    /// The leader enforces this, because a follower's copy of the policy may be stale.
    pub authorized_only: bool,
}

/// A leader's request for a shareholder's partial signatures with a threshold key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartialSignRequest {
    /// The baker's original request, which the shareholder authenticates for itself.
    pub request: SignRequest,
    /// The index of the log entry that granted the message.
    pub entry: u64,
    /// The IDs of the splits from which the leader holds a share. Shares from different splits of a
    /// key can't be combined.
    pub splits: BTreeSet<Digest>,
}

/// One node's partial signatures, keyed by split ID.
pub type PartialsBySplit = BTreeMap<Digest, Signature>;

impl SignerRequest {
    /// Decodes a consensus message for a report about a request that may never have been decided.
    pub(crate) fn decode_consensus(&self) -> Option<ConsensusMessage> {
        match SignableMessage::decode(self.key().curve(), self.bytes().to_vec()) {
            Ok(SignableMessage::Consensus(message)) => Some(message),
            Ok(SignableMessage::Operation(_)) | Err(_) => None,
        }
    }

    pub const fn key(&self) -> PublicKeyHash {
        match self {
            Self::Sign(sign) => sign.key,
            Self::Prove(prove) => prove.key,
            Self::Stop(stop) => stop.key,
        }
    }

    /// Returns whether this came from the admin socket.
    pub(crate) const fn is_from_operator(&self) -> bool {
        match self {
            Self::Prove(prove) => !matches!(prove.requester, Requester::Client { .. }),
            Self::Sign(_) | Self::Stop(_) => false,
        }
    }

    /// Returns the request type for logs and metrics, judging a message only by its magic byte.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Prove(_) => "possession",
            Self::Stop(_) => "stop_order",
            Self::Sign(sign) => match self.consensus_kind() {
                Some(kind) => kind.name(),
                None if sign.bytes.first() == Some(&0x03) => "operation",
                None => "unread",
            },
        }
    }

    /// Returns the consensus message that the magic byte indicates, even if the rest is malformed.
    pub(crate) fn consensus_kind(&self) -> Option<Kind> {
        match self.bytes().first()? {
            0x11 => Some(Kind::Block),
            0x12 => Some(Kind::Preattestation),
            0x13 => Some(Kind::Attestation),
            _ => None,
        }
    }

    /// Returns the Tezos message to sign, or an empty slice for other request types.
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Sign(sign) => &sign.bytes,
            Self::Prove(_) | Self::Stop(_) => &[],
        }
    }
}

// Omits the message and its authentication, which must never reach the log.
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
