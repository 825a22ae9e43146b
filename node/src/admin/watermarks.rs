//! Exports the high watermarks of all keys, as a backup or for migration to another signer.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft_store::data_dir::PeerRecords;
use raft_store::disk;
use raft_store::replica::system_clock;
use raft_store::runtime::run_blocking;
use rules::member::{Fingerprint, Member};
use rules::state::{NodeStatus, State};
use rules::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use status::OldNode;
use tezos::{PublicKey, PublicKeyHash};

use super::Admin;
use super::types::KeyPolicyReport;
use crate::cluster::Cluster;
use crate::facts::NodeNames;
use crate::keys::threshold_keys::{SplitHistory, ThresholdKeys};

/// The version of the export. A reader refuses a version that it does not know.
pub const EXPORT_FORMAT: u16 = 1;

/// Every key's policy and high watermarks as of one log entry (R42). This is enough to recover into
/// a new cluster.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct WatermarkExport {
    pub format: u16,
    /// The id of the cluster, in hexadecimal.
    pub cluster_id: String,
    /// The node that made the export.
    pub node: NodeId,
    /// Whether the export was read from a stopped node's disk.
    pub from_disk: bool,
    /// The voters, by id.
    pub voters: BTreeMap<NodeId, Member>,
    /// The Unix time of the export.
    pub at_s: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// Whether a quorum confirmed that no committed entry is missing. If not, the cluster's real
    /// watermarks may be higher.
    pub confirmed: bool,
    /// Every key that was ever enrolled, by hash.
    pub keys: Vec<ExportedKey>,
    /// The nodes of clusters that this one has replaced, if they may still sign.
    #[serde(default)]
    pub old_nodes: Vec<OldNode>,
    /// Nodes of replaced clusters that have stopped, and nodes removed from this cluster. Removed
    /// nodes are listed without a fingerprint, because their keys may be compromised.
    #[serde(default)]
    pub stopped_nodes: Vec<OldNode>,
    /// The names of the voters and the old nodes, as far as they are known.
    #[serde(default, skip_serializing_if = "NodeNames::is_empty")]
    pub names: NodeNames,
}

/// A key with its policy and its high watermarks.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ExportedKey {
    pub public_key_hash: PublicKeyHash,
    pub public_key: PublicKey,
    /// Whether this is a threshold key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// How the key has been split into shares, if it is a threshold key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub splits: Option<SplitHistory>,
    #[serde(flatten)]
    pub enrolled: KeyPolicyReport,
}

impl WatermarkExport {
    /// Exports a running node's state, or returns `None` if the node isn't in a cluster.
    ///
    /// Unless a quorum has `confirmed` it, the applied state may lack the latest signatures, so the
    /// export then includes the log entries that haven't been applied yet.
    pub fn from_cluster(cluster: &Cluster, confirmed: bool) -> Option<Self> {
        let replica = cluster.replica()?;
        let peers = cluster.data_dir().peer_records();
        let cluster_id = cluster.view().borrow().cluster_id?;

        let (state, applied) = if confirmed {
            let state = replica.state();
            (state.clone(), state.applied().map_or(0, |id| id.index))
        } else {
            cluster.state_including_uncommitted()?
        };
        Some(Self {
            confirmed,
            ..Self::from_state(&state, applied, (cluster_id, replica.node_id()), peers)
        })
    }

    /// Adds this node's own records of threshold keys. Peers' claims are left out, because a false
    /// one could block a recovery.
    #[must_use]
    pub fn with_threshold_records(mut self, records: &ThresholdKeys) -> Self {
        for key in &mut self.keys {
            key.splits = records
                .by_key
                .get(&key.public_key_hash)
                .map(|record| record.splits.clone());
            key.shared = key.splits.is_some();
        }
        self
    }

    /// Exports `state` as of log index `applied`. `peers` supplies the latest known addresses.
    pub fn from_state(
        state: &State,
        applied: u64,
        (cluster_id, node): (ClusterId, NodeId),
        peers: &PeerRecords,
    ) -> Self {
        let keys = state.keys.iter().map(|(hash, key)| ExportedKey {
            public_key_hash: *hash,
            public_key: key.public_key.clone(),
            shared: false,
            splits: None,
            enrolled: KeyPolicyReport::from_key(key),
        });

        let voters = state
            .nodes
            .iter()
            .filter(|(_, node)| matches!(node.status, NodeStatus::Voter | NodeStatus::Leaving))
            .map(|(id, node)| (*id, peers.with_current_address(*id, &node.member)));
        let removed = state
            .nodes
            .iter()
            .filter(|(_, node)| node.status == NodeStatus::Removed)
            .map(|(id, node)| OldNode {
                fingerprint: Fingerprint::default(),
                ..OldNode::new(
                    cluster_id,
                    *id,
                    peers.with_current_address(*id, &node.member),
                )
            });

        Self {
            format: EXPORT_FORMAT,
            cluster_id: cluster_id.to_string(),
            node,
            from_disk: false,
            voters: voters.collect(),
            at_s: system_clock()().as_secs(),
            applied,
            confirmed: false,
            keys: keys.collect(),
            old_nodes: OldNode::unfenced(state),
            stopped_nodes: OldNode::fenced(state).chain(removed).collect(),
            names: NodeNames::new(),
        }
    }

    /// Returns the file name prefix shared by all backups from the same source.
    pub fn prefix(&self) -> String {
        let source = if self.from_disk { "disk" } else { "node" };
        format!("watermarks-{:.8}-{source}{}-", self.cluster_id, self.node)
    }

    /// Writes a backup into `dir` and returns its path. File names sort by log index.
    pub fn write_into(&self, dir: &Path) -> io::Result<PathBuf> {
        // The node and a command can back up the same entry at once, and would then share one
        // temporary file. Some network file systems can't lock a directory, which must not prevent
        // the backup.
        let lock = File::open(dir);
        if let Ok(lock) = &lock {
            lock.lock().ok();
        }

        let file = dir.join(format!("{}{:012}.json", self.prefix(), self.applied));
        let text = serde_json::to_vec_pretty(self)?;
        disk::write_atomically(&file, &[&text, b"\n"])?;

        // Scripts written for the earliest builds copy these fixed names, so keep them current.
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
        let mut export = WatermarkExport::from_cluster(&self.cluster, confirmed)?;
        export.names = self.observer.node_names();
        for key in &mut export.keys {
            key.enrolled
                .add_remembered_signatures(key.public_key_hash, &self.cluster);
        }
        Some(export.with_threshold_records(&self.keyring.trust_state()))
    }
}

/// Writes a backup whenever the members or their addresses change, because a recovery looks for the
/// old nodes at the addresses in its backup. Runs until aborted.
pub(crate) async fn back_up_members(admin: Arc<Admin>) {
    let peers = admin.cluster.data_dir().peer_records();
    let mut previous = None;

    loop {
        admin
            .cluster
            .ticker()
            .next(admin.config.times.hello_interval)
            .await;

        let nodes = admin.cluster.view().borrow().nodes.clone();
        let members: Vec<_> = nodes
            .iter()
            .map(|(id, node)| (peers.with_current_address(*id, &node.member), node.status))
            .collect();
        if previous.is_some_and(|previous| previous != members) {
            back_up(&admin);
        }
        previous = Some(members);
    }
}

/// Writes a backup, unless there is no backup directory or no key to back up.
fn back_up(admin: &Admin) {
    let dir = &admin.config.backup_dir;
    if !run_blocking(|| dir.is_dir()) {
        return;
    }
    // This backup doesn't wait for a quorum.
    let confirmed = false;
    let Some(export) = admin.export(confirmed) else {
        return;
    };
    if export.keys.is_empty() {
        return;
    }

    if let Err(error) = run_blocking(|| export.write_into(dir)) {
        tracing::warn!(
            %error,
            "cannot write a backup after the membership change; run `quorate watermarks export \
             --out DIR`"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn concurrent_backups_of_the_same_entry_all_succeed() {
        let dir = tempfile::tempdir().unwrap();
        let peers = PeerRecords::default();
        let export = WatermarkExport::from_state(
            &State::default(),
            8,
            (ClusterId([0; 16]), NodeId(1)),
            &peers,
        );

        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..10 {
                        export.write_into(dir.path()).unwrap();
                    }
                });
            }
        });
    }
}
