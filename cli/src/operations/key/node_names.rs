//! Lets messages refer to nodes by name rather than by ID.

use std::collections::BTreeMap;

use rules::NodeId;
use status::Facts;

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeNames(pub(super) BTreeMap<NodeId, String>);

impl NodeNames {
    pub(super) fn new(facts: &Facts) -> Self {
        let names = facts.nodes.iter().map(|node| (node.id, node.name.clone()));
        Self(names.collect())
    }

    /// Returns the node's name, or "node N" if it isn't known.
    pub(crate) fn get(&self, id: NodeId) -> String {
        match self.0.get(&id) {
            Some(name) if !name.is_empty() => name.clone(),
            Some(_) | None => format!("node {id}"),
        }
    }
}
