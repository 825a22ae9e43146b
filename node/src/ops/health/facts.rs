//! What health, metrics and `/status` are derived from.

use std::sync::Arc;

use crate::cluster::{Capabilities, Cluster, View};
use status::Rival;

/// What a node knows of itself and of its cluster now.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The cluster, as the node sees it.
    pub view: View,
    /// What the node can do.
    pub capabilities: Capabilities,
    /// The nodes of other clusters that say they have a key.
    pub rivals: Vec<Rival>,
    /// Whether the node can never sign again.
    pub has_retired: bool,
}

/// Returns the current facts of one node, without blocking.
pub type Source = Arc<dyn Fn() -> Facts + Send + Sync>;

impl Facts {
    /// Returns the source of the facts of this node.
    #[must_use]
    pub fn source(cluster: &Cluster) -> Source {
        let cluster = cluster.clone();
        Arc::new(move || {
            let view = cluster.view().borrow().clone();
            Self {
                view,
                capabilities: cluster.capabilities(),
                rivals: cluster.rivals(),
                has_retired: cluster.has_retired(),
            }
        })
    }

    /// Returns the number of enrolled keys that are enabled.
    pub(super) fn keys_enabled(&self) -> usize {
        self.capabilities.can_sign.len()
    }

    /// Returns the number of enabled keys that the node can sign with.
    pub(super) fn keys_usable(&self) -> usize {
        let can_sign = self.capabilities.can_sign.values();
        can_sign.filter(|can_sign| **can_sign).count()
    }
}
