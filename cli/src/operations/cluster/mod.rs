//! Changes the cluster's members.

pub(crate) mod change;
pub(crate) mod checks;
pub(crate) mod forget;

use rules::NodeId;
use status::{NodeReport, Status};

/// Returns the name of a node, or "node ID" if it isn't a member.
pub(crate) fn node_name(status: &Status, id: NodeId) -> String {
    match find_node(status, id) {
        Some(node) => node.name.clone(),
        None => format!("node {id}"),
    }
}

fn find_node(status: &Status, id: NodeId) -> Option<&NodeReport> {
    status.nodes.iter().find(|node| node.id == id)
}

fn is_reachable(status: &Status, node: &NodeReport) -> bool {
    status.me == Some(node.id) || node.answers()
}
