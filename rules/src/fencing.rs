//! Fencing orders, which permanently stop the nodes of a cluster that has been replaced.
//!
//! After a recovery, the old nodes could come back, form a quorum and double sign alongside the new
//! cluster. The new cluster therefore orders them to stop. Since the old nodes don't know the new
//! nodes' TLS keys, the order is signed with a baking key that both clusters have enrolled.

use tezos::Digest;

use crate::ClusterId;
use crate::lost_cluster::{FENCING_SIGNATURES_MAX, FencingSignatures};
use crate::state::State;

/// The message that orders the nodes of one lost cluster to stop permanently.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct FencingOrder {
    text: String,
    digest: Digest,
}

impl FencingOrder {
    /// Creates the order against the cluster with the given ID.
    #[must_use]
    pub fn new(cluster: ClusterId) -> Self {
        // Nodes of other versions verify this exact text, so it must not change. Its signature is
        // useless on chain, because `Q` isn't the magic byte of any Tezos message.
        let text = format!("Quorate: another cluster signs with this key. Stop cluster {cluster}.");
        let digest = Digest::of(text.as_bytes());
        Self { text, digest }
    }

    /// Returns the bytes to sign.
    pub const fn bytes(&self) -> &[u8] {
        self.text.as_bytes()
    }

    /// Returns the BLAKE2b-256 hash of the bytes to sign.
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns whether `signatures` contains a valid signature of this order by an enrolled key.
    ///
    /// One is enough, because whoever made it can already sign with one of our keys. The order
    /// names its target, so it can't be replayed against another cluster.
    pub fn has_valid_signature(&self, state: &State, signatures: &FencingSignatures) -> bool {
        // The sender isn't trusted yet, so limit how many signatures it can make us verify.
        signatures
            .iter()
            .take(FENCING_SIGNATURES_MAX)
            .any(|(hash, signature)| {
                state
                    .keys
                    .get(hash)
                    .is_some_and(|key| key.public_key.verify(self.bytes(), signature).is_ok())
            })
    }
}
