//! Tests which nodes belong to the cluster.

use std::collections::{BTreeMap, BTreeSet};

use rules::NodeId;
use rules::command::{Action, ApplyOutcome, OperatorCommand, Proposal, Refusal};
use rules::member::{Fingerprint, Member};
use rules::state::{NodeStatus, State};

use crate::requests::refused;

const APPLIED: ApplyOutcome = ApplyOutcome::Applied { generation: 0 };

fn member(key: u8) -> Member {
    Member {
        address: format!("n{key}:7101").parse().unwrap(),
        fingerprint: Fingerprint([key; 32]),
    }
}

/// Applies a Raft membership. `members` lists both the voters and the learners.
fn apply_membership(state: &mut State, voters: &[&[u64]], members: &[u64]) {
    let voters: Vec<_> = voters
        .iter()
        .map(|set| set.iter().copied().map(NodeId).collect())
        .collect();
    let nodes: BTreeMap<_, _> = members
        .iter()
        .map(|id| (NodeId(*id), member(u8::try_from(*id).unwrap())))
        .collect();
    rules::apply_membership(state, &voters, &nodes);
}

fn three_nodes() -> State {
    let mut state = State::default();
    apply_membership(&mut state, &[&[1, 2, 3]], &[1, 2, 3]);
    state
}

fn change(state: &mut State, join: &[u8], leave: &[u64]) -> ApplyOutcome {
    let command = OperatorCommand::ChangeNodes {
        join: join.iter().map(|key| member(*key)).collect(),
        leave: leave.iter().copied().map(NodeId).collect(),
    };
    let action = Action::Command(command);
    rules::apply(state, &Proposal { at_s: 1, action })
}

fn statuses(state: &State) -> Vec<(u64, NodeStatus)> {
    state
        .nodes
        .iter()
        .map(|(id, node)| (id.0, node.status))
        .collect()
}

#[test]
fn a_replaced_node_is_removed_for_good_r10() {
    use NodeStatus::{Joining, Leaving, Removed, Voter};
    let mut state = three_nodes();
    assert_eq!(change(&mut state, &[4], &[3]), APPLIED);
    let planned = [(1, Voter), (2, Voter), (3, Leaving), (4, Joining)];
    assert_eq!(statuses(&state), planned);
    assert_eq!(
        change(&mut state, &[4], &[3]),
        APPLIED,
        "it is safe to repeat"
    );
    assert_eq!(statuses(&state), planned);

    apply_membership(&mut state, &[&[1, 2, 3], &[1, 2, 4]], &[1, 2, 3, 4]);
    assert_eq!(statuses(&state), planned, "not complete yet");
    apply_membership(&mut state, &[&[1, 2, 4]], &[1, 2, 3, 4]);
    apply_membership(&mut state, &[&[1, 2, 4]], &[1, 2, 4]);
    let complete = [(1, Voter), (2, Voter), (3, Removed), (4, Voter)];
    assert_eq!(statuses(&state), complete);
    assert_eq!(change(&mut state, &[4], &[3]), APPLIED);
    assert_eq!(statuses(&state), complete);

    let removed = refused(Refusal::NodeRemoved { id: NodeId(3) });
    assert_eq!(change(&mut state, &[3], &[2]), removed);
    assert_eq!(change(&mut state, &[5], &[1]), APPLIED);
    assert_eq!(
        statuses(&state)[4],
        (5, Joining),
        "ids are never used again"
    );
}

#[test]
fn a_cluster_has_1_3_or_5_nodes_r38() {
    let mut state = three_nodes();
    let size = |size, joining: &[u64]| {
        let joining: BTreeSet<NodeId> = joining.iter().copied().map(NodeId).collect();
        refused(Refusal::ClusterSize { size, joining })
    };
    assert_eq!(change(&mut state, &[4], &[]), size(4, &[]));
    assert_eq!(change(&mut state, &[], &[1]), size(2, &[]));
    assert_eq!(
        change(&mut state, &[4, 4], &[]),
        size(4, &[]),
        "the same key"
    );
    assert_eq!(
        change(&mut state, &[], &[9]),
        refused(Refusal::UnknownNode { id: NodeId(9) })
    );
    assert_eq!(statuses(&state).len(), 3, "nothing has changed");

    assert_eq!(change(&mut state, &[4], &[3]), APPLIED);
    assert_eq!(
        change(&mut state, &[5], &[3]),
        size(4, &[4]),
        "node 4 is joining"
    );
    assert_eq!(
        change(&mut state, &[5], &[4]),
        APPLIED,
        "it is replaced too"
    );
    assert_eq!(change(&mut state, &[6, 7], &[]), APPLIED);
    assert_eq!(change(&mut state, &[], &[1, 2, 5, 6]), APPLIED);
}

#[test]
fn a_node_changes_status_only_once_the_membership_reflects_it() {
    use NodeStatus::{Joining, Leaving, Voter};
    let mut state = three_nodes();
    change(&mut state, &[4], &[3]);

    apply_membership(&mut state, &[&[1, 2, 3]], &[1, 2, 3, 4]);
    assert_eq!(
        statuses(&state)[2..],
        [(3, Leaving), (4, Joining)],
        "node 4 is only a learner"
    );

    apply_membership(&mut state, &[&[1, 2, 4]], &[1, 2, 3, 4]);
    assert_eq!(
        statuses(&state)[2..],
        [(3, Leaving), (4, Voter)],
        "node 3 is still a learner"
    );
}
