//! `GET /watermarks`: the high watermarks of all keys, as a backup or for another signer.

use std::collections::BTreeMap;

use raft_store::data_dir::PeerRecords;
use raft_store::member::Member;
use raft_store::replica::system_clock;
use raft_store::state::{NodeStatus, State};
use serde::{Deserialize, Serialize};
use tezos::{PublicKey, PublicKeyHash};

use super::types::KeyPolicyReport;
use crate::cluster::{Cluster, OldNode};

/// The version of the export. A reader refuses a version that it does not know.
pub const FORMAT: u16 = 1;

/// All keys with their policies and high watermarks after one entry of the log (R42). A new cluster
/// can be created from it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct WatermarkExport {
    /// The version of the export.
    pub format: u16,
    /// The id of the cluster, in hexadecimal.
    pub cluster_id: String,
    /// The node that wrote it.
    pub node: u64,
    /// Whether it was read from the disk of a stopped node.
    pub from_disk: bool,
    /// The voters, by id.
    pub voters: BTreeMap<u64, Member>,
    /// When it was written, in seconds since 1970.
    pub at_s: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// Whether a majority confirmed that no committed entry is missing. Otherwise there may be
    /// higher watermarks.
    pub confirmed: bool,
    /// Every key that was ever enrolled, by hash.
    pub keys: Vec<ExportedKey>,
    /// The nodes of clusters that this one has replaced, if they may still sign.
    #[serde(default)]
    pub old_nodes: Vec<OldNode>,
}

/// A key with its policy and its high watermarks.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ExportedKey {
    /// The hash of the public key.
    pub public_key_hash: PublicKeyHash,
    /// The public key.
    pub public_key: PublicKey,
    /// Whether the running node that wrote this had only a share of it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// Its policy and its watermarks.
    #[serde(flatten)]
    pub enrolled: KeyPolicyReport,
}

impl WatermarkExport {
    /// Exports the state of a node, if it is in a cluster. Unless a majority has `confirmed` it, the state may
    /// lack the last signatures, so the rest of the log counts too.
    pub fn of_cluster(node: &Cluster, confirmed: bool) -> Option<Self> {
        let (replica, peers) = (node.replica()?, node.data_dir().peer_records());
        let cluster = (node.view().borrow().cluster?, replica.node_id());
        let (state, applied) = match confirmed {
            true => {
                let state = replica.state();
                (state.clone(), state.applied().map_or(0, |id| id.index))
            }
            false => node.state_with_whole_log()?,
        };
        let mut export = Self::of(&state, applied, cluster, peers);
        for key in &mut export.keys {
            key.shared = node.has_only_share(&key.public_key_hash);
        }
        Some(Self {
            confirmed,
            ..export
        })
    }

    /// Exports `state` after the entry at `applied`, as `node` of this cluster has it. `peers` has
    /// the last addresses of the others.
    pub fn of(
        state: &State,
        applied: u64,
        (cluster_id, node): ([u8; 16], u64),
        peers: &PeerRecords,
    ) -> Self {
        let keys = state.keys.iter().map(|(hash, key)| ExportedKey {
            public_key_hash: *hash,
            public_key: key.public_key.clone(),
            shared: false,
            enrolled: KeyPolicyReport::of(key),
        });
        let votes = |status| matches!(status, NodeStatus::Voter | NodeStatus::Leaving);
        let voters = state.nodes.iter().filter(|(_, node)| votes(node.status));
        let voters = voters.map(|(id, node)| {
            let mut member = node.member.clone();
            if let Some(address) = peers.address(*id) {
                member.address = address;
            }
            (*id, member)
        });
        Self {
            format: FORMAT,
            cluster_id: hex::encode(cluster_id),
            node,
            from_disk: false,
            voters: voters.collect(),
            at_s: system_clock()().as_secs(),
            applied,
            confirmed: false,
            keys: keys.collect(),
            old_nodes: OldNode::all(state),
        }
    }
}
