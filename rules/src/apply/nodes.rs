//! Decides which nodes belong to the cluster.
//!
//! A command sets the goal. The leader then changes the membership in steps, and each step updates
//! the records of the nodes. A cluster has 1, 3 or 5 voters before and after each change.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::{ApplyOutcome, Refusal};
use crate::member::Member;
use crate::mutant::{self, Mutant};
use crate::state::{NodeRecord, NodeStatus, State};

/// The possible numbers of nodes.
pub const SIZES: [usize; 3] = [1, 3, 5];

/// Adds and removes nodes. Nodes that are in the requested state already are left as they are, so
/// that a repeated or late command changes nothing.
pub(super) fn change(
    state: &mut State,
    join: &[Member],
    leave: &BTreeSet<u64>,
) -> Result<ApplyOutcome, Refusal> {
    let mut nodes = state.nodes.clone();
    for member in join {
        let mut known = nodes.iter();
        match known.find(|(_, node)| node.member.fingerprint == member.fingerprint) {
            Some((_, node)) if node.status.stays() => {}
            Some((id, _)) if !mutant::active(Mutant::RemovedKeyJoins) => {
                return Err(Refusal::NodeRemoved { id: *id });
            }
            Some(_) | None => {
                let mut last = nodes.keys().next_back().copied().unwrap_or_default();
                if mutant::active(Mutant::IdReused) {
                    let mut known = nodes.iter();
                    let removed = known.find(|(_, node)| node.status == NodeStatus::Removed);
                    last = removed.map_or(last, |(id, _)| id.saturating_sub(1));
                }
                let joining = NodeRecord {
                    member: member.clone(),
                    status: NodeStatus::Joining,
                };
                nodes.insert(last.saturating_add(1), joining);
            }
        }
    }
    for id in leave {
        let node = nodes.get_mut(id).ok_or(Refusal::UnknownNode { id: *id })?;
        node.status = node.status.max(NodeStatus::Leaving);
    }
    let stay = nodes.values().filter(|node| node.status.stays());
    let size = stay.count();
    if nodes != state.nodes && !SIZES.contains(&size) {
        let joining = state
            .nodes
            .iter()
            .filter(|(_, node)| node.status == NodeStatus::Joining)
            .map(|(id, _)| *id)
            .collect();
        return Err(Refusal::ClusterSize { size, joining });
    }
    state.nodes = nodes;
    Ok(ApplyOutcome::Applied { generation: 0 })
}

/// Updates the records of the nodes after a change of the membership. While that has two sets of
/// voters, the change is not complete.
pub fn apply_membership(
    state: &mut State,
    voters: &[BTreeSet<u64>],
    members: &BTreeMap<u64, Member>,
) {
    let [voters] = voters else {
        return;
    };
    for (id, member) in members {
        // Only the first membership has nodes without a record.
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
