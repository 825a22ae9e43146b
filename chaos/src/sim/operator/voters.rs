//! Determines when a membership change is complete, and does the operator's follow-up work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use node::cluster::View;
use rules::NodeId;
use rules::state::{NodeRecord, NodeStatus};
use tokio::time::sleep;

use crate::sim::host::{Crash, Host};
use crate::sim::network::Machine;
use crate::sim::shares;
use crate::sim::world::World;

/// How long the operator waits for one change. This is longer than any command takes.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the last change may take after all faults have ended.
const SETTLE_LIMIT: Duration = Duration::from_secs(30);

/// Starts every machine, waits until the last membership change is complete, and returns the
/// voters. If the change never completes, the run fails and the result is empty.
pub(in crate::sim) async fn settle(world: &Arc<World>) -> Vec<Machine> {
    for host in world.hosts() {
        host.set_powered_off(false);
        host.start_later(Duration::ZERO);
    }
    // The last command may still be committed.
    sleep(CHANGE_TIMEOUT).await;
    set_addresses(world);

    let end_us = world.history.at_us_after(SETTLE_LIMIT);
    while world.history.at_us() < end_us {
        if let Some(voters) = settled_voters(world)
            && world
                .hosts()
                .iter()
                .all(|host| is_at_rest(world, host, &voters))
        {
            return voters;
        }
        sleep(Duration::from_millis(50)).await;
    }

    let hosts: Vec<_> = world.hosts().iter().map(|host| describe(host)).collect();
    world.add_unexplained(format!(
        "the membership change did not complete: {hosts:#?}"
    ));
    Vec::new()
}

/// Returns the voters, provided that all of them are running and see no change in progress.
pub(super) fn settled_voters(world: &World) -> Option<Vec<Machine>> {
    let voter_ids = world.host(world.leader()?)?.view()?.voters;
    let mut hosts = world.hosts();
    hosts.retain(|host| {
        host.node()
            .is_some_and(|node| voter_ids.contains(&NodeId(node)))
    });
    if hosts.len() != voter_ids.len() {
        return None;
    }

    for host in &hosts {
        let view = host.view()?;
        if view.voters != voter_ids || has_pending_change(&view) {
            return None;
        }
    }
    Some(hosts.iter().map(|host| host.machine).collect())
}

fn has_pending_change(view: &View) -> bool {
    view.nodes.iter().any(|(id, node)| match node.status {
        NodeStatus::Voter => !view.voters.contains(id),
        NodeStatus::Joining | NodeStatus::Leaving => true,
        NodeStatus::Removed => false,
    })
}

/// Returns whether there is nothing left to wait for on this host.
fn is_at_rest(world: &World, host: &Host, voters: &[Machine]) -> bool {
    let Some(view) = host.view() else {
        return true;
    };

    if voters.contains(&host.machine) {
        // A newly elected leader may have a command that it hasn't applied yet.
        return !view.is_leader || view.applied == view.last_log_index;
    }

    // A removed node must exit, unless it can't learn of its removal because it doesn't know the
    // current address of any voter.
    let knows_a_voter = voters
        .iter()
        .filter_map(|voter| world.host(*voter))
        .any(|voter| {
            voter
                .node()
                .and_then(|node| view.members.get(&NodeId(node)))
                .is_some_and(|known| known.address == voter.address())
        });
    !knows_a_voter
}

fn describe(host: &Host) -> String {
    let nodes: BTreeMap<_, _> = node_records(host)
        .iter()
        .map(|(id, node)| (*id, node.status))
        .collect();
    let view = host
        .view()
        .map(|view| (view.leader, view.voters, view.unreachable));
    format!("{host:?} is node {:?}: {view:?} {nodes:?}", host.node())
}

/// Returns the node records in a host's replicated state.
pub(super) fn node_records(host: &Host) -> BTreeMap<NodeId, NodeRecord> {
    match host.replica() {
        Some(replica) => replica.state().nodes.clone(),
        None => BTreeMap::new(),
    }
}

/// Gives the voters new shares of all threshold keys, because a replacement node has none, and
/// restarts them.
pub(in crate::sim) fn split_keys_again(world: &World, voters: &[Machine]) {
    let hosts: BTreeMap<_, _> = voters
        .iter()
        .filter_map(|voter| world.node_of(*voter).zip(world.host(*voter)))
        .collect();
    let holders = hosts.keys().copied().collect();

    for key in world.plan.keys.iter().filter(|key| key.is_threshold) {
        let Some(split) = shares::resplit(key.set, &holders) else {
            return world.add_unexplained(format!("cannot split a key for nodes {holders:?}"));
        };
        for (host, share) in hosts.values().zip(split.shares.into_values()) {
            host.signers.import_share(key.set, share);
            host.crash(Crash::Kill);
            host.start_later(Duration::ZERO);
        }
    }
}

/// Runs `quorate cluster address` on each node that can't reach any peer, which happens if all of
/// them moved while it was down.
fn set_addresses(world: &World) {
    let hosts = world.hosts();
    for host in &hosts {
        let Some(running) = host.running() else {
            continue;
        };
        let view = running.cluster.view().borrow().clone();
        let mut others = view.voters.iter().filter(|id| Some(id.0) != host.node());
        if others.clone().count() == 0 || !others.all(|id| view.unreachable.contains(id)) {
            continue;
        }

        world.coverage.count("operator: addresses set");
        let records = running.cluster.data_dir().peer_records();
        for other in &hosts {
            if let Some(node) = other.node() {
                records.set_address(NodeId(node), &other.address());
            }
        }
    }
}
