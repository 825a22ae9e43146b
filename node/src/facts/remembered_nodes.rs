//! Remembers each node's name and whether it is voting-only. Both arrive in status messages, but
//! matter most once that node is gone, and we may have restarted since.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use raft_store::data_dir::layout;
use rules::NodeId;
use rules::member::Fingerprint;
use rules::names::NodeName;
use serde::{Deserialize, Serialize};

use super::Observer;
use crate::cluster::{Capabilities, View};
use crate::peers::peer_table::PeerState;
use crate::side_file::{Format, load, store};

pub type NodeNames = BTreeMap<Fingerprint, NodeName>;

#[derive(Clone, Debug, Default)]
pub(super) struct RememberedNodes {
    /// Covers the members, and the old nodes of a lost cluster.
    pub(super) names: NodeNames,
    pub(super) voting_only: BTreeMap<Fingerprint, bool>,
    /// The members that joined without keys because their role was unknown, until they either have
    /// a key or are voting-only. The nodes pass this on to each other.
    pub(super) undecided: BTreeSet<Fingerprint>,
}

#[derive(Deserialize, Serialize)]
struct StoredRoles {
    format: Format<1>,
    voting_only: BTreeMap<Fingerprint, bool>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    undecided: BTreeSet<Fingerprint>,
}

/// Reads the names that a node has saved in its data directory.
pub fn load_names(data_dir: &Path) -> NodeNames {
    load(&data_dir.join(layout::NAMES)).unwrap_or_default()
}

impl RememberedNodes {
    pub(super) fn load(data_dir: &Path) -> Self {
        let mut nodes = Self {
            names: load_names(data_dir),
            ..Self::default()
        };
        if let Some(roles) = load::<StoredRoles>(&data_dir.join(layout::ROLES)) {
            nodes.voting_only = roles.voting_only;
            nodes.undecided = roles.undecided;
        }
        nodes
    }

    fn save_changes(&self, previous: &Self, data_dir: &Path) -> io::Result<()> {
        if self.voting_only != previous.voting_only || self.undecided != previous.undecided {
            let roles = StoredRoles {
                format: Format,
                voting_only: self.voting_only.clone(),
                undecided: self.undecided.clone(),
            };
            store(&data_dir.join(layout::ROLES), &roles)?;
        }
        if self.names != previous.names {
            store(&data_dir.join(layout::NAMES), &self.names)?;
        }
        Ok(())
    }
}

impl Observer {
    pub(crate) fn node_names(&self) -> NodeNames {
        self.remembered.lock().names.clone()
    }

    /// Returns the known names of the old nodes that could still return.
    pub(super) fn old_node_names(&self) -> NodeNames {
        let old_nodes = self.cluster.old_nodes();
        let mut names = self.node_names();
        names.retain(|fingerprint, _| old_nodes.iter().any(|old| old.fingerprint == *fingerprint));
        names
    }

    /// Notes what the members have reported. A recovery passes the names from its backups in
    /// `old_names`, and the other nodes learn them from this one.
    pub(crate) fn remember_nodes(&self, view: &View, mut old_names: NodeNames) {
        // The member list is empty during startup, which must not erase the files.
        if view.members.is_empty() {
            return;
        }

        let mut current = RememberedNodes::default();
        for (id, member) in &view.members {
            let diagnostics = self.diagnostics_of(view, *id).unwrap_or_default();
            if let Some(name) = self.name_of(&diagnostics, member.fingerprint) {
                current.names.insert(member.fingerprint, name);
            }
            if let Some(is_voting_only) = self.is_voting_only(view, *id, member.fingerprint) {
                current
                    .voting_only
                    .insert(member.fingerprint, is_voting_only);
            }
            old_names.extend(diagnostics.old_node_names);
            current.undecided.extend(diagnostics.undecided_nodes);
        }
        for old in self.cluster.old_nodes() {
            current
                .names
                .extend(old_names.remove_entry(&old.fingerprint));
        }

        let keyless = self.keyless_signers(view);
        let mut remembered = self.remembered.lock();
        current.undecided.append(&mut remembered.undecided);
        current.undecided.retain(|node| keyless.contains(node));
        *remembered = current;
    }

    /// Remembers that a member has joined without keys, because its role was unknown.
    pub(crate) fn note_undecided(&self, node: Fingerprint) {
        self.remembered.lock().undecided.insert(node);
    }

    /// Returns the members that are known neither to have a key nor to be voting-only.
    fn keyless_signers(&self, view: &View) -> BTreeSet<Fingerprint> {
        let keyless = view.members.iter().filter(|(id, _)| {
            let capabilities = self.capabilities_of(view, **id);
            !capabilities.is_voting_only
                && !capabilities.can_sign.values().any(|can_sign| *can_sign)
        });
        keyless.map(|(_, member)| member.fingerprint).collect()
    }

    /// Writes whatever differs from `saved`, and updates that unless the write fails.
    pub(super) fn save_nodes(&self, saved: &mut RememberedNodes) -> io::Result<()> {
        let current = self.remembered.lock().clone();
        current.save_changes(saved, &self.config.data_dir)?;
        *saved = current;
        Ok(())
    }

    /// Returns `None` if the node has never told us.
    pub(super) fn is_voting_only(
        &self,
        view: &View,
        id: NodeId,
        fingerprint: Fingerprint,
    ) -> Option<bool> {
        if view.own_id == Some(id) {
            return Some(self.keyring.is_voting_only());
        }

        let reported = view.peers.get(&id).and_then(reported_as_voting_only);
        reported.or_else(|| {
            self.remembered
                .lock()
                .voting_only
                .get(&fingerprint)
                .copied()
        })
    }
}

fn reported_as_voting_only(peer: &PeerState) -> Option<bool> {
    let capabilities = Capabilities::from_peer(peer)?;
    // Empty capabilities prove nothing, because a node that is starting sends those too.
    if capabilities.is_voting_only || !capabilities.can_sign.is_empty() {
        return Some(capabilities.is_voting_only);
    }
    peer.extensions.diagnostics.as_ref()?.is_voting_only
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const FORMAT_1: &str = include_str!("roles-format-1.golden");

    #[test]
    fn roles_are_stored_in_format_1() {
        let dir = tempfile::tempdir().unwrap();
        let nodes = RememberedNodes {
            voting_only: [(Fingerprint([1; 32]), false), (Fingerprint([2; 32]), true)].into(),
            ..RememberedNodes::default()
        };
        nodes
            .save_changes(&RememberedNodes::default(), dir.path())
            .unwrap();

        let saved = fs::read_to_string(dir.path().join(layout::ROLES)).unwrap();
        assert_eq!(saved, FORMAT_1.trim_end());
        assert_eq!(
            RememberedNodes::load(dir.path()).voting_only,
            nodes.voting_only
        );
    }
}
