//! The input of the health checks, the cluster metrics and `/status`.

use std::sync::Arc;

use status::Rival;

use crate::cluster::{Capabilities, Cluster, View};

/// A snapshot of the node's state that is cheap enough to take several times a second.
#[derive(Clone, Debug, Default)]
pub struct HealthFacts {
    pub view: View,
    pub capabilities: Capabilities,
    pub rivals: Vec<Rival>,
    /// Whether the node has permanently stopped signing.
    pub has_retired: bool,
}

/// Returns the current facts of one node, without blocking.
pub type HealthFactsSource = Arc<dyn Fn() -> HealthFacts + Send + Sync>;

impl HealthFacts {
    /// Returns a source that reads from a running node.
    #[must_use]
    pub fn source(cluster: &Cluster) -> HealthFactsSource {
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

    /// Returns the number of enabled keys. `can_sign` has an entry for each, usable or not.
    pub(super) fn keys_enabled(&self) -> usize {
        self.capabilities.can_sign.len()
    }

    /// Returns the number of enabled keys that the node can sign with.
    pub(super) fn keys_usable(&self) -> usize {
        self.capabilities
            .can_sign
            .values()
            .filter(|can_sign| **can_sign)
            .count()
    }
}
