//! A node's identity: the key that authenticates it to its peers, and the cluster it belongs to.
//!
//! The key lives in the data directory, so a node that loses its data also loses its identity and
//! can't return as the same voter (R10).

use std::collections::BTreeMap;
use std::{fmt, io};

use ring::digest::{SHA256, digest};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rules::member::{Fingerprint, Member};
use rules::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::codec::{self, CodecError};

/// The DER bytes that precede the key in an Ed25519 `SubjectPublicKeyInfo` (RFC 8410).
const SPKI_PREFIX: [u8; 12] = [
    0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00,
];

/// The DER bytes that precede the seed in an Ed25519 PKCS#8 v2 document (RFC 8410).
const PKCS8_PREFIX: [u8; 16] = [
    0x30, 0x51, 0x02, 0x01, 0x01, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

/// The DER bytes between the seed and the public key in that document.
const PKCS8_PUBLIC_KEY: [u8; 3] = [0x81, 0x21, 0x00];

/// The node's Ed25519 key for TLS connections to its peers.
#[derive(Clone)]
pub struct NodeKey {
    pkcs8: Zeroizing<Vec<u8>>,
    public: [u8; 32],
}

/// The key could not be created or decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not an Ed25519 key in PKCS#8 format")]
pub struct NodeKeyError;

impl NodeKey {
    /// Generates a key from the operating system's random number generator.
    pub fn generate() -> io::Result<Self> {
        let mut seed = Zeroizing::new([0; 32]);
        getrandom::fill(&mut *seed).map_err(io::Error::other)?;
        Self::from_seed(&seed).map_err(io::Error::other)
    }

    /// Derives a key from a seed, which must be secret and random outside of tests.
    pub fn from_seed(seed: &[u8; 32]) -> Result<Self, NodeKeyError> {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed).or(Err(NodeKeyError))?;
        let public = pair.public_key().as_ref();
        let pkcs8 = [&PKCS8_PREFIX[..], seed, &PKCS8_PUBLIC_KEY, public].concat();
        Self::from_pkcs8(Zeroizing::new(pkcs8))
    }

    pub(crate) fn from_pkcs8(pkcs8: Zeroizing<Vec<u8>>) -> Result<Self, NodeKeyError> {
        let pair = Ed25519KeyPair::from_pkcs8(&pkcs8).or(Err(NodeKeyError))?;
        let public = pair
            .public_key()
            .as_ref()
            .try_into()
            .or(Err(NodeKeyError))?;
        Ok(Self { pkcs8, public })
    }

    /// Returns the private key as PKCS#8 v2 DER.
    pub fn pkcs8(&self) -> &[u8] {
        &self.pkcs8
    }

    /// Returns the public key as `SubjectPublicKeyInfo` DER, an RFC 7250 raw public key.
    pub fn spki(&self) -> Vec<u8> {
        [&SPKI_PREFIX[..], &self.public].concat()
    }

    pub fn fingerprint(&self) -> Fingerprint {
        fingerprint_of(&self.spki())
    }
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeKey({})", self.fingerprint())
    }
}

/// Returns the SHA-256 hash of a `SubjectPublicKeyInfo` in DER.
#[must_use]
pub fn fingerprint_of(spki: &[u8]) -> Fingerprint {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, spki).as_ref());
    Fingerprint(hash)
}

/// Ties a node to one cluster, under one node ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterBinding {
    /// A hash of the cluster's founding members.
    pub cluster_id: ClusterId,
    /// The members when this node founded or joined the cluster, by node ID.
    pub members: BTreeMap<NodeId, Member>,
    /// This node's ID.
    pub me: NodeId,
}

/// Where a node is in the life cycle of its cluster membership.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterState {
    /// The node is waiting for `quorate cluster bootstrap`.
    #[default]
    None,
    /// The node is asking these members to admit it to their cluster.
    Joining(Vec<Member>),
    /// The node belongs to a cluster.
    Bound(ClusterBinding),
    /// The node was removed from its cluster. This is permanent.
    Removed,
    /// The node's peers have detected that its data was rolled back. This is permanent.
    Outdated,
}

/// The contents of the data directory's `identity` file.
#[derive(Clone, Debug)]
pub struct Identity {
    pub(crate) key: NodeKey,
    pub(crate) cluster: ClusterState,
}

impl Identity {
    pub fn key(&self) -> &NodeKey {
        &self.key
    }

    pub fn fingerprint(&self) -> Fingerprint {
        self.key.fingerprint()
    }

    pub fn cluster(&self) -> &ClusterState {
        &self.cluster
    }

    /// Decodes the file. `frame` contains the private key, so the caller should zeroize it.
    pub(crate) fn decode(frame: &[u8]) -> Result<Self, CodecError> {
        let (pkcs8, cluster) = codec::decode(frame)?;
        let key =
            NodeKey::from_pkcs8(pkcs8).map_err(|error| CodecError::Body(error.to_string()))?;
        Ok(Self { key, cluster })
    }

    pub(crate) fn encode(&self) -> Result<Zeroizing<Vec<u8>>, CodecError> {
        codec::encode(&(&self.key.pkcs8, &self.cluster)).map(Zeroizing::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        Identity {
            key: NodeKey::generate().unwrap(),
            cluster: ClusterState::None,
        }
    }

    #[test]
    fn an_identity_survives_an_encoding_round_trip() {
        let identity = identity();
        let read = Identity::decode(&identity.encode().unwrap()).unwrap();
        assert_eq!(read.fingerprint(), identity.fingerprint());
        assert_eq!(identity.key().spki().len(), 44);
        assert_eq!(
            fingerprint_of(&identity.key().spki()),
            identity.fingerprint()
        );
    }

    #[test]
    fn debug_output_has_no_private_key() {
        let line = format!("{:?}", identity());
        assert!(line.contains("sha256:"), "{line}");
        assert!(!line.contains("pkcs8"), "{line}");
    }
}
