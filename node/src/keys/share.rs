//! Shares of threshold keys, and the descriptions of them that nodes exchange.
//!
//! *Splitting* a key produces one share per node. A key can be split more than once, but only
//! shares from the same split can sign together.
//!
//! A `Sharing` contains the public parameters of one split, and a share's *holder* is the node that
//! it was created for. A `PartialGrant` is like a grant, but permits only a partial signature.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use raft_store::replica::PartialGrant;
use rules::NodeId;
use serde::{Deserialize, Serialize};
use tezos::{Digest, PublicKeyHash, SecretKey, Sharing, Signature};

use super::mlock::lock_memory;

/// A decrypted share, which is zeroized on drop.
///
/// **Invariant:** a share signs only the message in a [`PartialGrant`].
pub struct Share {
    sharing: Sharing,
    holder: NodeId,
    possession: Signature,
    secret: SecretKey,
}

impl Share {
    /// Verifies `secret` against the split's public commitments, and locks it into memory.
    pub fn new(
        sharing: Sharing,
        holder: NodeId,
        possession: Signature,
        secret: SecretKey,
    ) -> Result<Self, &'static str> {
        check(&sharing, holder, &possession, &secret)?;
        lock_memory(&secret);
        Ok(Self {
            sharing,
            holder,
            possession,
            secret,
        })
    }

    /// Produces a partial signature, or `None` if the grant is for another key. This takes about
    /// half a millisecond.
    pub fn sign(&self, grant: &PartialGrant) -> Option<Signature> {
        if grant.key() != self.sharing.public_key() {
            return None;
        }
        Some(self.secret.sign(grant.message()))
    }

    pub const fn sharing(&self) -> &Sharing {
        &self.sharing
    }

    pub const fn holder(&self) -> NodeId {
        self.holder
    }

    /// Returns the full key's proof of possession, which was created when the key was split.
    pub const fn proof_of_possession(&self) -> &Signature {
        &self.possession
    }

    pub fn report(&self) -> ShareReport {
        ShareReport::new(&self.sharing, self.holder)
    }
}

impl fmt::Debug for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Share({:?})", self.report())
    }
}

/// Checks that `secret` is `holder`'s share, and that `possession` is valid for the full key.
pub(super) fn check(
    sharing: &Sharing,
    holder: NodeId,
    possession: &Signature,
    secret: &SecretKey,
) -> Result<(), &'static str> {
    if sharing.public_share(holder.0).as_ref() != Some(secret.public_key()) {
        return Err("its secret is not the share of its `holder`");
    }

    let key = sharing.public_key();
    key.verify_possession(key.as_raw(), possession)
        .map(drop)
        .map_err(|_mismatch| "its proof of possession is not valid")
}

/// The shares of each key, from oldest to newest.
pub(super) type Shares = BTreeMap<PublicKeyHash, Vec<Arc<Share>>>;

pub(super) fn add(shares: &mut Shares, share: Arc<Share>) {
    let key = share.sharing.public_key().hash();
    shares.entry(key).or_default().push(share);
}

pub type HeldSharesByKey = BTreeMap<PublicKeyHash, HeldShares>;

/// The public description of what one node holds of a threshold key.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct HeldShares {
    /// Ordered from oldest to newest.
    pub shares: Vec<ShareReport>,
    /// Whether the node also still has the full key.
    pub has_whole_key: bool,
}

impl HeldShares {
    /// Returns whether this includes `node`'s share from the split `id`.
    #[must_use]
    pub fn contains_share(&self, node: NodeId, id: Digest) -> bool {
        self.shares
            .iter()
            .any(|share| share.holder == node && share.id == id)
    }

    /// Returns the IDs of all splits except the newest.
    pub fn old_split_ids(&self) -> BTreeSet<Digest> {
        let newest = self.shares.last().map(|share| share.id);
        self.shares
            .iter()
            .map(|share| share.id)
            .filter(|id| Some(*id) != newest)
            .collect()
    }
}

/// The public description of one share.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ShareReport {
    /// Identifies the split.
    pub id: Digest,
    /// How many nodes must sign.
    pub threshold: usize,
    /// The nodes that the key was split for.
    pub holders: BTreeSet<NodeId>,
    /// The node that this share is for.
    pub holder: NodeId,
}

impl ShareReport {
    pub fn new(sharing: &Sharing, holder: NodeId) -> Self {
        Self {
            id: sharing.id(),
            threshold: sharing.threshold(),
            holders: sharing.holders().iter().copied().map(NodeId).collect(),
            holder,
        }
    }

    /// Returns how many more holders can fail, or `None` if too few are available to sign.
    pub fn fault_tolerance(&self, is_available: impl Fn(NodeId) -> bool) -> Option<usize> {
        let available = self.holders.iter().filter(|id| is_available(**id)).count();
        available.checked_sub(self.threshold)
    }
}

impl fmt::Display for ShareReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut nodes: Vec<_> = self.holders.iter().map(NodeId::to_string).collect();
        let last = nodes.pop().unwrap_or_default();
        let nodes = nodes.join(", ");
        let threshold = self.threshold;
        write!(f, "any {threshold} of nodes {nodes} and {last} can sign")
    }
}

/// Returns the command that splits a key again, for these nodes.
pub fn resplit_command(nodes: impl IntoIterator<Item = NodeId>) -> String {
    let nodes: Vec<_> = nodes.into_iter().map(|id| id.to_string()).collect();
    format!(
        "quorate key split --key whole.key --nodes {}",
        nodes.join(",")
    )
}
