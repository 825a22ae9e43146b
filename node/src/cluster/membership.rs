//! Changes the membership of Raft until it has the nodes that an operator wants.
//!
//! A committed command says which nodes these are (`raft_store::rules`). At each heartbeat, the
//! leader takes one step, which it chooses only from the current state. So if any node crashes, the
//! next leader continues, and no command has to be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::Precondition;
use openraft::{ChangeMembers, RaftMetrics, ServerState};
use raft_store::types::{LogId, Membership, Types};
use rules::member::Member;
use rules::mutant::{self, Mutant};
use rules::state::{NodeRecord, NodeStatus};
use tokio::time::{Instant, timeout};

use super::member::RaftNode;
use super::shares::key_fault_tolerance;
use super::{Capabilities, Context};

/// A change of the membership.
type Change = ChangeMembers<u64, Member>;

/// Runs until it is aborted.
pub(super) async fn run(context: Arc<Context>, raft_node: Arc<RaftNode>) {
    let mut tick = context.ticker.interval(context.times.heartbeat);
    let mut leader = Leader::default();
    loop {
        tick.tick().await;
        let metrics = raft_node.raft.metrics().borrow_watched().clone();
        let change = match metrics.state {
            ServerState::Leader => leader.next(&context, &raft_node, &metrics),
            ServerState::Learner
            | ServerState::Follower
            | ServerState::Candidate
            | ServerState::Shutdown => {
                leader = Leader::default();
                None
            }
        };
        if let Some(change) = change {
            tracing::info!(%change, "changing the membership");
            let last_membership_log_id = *metrics.membership_config.log_id();
            let unchanged = Precondition::LastMembershipLogId {
                last_membership_log_id,
            };
            let changing = raft_node
                .raft
                .change_membership_if(change, true, [unchanged]);
            // After any error, the next step follows from the state again.
            match timeout(context.times.operator_deadline, changing).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => tracing::info!(%error, "the membership was not changed yet"),
                Err(_elapsed) => tracing::info!("a change of the membership takes long"),
            }
        }
    }
}

/// What a leader remembers from one step to the next.
#[derive(Debug, Default)]
struct Leader {
    /// The last entry that was committed one heartbeat ago, and when that was.
    committed: Option<(LogId, Instant)>,
    /// Since when leaving nodes have not voted.
    left: BTreeMap<u64, Instant>,
    /// Why the change waits. It is logged once.
    waits: Option<String>,
}

impl Leader {
    /// Returns the next change, if one is possible now.
    fn next(
        &mut self,
        context: &Context,
        raft_node: &RaftNode,
        metrics: &RaftMetrics<Types>,
    ) -> Option<Change> {
        let previous = std::mem::replace(
            &mut self.committed,
            metrics.local_committed.map(|id| (id, Instant::now())),
        );
        // After this process was paused, the previous heartbeat is too old to show that a new node has caught up.
        let committed = previous
            .filter(|(_, at)| at.elapsed() < context.times.election_max)
            .map(|(id, _)| id);
        if metrics.membership_config != metrics.committed_membership_config {
            return None;
        }
        let nodes = raft_node.replica.state().nodes.clone();
        let membership = metrics.membership_config.membership();
        let gone = self.gone(context, &nodes, membership);
        match next_step(&nodes, membership, metrics.id, &gone)? {
            Step::Change(change) => Some(change),
            Step::ReplaceVoters(voters) => {
                let ready = check_ready(context, raft_node, metrics, &voters, committed);
                let current: BTreeSet<u64> = membership.voter_ids().collect();
                let change = match voters.is_subset(&current) {
                    false if mutant::active(Mutant::FourVoters) => Change::AddVoterIds(voters),
                    true | false => voters.into(),
                };
                self.log(ready.err()).then_some(change)
            }
        }
    }

    /// Logs a new reason to wait. Returns whether there is none.
    fn log(&mut self, waits: Option<String>) -> bool {
        if let Some(reason) = waits.as_ref().filter(|_| waits != self.waits) {
            tracing::info!("the change of members waits: {reason}");
        }
        self.waits = waits;
        self.waits.is_none()
    }

    /// Returns the leaving nodes that no longer vote and do not respond. A node that responds gets
    /// some time to finish its requests and to store that it was removed.
    fn gone(
        &mut self,
        context: &Context,
        nodes: &BTreeMap<u64, NodeRecord>,
        membership: &Membership,
    ) -> BTreeSet<u64> {
        let times = &context.times;
        let view = context.view.borrow();
        let leaving = nodes.iter().filter(|(id, node)| {
            node.status == NodeStatus::Leaving && membership.voter_ids().all(|voter| voter != **id)
        });
        let leaving: BTreeSet<u64> = leaving.map(|(id, _)| *id).collect();
        self.left.retain(|id, _| leaving.contains(id));
        let is_gone = |id: &u64| {
            let is_responsive = view
                .peers
                .get(id)
                .is_some_and(|peer| peer.liveness(times).is_responsive());
            let left = self.left.entry(*id).or_insert_with(Instant::now);
            !is_responsive || left.elapsed() >= times.operator_deadline
        };
        leaving.into_iter().filter(is_gone).collect()
    }
}

/// The next step of a change.
#[derive(Debug, Eq, PartialEq)]
enum Step {
    /// Change the membership now.
    Change(Change),
    /// Let these nodes vote, once they are ready.
    ReplaceVoters(BTreeSet<u64>),
}

/// Chooses the next step of the leader `me`. Returns none if there is nothing to do, or a node must
/// do something first. The nodes in `gone` can be removed.
fn next_step(
    nodes: &BTreeMap<u64, NodeRecord>,
    membership: &Membership,
    me: u64,
    gone: &BTreeSet<u64>,
) -> Option<Step> {
    let voters = match membership.get_joint_config().as_slice() {
        [voters] => voters,
        // A leader was lost during this change. It must be completed before anything else.
        [.., voters] => return Some(Step::Change(voters.clone().into())),
        [] => return None,
    };
    let staying = nodes.iter().filter(|(_, node)| node.status.stays());
    let staying: BTreeSet<u64> = staying.map(|(id, _)| *id).collect();
    // A leader that does not vote would continue to lead. So it transfers leadership first, if it can.
    if !staying.contains(&me) && staying.iter().any(|id| voters.contains(id)) {
        return None;
    }
    let new = nodes.iter().filter(|(id, node)| {
        node.status == NodeStatus::Joining && membership.get_node(id).is_none()
    });
    let new: BTreeMap<_, _> = new.map(|(id, node)| (*id, node.member.clone())).collect();
    if !new.is_empty() {
        return Some(Step::Change(Change::AddNodes(new)));
    }
    if !gone.is_empty() {
        return Some(Step::Change(Change::RemoveNodes(gone.clone())));
    }
    (staying != *voters).then_some(Step::ReplaceVoters(staying))
}

/// Checks that `voters` can replace the current voters without a loss.
fn check_ready(
    context: &Context,
    raft_node: &RaftNode,
    metrics: &RaftMetrics<Types>,
    voters: &BTreeSet<u64>,
    committed: Option<LogId>,
) -> Result<(), String> {
    let view = context.view.borrow();
    let hello = |id: &u64| view.peers.get(id)?.trusted_hello();
    let format = raft_node.replica.state().format;
    let membership = metrics.membership_config.membership();
    for id in voters.iter().filter(|id| **id != metrics.id) {
        let acked = metrics.replication.as_ref().and_then(|all| *all.get(id)?);
        let is_new = membership.voter_ids().all(|voter| voter != *id);
        let skipped = match is_new {
            true => Mutant::VotesTooEarly,
            false => Mutant::NewNodeUnknown,
        };
        if mutant::active(skipped) {
            continue;
        }
        // A voter that has not stored the last membership rejects the keys of new nodes. If one
        // more node failed, the rest could not talk to each other.
        if acked < *metrics.membership_config.log_id() {
            return Err(format!("node {id} does not respond"));
        }
        // A new leader does not know what is committed until an entry of its own term is.
        let committed = committed.filter(|id| id.leader_id.term == metrics.current_term);
        if is_new && (committed.is_none() || acked < committed) {
            return Err(format!("node {id} is still copying the log"));
        }
        let state = raft_node.replica.state();
        let same = hello(id).and_then(|hello| state.hash_at(hello.applied?)?.same(hello.state?));
        if same == Some(false) {
            return Err(format!("node {id} has another state than this node"));
        }
        if !hello(id).is_some_and(|hello| hello.formats.contains(&format)) {
            return Err(format!("node {id} cannot read log format {format}"));
        }
    }
    // The key of a node that does not respond is lost already.
    let alive = |id: &u64| {
        view.peers
            .get(id)
            .filter(|peer| peer.liveness(&context.times).is_responsive())
    };
    let own = context.capabilities.borrow().clone();
    let node = |id: u64| match id == metrics.id {
        true => Some((id, own.clone())),
        false => Some((id, Capabilities::of_trusted(alive(&id)?)?)),
    };
    let now = membership.voter_ids().filter_map(node).collect();
    let then = voters.iter().copied().filter_map(node).collect();
    let is_lost = |key: &&_| {
        key_fault_tolerance(key, &now).is_some() && key_fault_tolerance(key, &then).is_none()
    };
    if let Some(key) = own.can_sign.keys().find(is_lost) {
        return Err(format!("the nodes that stay cannot sign with {key}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rules::member::Fingerprint;

    use super::*;
    use NodeStatus::{Joining, Leaving, Removed, Voter};

    fn member(id: u64) -> Member {
        Member {
            address: format!("n{id}:7101").parse().unwrap(),
            fingerprint: Fingerprint([u8::try_from(id).unwrap(); 32]),
        }
    }

    fn step(
        nodes: &[(u64, NodeStatus)],
        voters: &[&[u64]],
        listed: &[u64],
        gone: &[u64],
    ) -> Option<Step> {
        let nodes = nodes.iter().map(|(id, status)| {
            let (member, status) = (member(*id), *status);
            (*id, NodeRecord { member, status })
        });
        let sets = voters.iter().map(|set| set.iter().copied().collect());
        let listed: BTreeMap<_, _> = listed.iter().map(|id| (*id, member(*id))).collect();
        let membership = Membership::new(sets.collect(), listed).unwrap();
        next_step(
            &nodes.collect(),
            &membership,
            1,
            &gone.iter().copied().collect(),
        )
    }

    #[test]
    fn a_node_is_replaced_in_three_steps_r38() {
        let goal = [(1, Voter), (2, Voter), (3, Leaving), (4, Joining)];
        let add = Some(Step::Change(Change::AddNodes([(4, member(4))].into())));
        assert_eq!(step(&goal, &[&[1, 2, 3]], &[1, 2, 3], &[]), add);
        let voters = Some(Step::ReplaceVoters([1, 2, 4].into()));
        assert_eq!(step(&goal, &[&[1, 2, 3]], &[1, 2, 3, 4], &[]), voters);
        let voted = [(1, Voter), (2, Voter), (3, Leaving), (4, Voter)];
        let remove = Some(Step::Change(Change::RemoveNodes([3].into())));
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
        let complete = Some(Step::Change(BTreeSet::from([1, 2, 4]).into()));
        let sets: [&[u64]; 2] = [&[1, 2, 3], &[1, 2, 4]];
        assert_eq!(step(&goal, &sets, &[1, 2, 3, 4], &[3]), complete);
    }

    #[test]
    fn a_leaving_leader_transfers_leadership_if_it_can() {
        let three = [(1, Leaving), (2, Voter), (3, Voter), (4, Joining)];
        assert_eq!(step(&three, &[&[1, 2, 3]], &[1, 2, 3, 4], &[]), None);
        let alone = [(1, Leaving), (2, Joining)];
        let voters = Some(Step::ReplaceVoters([2].into()));
        assert_eq!(step(&alone, &[&[1]], &[1, 2], &[]), voters);
    }
}
