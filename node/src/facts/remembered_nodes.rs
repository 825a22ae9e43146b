//! Remembers each node's name and whether it is voting-only. Both arrive in status messages, but
//! matter most once that node is gone, and we may have restarted since.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use rules::NodeId;
use rules::member::Fingerprint;
use rules::names::NodeName;
use serde::{Deserialize, Serialize};

use super::{Observer, load, store};
use crate::cluster::{Capabilities, View};

const NAMES_FILE: &str = "names.json";

/// Versions up to 0.8.0 ignore this file.
const ROLES_FILE: &str = "roles.json";
const ROLES_FORMAT: u16 = 1;

pub type NodeNames = BTreeMap<Fingerprint, NodeName>;

#[derive(Clone, Debug, Default)]
pub(super) struct RememberedNodes {
    /// Covers the members, and the old nodes of a lost cluster.
    pub(super) names: NodeNames,
    pub(super) voting_only: BTreeMap<Fingerprint, bool>,
}

#[derive(Deserialize, Serialize)]
struct StoredRoles {
    format: u16,
    voting_only: BTreeMap<Fingerprint, bool>,
}

/// Reads the names that a node has saved in its data directory.
pub fn load_names(data_dir: &Path) -> NodeNames {
    load(&data_dir.join(NAMES_FILE)).unwrap_or_default()
}

impl RememberedNodes {
    pub(super) fn load(data_dir: &Path) -> Self {
        let voting_only = match load::<StoredRoles>(&data_dir.join(ROLES_FILE)) {
            Some(stored) if stored.format == ROLES_FORMAT => stored.voting_only,
            Some(_) | None => BTreeMap::new(),
        };
        Self {
            names: load_names(data_dir),
            voting_only,
        }
    }

    fn save_changes(&self, previous: &Self, data_dir: &Path) -> io::Result<()> {
        if self.voting_only != previous.voting_only {
            let roles = StoredRoles {
                format: ROLES_FORMAT,
                voting_only: self.voting_only.clone(),
            };
            store(&data_dir.join(ROLES_FILE), &roles)?;
        }
        if self.names != previous.names {
            store(&data_dir.join(NAMES_FILE), &self.names)?;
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

    /// Saves what the members have reported. A recovery passes the names from its backups in
    /// `old_names`, and the other nodes learn them from this one.
    pub(crate) fn remember_nodes(&self, view: &View, mut old_names: NodeNames) {
        // The member list is empty during startup, which must not erase the files.
        if view.members.is_empty() {
            return;
        }

        let previous = self.remembered.lock().clone();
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
        }
        for old in self.cluster.old_nodes() {
            current
                .names
                .extend(old_names.remove_entry(&old.fingerprint));
        }

        *self.remembered.lock() = current.clone();
        if let Err(error) = current.save_changes(&previous, &self.config.data_dir) {
            tracing::warn!(%error, "cannot save the names and roles of the nodes");
        }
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

        let remembered = self
            .remembered
            .lock()
            .voting_only
            .get(&fingerprint)
            .copied();
        match view.peers.get(&id).and_then(Capabilities::from_peer) {
            // A node that is starting hasn't looked at its keystores yet.
            Some(peer) if !peer.is_voting_only && peer.can_sign.is_empty() => {
                remembered.or(Some(false))
            }
            Some(peer) => Some(peer.is_voting_only),
            None => remembered,
        }
    }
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

        let saved = fs::read_to_string(dir.path().join(ROLES_FILE)).unwrap();
        assert_eq!(saved, FORMAT_1.trim_end());
        assert_eq!(
            RememberedNodes::load(dir.path()).voting_only,
            nodes.voting_only
        );
    }
}
