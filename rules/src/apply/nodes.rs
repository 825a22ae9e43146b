//! Tracks which nodes belong to the cluster.
//!
//! An operator's command only sets the target, by marking nodes as joining or leaving. The leader
//! then moves Raft's membership toward that target step by step, and [`apply_membership`] updates
//! the node records as the steps are committed.

use std::collections::{BTreeMap, BTreeSet};

use crate::NodeId;
use crate::command::{ApplyOutcome, Refusal};
use crate::member::Member;
use crate::mutant::{self, Mutant};
use crate::state::{NodeRecord, NodeStatus, State};

/// The supported cluster sizes, in voting nodes.
pub const CLUSTER_SIZES: [usize; 3] = [1, 3, 5];

/// Marks nodes as joining or leaving. Nodes that already have the requested status are left alone,
/// so that repeating the command has no effect.
pub(super) fn change(
    state: &mut State,
    join: &[Member],
    leave: &BTreeSet<NodeId>,
) -> Result<ApplyOutcome, Refusal> {
    // Work on a copy, so that a refused command changes nothing.
    let mut nodes = state.nodes.clone();
    for member in join {
        add_node(&mut nodes, member)?;
    }
    for id in leave {
        let node = nodes.get_mut(id).ok_or(Refusal::UnknownNode { id: *id })?;
        // Statuses are ordered from `Joining` to `Removed`, so a removed node stays removed.
        node.status = node.status.max(NodeStatus::Leaving);
    }

    // Only the final size counts, so that one command can replace a node by adding another.
    let size = nodes
        .values()
        .filter(|node| node.status.is_in_target_membership())
        .count();
    if nodes != state.nodes && !CLUSTER_SIZES.contains(&size) {
        let joining = ids_with_status(&state.nodes, NodeStatus::Joining);
        return Err(Refusal::ClusterSize { size, joining });
    }

    state.nodes = nodes;
    Ok(ApplyOutcome::APPLIED_TO_CLUSTER)
}

fn add_node(nodes: &mut BTreeMap<NodeId, NodeRecord>, member: &Member) -> Result<(), Refusal> {
    let existing = nodes
        .iter()
        .find(|(_, node)| node.member.fingerprint == member.fingerprint);
    if let Some((id, node)) = existing {
        if node.status.is_in_target_membership() {
            return Ok(());
        }
        if mutant::active(Mutant::RemovedKeyJoins) {
            insert_joining(nodes, member);
            return Ok(());
        }
        return Err(Refusal::NodeRemoved { id: *id });
    }

    insert_joining(nodes, member);
    Ok(())
}

fn insert_joining(nodes: &mut BTreeMap<NodeId, NodeRecord>, member: &Member) {
    let record = NodeRecord {
        member: member.clone(),
        status: NodeStatus::Joining,
    };
    nodes.insert(next_id(nodes), record);
}

/// Returns an ID that has never been used, which works because removed nodes keep their records.
fn next_id(nodes: &BTreeMap<NodeId, NodeRecord>) -> NodeId {
    if mutant::active(Mutant::IdReused)
        && let Some(removed) = ids_with_status(nodes, NodeStatus::Removed).first()
    {
        return *removed;
    }

    let highest = nodes.keys().next_back().copied().unwrap_or_default();
    NodeId(highest.0.saturating_add(1))
}

fn ids_with_status(nodes: &BTreeMap<NodeId, NodeRecord>, status: NodeStatus) -> BTreeSet<NodeId> {
    nodes
        .iter()
        .filter(|(_, node)| node.status == status)
        .map(|(id, _)| *id)
        .collect()
}

/// Updates the node records for a committed Raft membership. `members` includes the learners.
pub fn apply_membership(
    state: &mut State,
    voters: &[BTreeSet<NodeId>],
    members: &BTreeMap<NodeId, Member>,
) {
    // Two sets of voters mean joint consensus, so the change isn't complete yet.
    let [voters] = voters else {
        return;
    };

    for (id, member) in members {
        // The founding nodes have no record yet, because no command added them.
        state.nodes.entry(*id).or_insert_with(|| NodeRecord {
            member: member.clone(),
            status: NodeStatus::Voter,
        });
    }

    for (id, node) in &mut state.nodes {
        match node.status {
            NodeStatus::Joining if voters.contains(id) => node.status = NodeStatus::Voter,
            NodeStatus::Leaving if !members.contains_key(id) => {
                node.status = NodeStatus::Removed;
            }
            NodeStatus::Joining | NodeStatus::Voter | NodeStatus::Leaving | NodeStatus::Removed => {
            }
        }
    }
}
