//! Commands that record a lost cluster.

use std::collections::BTreeMap;

use rules::command::OperatorCommand;
use rules::lost_cluster::{LostCluster, LostNode};
use rules::member::{Fingerprint, Member};
use rules::{ClusterId, NodeId};

use super::{hash, signature};

pub(crate) const ID: ClusterId = ClusterId([7; 16]);

/// Returns a lost cluster with one unfenced node and a signed fencing order.
pub(crate) fn lost_cluster() -> LostCluster {
    let member = Member {
        address: "n1:7101".parse().unwrap(),
        fingerprint: Fingerprint([1; 32]),
    };
    let stopped = false;
    LostCluster {
        nodes: BTreeMap::from([(NodeId(1), LostNode { member, stopped })]),
        orders: BTreeMap::from([(hash(), signature(6))]),
    }
}

pub(crate) fn remember(lost: LostCluster) -> OperatorCommand {
    OperatorCommand::LostCluster {
        id: ID,
        add: Box::new(lost),
        signed: Vec::new(),
    }
}

/// Returns a lost cluster with the given node, stop status and fencing order signature.
pub(crate) fn knows(node: u64, stopped: bool, order: u8) -> LostCluster {
    let mut known = lost_cluster();
    let (_, LostNode { member, .. }) = known.nodes.pop_first().unwrap();
    known
        .nodes
        .insert(NodeId(node), LostNode { member, stopped });
    known.orders.insert(hash(), signature(order));
    known
}
