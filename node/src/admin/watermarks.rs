//! `GET /watermarks`: the high watermarks of all keys, as a backup or for another signer.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft_store::data_dir::PeerRecords;
use raft_store::disk;
use raft_store::replica::system_clock;
use raft_store::state_machine::run_blocking;
use rules::member::{Fingerprint, Member};
use rules::state::{NodeStatus, State};
use serde::{Deserialize, Serialize};
use tezos::{PublicKey, PublicKeyHash};

use super::Admin;
use super::types::KeyPolicyReport;
use crate::cluster::Cluster;
use crate::keys::shared_keys::{SharedKeys, Splits};
use status::OldNode;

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
    /// Those that have stopped, and the removed nodes of this cluster. These have no fingerprint, because they may be stolen.
    #[serde(default)]
    pub stopped_nodes: Vec<OldNode>,
}

/// A key with its policy and its high watermarks.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ExportedKey {
    /// The hash of the public key.
    pub public_key_hash: PublicKeyHash,
    /// The public key.
    pub public_key: PublicKey,
    /// Whether it is shared.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// Its splits, if it is shared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub splits: Option<Splits>,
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
        Some(Self {
            confirmed,
            ..Self::of(&state, applied, cluster, peers)
        })
    }

    /// Adds what a node knows of shared keys. What its peers only claim could block a recovery, so it is left out.
    #[must_use]
    pub fn with_shared(mut self, records: &SharedKeys) -> Self {
        for key in &mut self.keys {
            key.splits = records
                .0
                .get(&key.public_key_hash)
                .map(|record| record.splits.clone());
            key.shared = key.splits.is_some();
        }
        self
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
            splits: None,
            enrolled: KeyPolicyReport::of(key),
        });
        let votes = |status| matches!(status, NodeStatus::Voter | NodeStatus::Leaving);
        let voters = state
            .nodes
            .iter()
            .filter(|(_, node)| votes(node.status))
            .map(|(id, node)| (*id, peers.present(*id, &node.member)));
        let removed = state
            .nodes
            .iter()
            .filter(|(_, node)| node.status == NodeStatus::Removed);
        let removed = removed.map(|(id, node)| OldNode {
            fingerprint: Fingerprint::default(),
            ..OldNode::new(cluster_id, *id, peers.present(*id, &node.member))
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
            stopped_nodes: OldNode::stopped(state).chain(removed).collect(),
        }
    }

    /// Returns the beginning of the name of each backup from this source.
    pub fn prefix(&self) -> String {
        let source = if self.from_disk { "disk" } else { "node" };
        format!("watermarks-{:.8}-{source}{}-", self.cluster_id, self.node)
    }

    /// Writes a backup into a directory, and returns its path. The names of later backups sort later.
    pub fn write_into(&self, dir: &Path) -> io::Result<PathBuf> {
        let file = dir.join(format!("{}{:012}.json", self.prefix(), self.applied));
        let text = serde_json::to_vec_pretty(self)?;
        disk::write_atomically(&file, &[&text, b"\n"])?;
        // Scripts for the first builds copy these, and must not copy an old backup.
        for name in ["marks.json", "watermarks.json"] {
            if dir.join(name).exists() {
                disk::write_atomically(&dir.join(name), &[&text, b"\n"])?;
            }
        }
        Ok(file)
    }
}

impl Admin {
    /// Exports the state of this node, if it is in a cluster.
    pub(super) fn export(&self, confirmed: bool) -> Option<WatermarkExport> {
        let export = WatermarkExport::of_cluster(&self.cluster, confirmed)?;
        Some(export.with_shared(&self.keyring.records()))
    }
}

/// Writes a backup after each change of the members or their addresses, if the directory for backups exists. A recovery
/// looks for the nodes that its backup names. Runs until it is aborted.
pub(crate) async fn back_up_members(admin: Arc<Admin>) {
    let (dir, peers) = (
        &admin.config.backup_dir,
        admin.cluster.data_dir().peer_records(),
    );
    let mut known = None;
    loop {
        admin
            .cluster
            .ticker()
            .next(admin.config.times.hello_interval)
            .await;
        let nodes = admin.cluster.view().borrow().nodes.clone();
        let nodes = nodes
            .iter()
            .map(|(id, node)| (peers.present(*id, &node.member), node.status));
        let nodes: Vec<_> = nodes.collect();
        if known
            .replace(nodes.clone())
            .is_some_and(|known| known != nodes)
            && run_blocking(|| dir.is_dir())
            && let Some(export) = admin.export(false).filter(|export| !export.keys.is_empty())
            && let Err(error) = run_blocking(|| export.write_into(dir))
        {
            tracing::warn!(%error, "cannot back up the new members; run `quorate watermarks export --out DIR`");
        }
    }
}
