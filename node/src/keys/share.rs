//! This node's share of a key that no node has.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use raft_store::replica::PartGrant;
use serde::{Deserialize, Serialize};
use tezos::{Digest, PublicKeyHash, SecretKey, Sharing, Signature};

use super::file::lock_memory;

/// A decrypted share. Its memory is cleared on drop.
///
/// **Invariant:** it signs only the message of a [`PartGrant`].
pub struct Share {
    sharing: Sharing,
    holder: u64,
    possession: Signature,
    secret: SecretKey,
}

/// The shares of each key, the newest last. A key has several after it was split again.
pub(super) type Shares = BTreeMap<PublicKeyHash, Vec<Arc<Share>>>;

/// What a node has of a shared key. It is not secret.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Holding {
    /// Its shares, the newest last.
    pub shares: Vec<ShareReport>,
    /// Whether it still has the whole key too.
    pub has_whole_key: bool,
}

/// What a node has of each shared key.
pub type Holdings = BTreeMap<PublicKeyHash, Holding>;

/// One share, without its secret.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ShareReport {
    /// The id of the split. Only shares with the same id sign together.
    pub id: Digest,
    /// How many nodes must sign.
    pub threshold: usize,
    /// The nodes that the key was split for.
    pub holders: BTreeSet<u64>,
    /// The node that this share is for.
    pub holder: u64,
}

impl Share {
    /// Creates a share, and locks its memory.
    pub fn new(
        sharing: Sharing,
        holder: u64,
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

    /// Makes this node's part of a signature. This takes half a millisecond.
    pub fn sign(&self, grant: &PartGrant) -> Option<Signature> {
        (grant.key() == self.sharing.public_key()).then(|| self.secret.sign(grant.message()))
    }

    /// Returns how the key is split.
    pub const fn sharing(&self) -> &Sharing {
        &self.sharing
    }

    /// Returns the node that this share is for.
    pub const fn holder(&self) -> u64 {
        self.holder
    }

    /// Returns the proof of possession of the whole key, which was made when it was split.
    pub const fn possession(&self) -> &Signature {
        &self.possession
    }

    /// Returns what is public of it.
    pub fn report(&self) -> ShareReport {
        ShareReport::new(&self.sharing, self.holder)
    }
}

/// Checks that a secret is the share of a holder, and that the proof is that of the whole key.
pub(super) fn check(
    sharing: &Sharing,
    holder: u64,
    possession: &Signature,
    secret: &SecretKey,
) -> Result<(), &'static str> {
    if sharing.public_share(holder).as_ref() != Some(secret.public_key()) {
        return Err("its secret is not the share of its `holder`");
    }
    let key = sharing.public_key();
    let proven = key.verify_possession(key.as_raw(), possession);
    proven
        .map(drop)
        .map_err(|_mismatch| "its proof of possession is not valid")
}

pub(super) fn add(shares: &mut Shares, share: Arc<Share>) {
    let key = share.sharing.public_key().hash();
    shares.entry(key).or_default().push(share);
}

impl Holding {
    /// Returns whether the node has its own share of this split.
    #[must_use]
    pub fn has(&self, node: u64, id: Digest) -> bool {
        let mut shares = self.shares.iter();
        shares.any(|share| (share.holder, share.id) == (node, id))
    }

    /// Returns the ids of all splits but the newest.
    pub fn old(&self) -> BTreeSet<Digest> {
        let ids = self.shares.iter().map(|share| share.id);
        let newest = ids.clone().next_back();
        ids.filter(|id| Some(*id) != newest).collect()
    }
}

impl ShareReport {
    /// Describes the share of a holder.
    pub fn new(sharing: &Sharing, holder: u64) -> Self {
        Self {
            id: sharing.id(),
            threshold: sharing.threshold(),
            holders: sharing.holders().clone(),
            holder,
        }
    }

    /// Returns how many of the holders that take part may fail, or `None` if they are too few to sign.
    pub fn spare(&self, takes_part: impl Fn(u64) -> bool) -> Option<usize> {
        let holders = self.holders.iter().filter(|id| takes_part(**id));
        holders.count().checked_sub(self.threshold)
    }
}

/// Says who can sign.
impl fmt::Display for ShareReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut nodes: Vec<_> = self.holders.iter().map(u64::to_string).collect();
        let last = nodes.pop().unwrap_or_default();
        let (threshold, nodes) = (self.threshold, nodes.join(", "));
        write!(f, "any {threshold} of nodes {nodes} and {last} can sign")
    }
}

impl fmt::Debug for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Share({:?})", self.report())
    }
}

/// Returns the command that splits a key again, for these nodes.
pub fn split_again(nodes: impl IntoIterator<Item = u64>) -> String {
    let nodes: Vec<_> = nodes.into_iter().map(|id| id.to_string()).collect();
    format!(
        "quorate key split --key whole.key --nodes {}",
        nodes.join(",")
    )
}
