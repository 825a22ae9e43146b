//! Moves the Raft membership toward the one that the operator has requested.
//!
//! The desired membership is part of the replicated state. On every heartbeat, the leader takes at
//! most one step toward it: add the new nodes as learners, replace the voters, or remove the old
//! nodes. The step depends only on the current state, so after a crash the next leader continues
//! without the operator having to repeat anything.

pub mod bootstrap;
pub(super) mod join;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::Precondition;
use openraft::{ChangeMembers, RaftMetrics, ServerState};
use raft_store::types::{LogId, Membership, Types};
use rules::NodeId;
use rules::member::Member;
use rules::mutant::{self, Mutant};
use rules::state::{NodeRecord, NodeStatus};
use tokio::time::{Instant, timeout};

use super::capabilities::{joint_fault_tolerance, key_fault_tolerance};
use super::raft::node::RaftNode;
use super::{Capabilities, Context, View};

type Change = ChangeMembers<NodeId, Member>;

/// Reconciles the membership whenever this node is the leader. Runs until it is aborted.
pub(super) async fn run(context: Arc<Context>, raft_node: Arc<RaftNode>) {
    let mut tick = context.ticker.interval(context.times.heartbeat);
    let mut reconciler = Reconciler::default();
    loop {
        tick.tick().await;
        let metrics = raft_node.raft.metrics().borrow_watched().clone();
        if metrics.state != ServerState::Leader {
            reconciler = Reconciler::default();
            continue;
        }
        let Some(change) = reconciler.poll(&context, &raft_node, &metrics) else {
            continue;
        };

        tracing::info!(%change, "changing the membership");
        // The change is only valid for the membership from which it was computed.
        let precondition = Precondition::LastMembershipLogId {
            last_membership_log_id: *metrics.membership_config.log_id(),
        };
        // `true` keeps demoted voters as learners, until a later step removes them.
        let commit = raft_node
            .raft
            .change_membership_if(change, true, [precondition]);

        // A failure needs no handling, because the next tick starts from the current state again.
        match timeout(context.times.operator_deadline, commit).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::info!(%error, "the membership change failed; retrying"),
            Err(_elapsed) => tracing::info!("the membership change is taking longer than expected"),
        }
    }
}

/// What the leader remembers from one heartbeat to the next.
#[derive(Debug, Default)]
struct Reconciler {
    /// The last committed entry as of the previous heartbeat, and the time of that heartbeat.
    previous_commit: Option<(LogId, Instant)>,
    /// When each leaving node stopped being a voter.
    demoted_at: BTreeMap<NodeId, Instant>,
    /// Why the change is blocked, so that each reason is logged only once.
    blocked_by: Option<String>,
}

impl Reconciler {
    /// Advances by one heartbeat, and returns the change to make now, if any.
    fn poll(
        &mut self,
        context: &Context,
        raft_node: &RaftNode,
        metrics: &RaftMetrics<Types>,
    ) -> Option<Change> {
        // A new node has caught up once it has everything that was committed a heartbeat ago. If
        // this process was paused in between, that target is too old to prove anything.
        let catch_up_target = self
            .previous_commit
            .filter(|(_, seen_at)| seen_at.elapsed() < context.times.election_max)
            .map(|(id, _)| id);
        self.previous_commit = metrics.local_committed.map(|id| (id, Instant::now()));

        if !can_choose_step(metrics) {
            return None;
        }

        let nodes = raft_node.replica.state().nodes.clone();
        let membership = metrics.membership_config.membership();
        self.track_demotions(&nodes, membership);
        let removable = self.removable_nodes(context);
        let voters = match next_step(&nodes, membership, metrics.id, &removable)? {
            Step::Change(change) => return Some(change),
            Step::ReplaceVoters(voters) => voters,
        };

        if let Err(reason) = check_ready(context, raft_node, metrics, &voters, catch_up_target) {
            if self.blocked_by.as_ref() != Some(&reason) {
                tracing::info!("the membership change is waiting: {reason}");
            }
            self.blocked_by = Some(reason);
            return None;
        }
        self.blocked_by = None;

        if mutant::active(Mutant::FourVoters) && voters.iter().any(|id| !is_voter(membership, *id))
        {
            return Some(Change::AddVoterIds(voters));
        }
        Some(voters.into())
    }

    fn track_demotions(&mut self, nodes: &BTreeMap<NodeId, NodeRecord>, membership: &Membership) {
        let demoted: BTreeSet<NodeId> = nodes
            .iter()
            .filter(|(id, node)| node.status == NodeStatus::Leaving && !is_voter(membership, **id))
            .map(|(id, _)| *id)
            .collect();

        self.demoted_at.retain(|id, _| demoted.contains(id));
        for id in demoted {
            self.demoted_at.entry(id).or_insert_with(Instant::now);
        }
    }

    /// Returns the demoted nodes that can be dropped from the membership. A node that still
    /// responds gets a grace period to finish its requests and record its removal.
    fn removable_nodes(&self, context: &Context) -> BTreeSet<NodeId> {
        let times = &context.times;
        let view = context.view.borrow();

        let mut removable = BTreeSet::new();
        for (id, demoted_at) in &self.demoted_at {
            let is_responsive = view
                .peers
                .get(id)
                .is_some_and(|peer| peer.liveness(times).is_responsive());
            if !is_responsive || demoted_at.elapsed() >= times.operator_deadline {
                removable.insert(*id);
            }
        }
        removable
    }
}

/// Returns whether the applied state is as recent as Raft's membership, and as everything that
/// earlier leaders committed. Otherwise, it could ask for the previous voters and undo a change.
///
/// An applied membership is also committed, which Raft requires before the next change.
fn can_choose_step(metrics: &RaftMetrics<Types>) -> bool {
    let has_applied_own_term = metrics
        .last_applied
        .is_some_and(|id| id.leader_id.term == metrics.current_term);
    has_applied_own_term && metrics.last_applied >= *metrics.membership_config.log_id()
}

#[derive(Debug, Eq, PartialEq)]
enum Step {
    /// Make this change immediately.
    Change(Change),
    /// Make these nodes the voters, once they pass [`check_ready`].
    ReplaceVoters(BTreeSet<NodeId>),
}

/// Chooses the next step from `membership` toward `nodes`. Returns `None` if there is nothing for
/// this leader to do yet.
fn next_step(
    nodes: &BTreeMap<NodeId, NodeRecord>,
    membership: &Membership,
    leader: NodeId,
    removable: &BTreeSet<NodeId>,
) -> Option<Step> {
    let voters = match membership.get_joint_config().as_slice() {
        [voters] => voters,
        // A leader failed during joint consensus, which must be completed before anything else.
        [.., voters] => return Some(Step::Change(voters.clone().into())),
        [] => return None,
    };
    let staying: BTreeSet<NodeId> = nodes
        .iter()
        .filter(|(_, node)| node.status.is_in_target_membership())
        .map(|(id, _)| *id)
        .collect();

    // A leader that demotes itself would keep leading. If another voter is staying, wait for the
    // leadership policy to hand over to it.
    if !staying.contains(&leader) && !staying.is_disjoint(voters) {
        return None;
    }

    let learners: BTreeMap<_, _> = nodes
        .iter()
        .filter(|(id, node)| {
            node.status == NodeStatus::Joining && membership.get_node(id).is_none()
        })
        .map(|(id, node)| (*id, node.member.clone()))
        .collect();

    if !learners.is_empty() {
        Some(Step::Change(Change::AddNodes(learners)))
    } else if !removable.is_empty() {
        Some(Step::Change(Change::RemoveNodes(removable.clone())))
    } else if staying != *voters {
        Some(Step::ReplaceVoters(staying))
    } else {
        None
    }
}

/// Checks that `voters` can replace the current voters without endangering the quorum or a key.
fn check_ready(
    context: &Context,
    raft_node: &RaftNode,
    metrics: &RaftMetrics<Types>,
    voters: &BTreeSet<NodeId>,
    catch_up_target: Option<LogId>,
) -> Result<(), String> {
    let view = context.view.borrow();
    let membership = metrics.membership_config.membership();
    // A new leader doesn't know what is committed until it has committed an entry in its own term.
    let catch_up_target = catch_up_target.filter(|id| id.leader_id.term == metrics.current_term);

    for id in voters.iter().filter(|id| **id != metrics.id) {
        let is_new = !is_voter(membership, *id);
        if mutant::active(Mutant::VotesTooEarly) && is_new {
            continue;
        }
        if mutant::active(Mutant::NewNodeUnknown) && !is_new {
            continue;
        }

        // A voter that hasn't stored the latest membership rejects connections from the new nodes.
        // If one more node failed, the rest would be unable to talk to each other.
        let acked = metrics
            .replication
            .as_ref()
            .and_then(|progress| *progress.get(id)?);
        if acked < *metrics.membership_config.log_id() {
            return Err(format!(
                "node {id} has not acknowledged the latest membership"
            ));
        }
        if is_new && (catch_up_target.is_none() || acked < catch_up_target) {
            return Err(format!("node {id} is still copying the log"));
        }

        let hello = view.peers.get(id).and_then(|peer| peer.trusted_hello());
        let state = raft_node.replica.state();
        let same_state =
            hello.and_then(|hello| state.hash_at(hello.applied?)?.matches(hello.state?));
        if same_state == Some(false) {
            return Err(format!(
                "the state of node {id} has diverged from the leader's"
            ));
        }
        if hello.is_none() {
            return Err(format!(
                "node {id} has not reported its status, or is not trusted"
            ));
        }
    }

    check_keys_remain_usable(context, &view, metrics, voters)
}

/// Checks that `voters` can sign with every key that the current voters can sign with.
fn check_keys_remain_usable(
    context: &Context,
    view: &View,
    metrics: &RaftMetrics<Types>,
    voters: &BTreeSet<NodeId>,
) -> Result<(), String> {
    let own = context.capabilities.borrow().clone();
    let with_capabilities = |id: NodeId| {
        if id == metrics.id {
            return Some((id, own.clone()));
        }

        // An unresponsive node's keys are already unavailable, so removing it loses nothing.
        let peer = view.peers.get(&id)?;
        if !peer.liveness(&context.times).is_responsive() {
            return None;
        }
        Some((id, Capabilities::from_trusted_peer(peer)?))
    };

    let current_voters = metrics.membership_config.membership().voter_ids();
    let before = current_voters.filter_map(with_capabilities).collect();
    let after = voters
        .iter()
        .copied()
        .filter_map(with_capabilities)
        .collect();
    let mut keys: Vec<_> = own.can_sign.keys().copied().collect();
    keys.retain(|key| key_fault_tolerance(key, &before).is_some());
    if let Some(key) = keys
        .iter()
        .find(|key| key_fault_tolerance(key, &after).is_none())
    {
        return Err(format!("the remaining nodes cannot sign with {key}"));
    }

    let has_leader_for_all = |nodes| joint_fault_tolerance(&keys, nodes).is_some();
    if keys.len() > 1 && has_leader_for_all(&before) && !has_leader_for_all(&after) {
        return Err("no remaining node can sign with all enabled keys".to_owned());
    }
    Ok(())
}

fn is_voter(membership: &Membership, id: NodeId) -> bool {
    membership.voter_ids().any(|voter| voter == id)
}

#[cfg(test)]
mod tests {
    use openraft::StoredMembership;
    use rules::member::Fingerprint;

    use super::*;
    use crate::peers::candidate_filter::tests::id;
    use NodeStatus::{Joining, Leaving, Removed, Voter};

    fn member(id: u64) -> Member {
        Member {
            address: format!("n{id}:7101").parse().unwrap(),
            fingerprint: Fingerprint([u8::try_from(id).unwrap(); 32]),
        }
    }

    /// Returns node 1's next step. `voter_sets` has two elements during joint consensus.
    fn step(
        desired: &[(u64, NodeStatus)],
        voter_sets: &[&[u64]],
        members: &[u64],
        removable: &[u64],
    ) -> Option<Step> {
        let mut nodes = BTreeMap::new();
        for &(id, status) in desired {
            let member = member(id);
            nodes.insert(NodeId(id), NodeRecord { member, status });
        }

        let voter_sets = voter_sets
            .iter()
            .map(|set| set.iter().copied().map(NodeId).collect());
        let members: BTreeMap<_, _> = members
            .iter()
            .map(|id| (NodeId(*id), member(*id)))
            .collect();
        let membership = Membership::new(voter_sets.collect(), members).unwrap();
        next_step(
            &nodes,
            &membership,
            NodeId(1),
            &removable.iter().copied().map(NodeId).collect(),
        )
    }

    #[test]
    fn a_leader_applies_its_log_before_it_chooses_a_step_r38() {
        let in_term_2 = |changed_at, last_applied| {
            let membership = Arc::new(StoredMembership::new(changed_at, Membership::default()));
            can_choose_step(&RaftMetrics {
                current_term: 2,
                last_applied,
                membership_config: Arc::clone(&membership),
                committed_membership_config: membership,
                ..RaftMetrics::new_initial(NodeId(1))
            })
        };

        assert!(!in_term_2(id(1, 5), None));
        assert!(!in_term_2(id(1, 5), id(1, 4)));
        assert!(!in_term_2(id(1, 5), id(1, 6)));
        assert!(in_term_2(id(1, 5), id(2, 8)));

        assert!(!in_term_2(id(2, 9), id(2, 8)));
        assert!(in_term_2(id(2, 9), id(2, 9)));
    }

    #[test]
    fn a_node_is_replaced_in_three_steps_r38() {
        let goal = [(1, Voter), (2, Voter), (3, Leaving), (4, Joining)];
        let add = Some(Step::Change(Change::AddNodes(
            [(NodeId(4), member(4))].into(),
        )));
        assert_eq!(step(&goal, &[&[1, 2, 3]], &[1, 2, 3], &[]), add);

        let voters = Some(Step::ReplaceVoters([1, 2, 4].map(NodeId).into()));
        assert_eq!(step(&goal, &[&[1, 2, 3]], &[1, 2, 3, 4], &[]), voters);

        let voted = [(1, Voter), (2, Voter), (3, Leaving), (4, Voter)];
        let remove = Some(Step::Change(Change::RemoveNodes([NodeId(3)].into())));
        assert_eq!(step(&voted, &[&[1, 2, 4]], &[1, 2, 3, 4], &[3]), remove);

        let removed = [(1, Voter), (2, Voter), (3, Removed), (4, Voter)];
        assert_eq!(step(&removed, &[&[1, 2, 4]], &[1, 2, 4], &[]), None);
    }

    #[test]
    fn an_interrupted_change_of_voters_is_completed_first() {
        let goal = [
            (1, Voter),
            (2, Leaving),
            (3, Leaving),
            (4, Joining),
            (5, Joining),
        ];
        let complete = Some(Step::Change(BTreeSet::from([1, 2, 4].map(NodeId)).into()));
        let sets: [&[u64]; 2] = [&[1, 2, 3], &[1, 2, 4]];
        assert_eq!(step(&goal, &sets, &[1, 2, 3, 4], &[3]), complete);
    }

    #[test]
    fn a_leaving_leader_transfers_leadership_if_it_can() {
        let three = [(1, Leaving), (2, Voter), (3, Voter), (4, Joining)];
        assert_eq!(step(&three, &[&[1, 2, 3]], &[1, 2, 3, 4], &[]), None);

        let alone = [(1, Leaving), (2, Joining)];
        let voters = Some(Step::ReplaceVoters([NodeId(2)].into()));
        assert_eq!(step(&alone, &[&[1]], &[1, 2], &[]), voters);
    }
}
