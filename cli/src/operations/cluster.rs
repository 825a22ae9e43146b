//! Changes the cluster's members.

pub(crate) mod change;
pub(crate) mod checks;
pub(crate) mod forget;

use rules::NodeId;
use status::{NodeReport, Status};

fn find_node(status: &Status, id: NodeId) -> Option<&NodeReport> {
    status.nodes.iter().find(|node| node.id == id)
}

fn is_reachable(status: &Status, node: &NodeReport) -> bool {
    status.me == Some(node.id) || node.is_responsive()
}
