//! The identity of a node: its key and its cluster.

use std::collections::BTreeMap;
use std::{fmt, io};

use ring::digest::{SHA256, digest};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rules::member::{Fingerprint, Member};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::codec::{self, CodecError};

/// The DER encoding of an Ed25519 `SubjectPublicKeyInfo` (RFC 8410) before the 32 bytes of the key.
const SPKI_PREFIX: [u8; 12] = [
    0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00,
];

/// The DER encoding of an Ed25519 key in PKCS#8 v2 (RFC 8410), before the private and the public key.
const PKCS8_PREFIX: [u8; 16] = [
    0x30, 0x51, 0x02, 0x01, 0x01, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];
const PKCS8_PUBLIC_KEY: [u8; 3] = [0x81, 0x21, 0x00];

/// The node's Ed25519 key for TLS connections to its peers.
#[derive(Clone)]
pub struct NodeKey {
    pkcs8: Zeroizing<Vec<u8>>,
    public: [u8; 32],
}

/// The key could not be created or decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not an Ed25519 key in PKCS#8")]
pub struct NodeKeyError;

impl NodeKey {
    /// Creates a key.
    pub fn generate() -> io::Result<Self> {
        let mut seed = Zeroizing::new([0; 32]);
        getrandom::fill(&mut *seed).map_err(io::Error::other)?;
        Self::from_seed(&seed).map_err(io::Error::other)
    }

    /// Creates the key that belongs to 32 random bytes.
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

    /// Returns the fingerprint of the public key.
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

/// The cluster of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterBinding {
    /// The id of the cluster: a hash of its first members.
    pub cluster_id: [u8; 16],
    /// Its first members, by node id.
    pub members: BTreeMap<u64, Member>,
    /// The id of this node.
    pub me: u64,
}

/// Whether a node is in a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterState {
    /// It waits for `quorate cluster bootstrap`.
    #[default]
    None,
    /// It asks these members to let it join their cluster.
    Joining(Vec<Member>),
    /// It is in a cluster.
    Bound(ClusterBinding),
    /// It was removed from its cluster, and can never return.
    Removed,
    /// Its peers have seen data of it that its disk no longer has. It can never return.
    Outdated,
}

/// The content of the file `identity`.
#[derive(Clone, Debug)]
pub struct Identity {
    pub(crate) key: NodeKey,
    /// Whether the node is in a cluster.
    pub(crate) cluster: ClusterState,
}

impl Identity {
    /// Returns the key.
    pub fn key(&self) -> &NodeKey {
        &self.key
    }

    /// Returns the fingerprint of the key.
    pub fn fingerprint(&self) -> Fingerprint {
        self.key.fingerprint()
    }

    /// Returns whether the node is in a cluster.
    pub fn cluster(&self) -> &ClusterState {
        &self.cluster
    }

    /// Decodes the file: the private key, and whether the node is in a cluster.
    pub(crate) fn decode(frame: &[u8]) -> Result<Self, CodecError> {
        let (pkcs8, cluster) = codec::decode(frame)?;
        let key =
            NodeKey::from_pkcs8(pkcs8).map_err(|error| CodecError::Body(error.to_string()))?;
        Ok(Self { key, cluster })
    }

    /// Encodes the file.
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
