//! Exports the high watermarks of all keys, as a backup or for migration to another signer.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use raft_store::data_dir::PeerRecords;
use raft_store::disk::{self, FileError};
use raft_store::replica::system_clock;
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
use crate::json_file;
use crate::keys::threshold_keys::{SplitHistory, ThresholdKeys};

/// The version of the export. A reader refuses a version that it does not know.
pub const EXPORT_FORMAT: u16 = 1;

/// Why a backup was written. Each kind is pruned separately, so that a burst of changes can't push
/// out the daily backups.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BackupKind {
    /// A command wrote the backup, usually from the daily timer.
    Requested,
    /// The node wrote the backup after a key or the membership had changed.
    AfterChange,
}

impl BackupKind {
    const fn suffix(self) -> &'static str {
        match self {
            Self::Requested => ".json",
            Self::AfterChange => "-change.json",
        }
    }

    fn of_file(name: &str) -> Option<Self> {
        [Self::AfterChange, Self::Requested]
            .into_iter()
            .find(|kind| name.ends_with(kind.suffix()))
    }
}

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

impl ExportedKey {
    /// Returns whether the key was enabled, and not merely as a placeholder.
    pub fn was_enabled(&self) -> bool {
        self.enrolled.enabled && !self.enrolled.policy.is_placeholder_for(&self.public_key)
    }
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
    fn prefix(&self) -> String {
        let source = if self.from_disk { "disk" } else { "node" };
        format!("watermarks-{:.8}-{source}{}-", self.cluster_id, self.node)
    }

    fn path_in(&self, dir: &Path, kind: BackupKind) -> PathBuf {
        dir.join(format!(
            "{}{:012}{}",
            self.prefix(),
            self.applied,
            kind.suffix()
        ))
    }

    /// Deletes all but the newest backups of this kind that came from the same source.
    pub fn prune(&self, dir: &Path, kind: BackupKind, keep: usize) -> Result<(), FileError> {
        let mut backups = Vec::new();
        for entry in disk::list(dir)? {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with(&self.prefix()) && BackupKind::of_file(&name) == Some(kind) {
                backups.push(dir.join(name));
            }
        }

        // Names sort by log index. Higher ones can be from a history that this node has lost, and
        // neither they nor `--keep 0` must push out the backup that was just written.
        backups.retain(|backup| *backup <= self.path_in(dir, kind));
        backups.sort();
        backups.truncate(backups.len().saturating_sub(keep.max(1)));
        backups.iter().try_for_each(|backup| disk::remove(backup))
    }

    /// Writes a backup into `dir` and returns its path. File names sort by log index.
    pub fn write_into(&self, dir: &Path, kind: BackupKind) -> Result<PathBuf, FileError> {
        // Two processes can write a backup of the same name at once, and would then share one
        // temporary file. Some network file systems can't lock a directory, which must not prevent
        // the backup.
        let lock = File::open(dir);
        if let Ok(lock) = &lock {
            lock.lock().ok();
        }

        let file = self.path_in(dir, kind);
        json_file::write(&file, self)?;

        // Scripts written for the earliest builds copy these fixed names, so keep them current.
        for name in ["marks.json", "watermarks.json"] {
            if dir.join(name).exists() {
                json_file::write(&dir.join(name), self)?;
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
        Some(export.with_threshold_records(&self.keyring.share_ring().trust_state()))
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
                        export
                            .write_into(dir.path(), BackupKind::Requested)
                            .unwrap();
                    }
                });
            }
        });
    }
}
