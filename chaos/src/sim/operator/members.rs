//! Replaces nodes: dead ones, running ones and the leader. Adds two nodes, removes two, and moves one
//! to another address. Some new nodes fail while they join, and some removed nodes come back with
//! their old disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use raft_store::identity::ClusterState;
use rules::command::{OperatorCommand, Refusal};
use rules::member::Member;
use rules::state::{NodeRecord, NodeStatus};
use tokio::time::sleep;

use super::Operator;
use super::commands::Reply;
use crate::sim::faults::{end_fault_after, start_fault};
use crate::sim::features::Keystore;
use crate::sim::host::{Crash, Host, Membership};
use crate::sim::network::Machine;
use crate::sim::shares;
use crate::sim::world::World;

/// How many machines a run has until it heals, with the first three.
const MACHINES_MAX: usize = 9;
/// How long the operator waits for one change before the next one. Longer than any command takes.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the last change may take after all faults have ended.
const SETTLE_LIMIT: Duration = Duration::from_secs(30);

impl Operator {
    /// Changes the nodes until the time of faults is over.
    pub async fn change_nodes(mut self) {
        // The simulator splits threshold keys for exactly three nodes.
        let can_resize = self.sender.world.plan.features.keystore != Keystore::Threshold;
        while !self.is_over() {
            match self.sender.dice.between(0, 5) {
                0 | 1 if can_resize => self.change_size().await,
                2 => self.move_node().await,
                _ => self.replace_node().await,
            }
            if self.sender.dice.chance(400) {
                self.repeat_old_change().await;
            }
            if self.sender.dice.chance(500) {
                self.return_removed_nodes();
            }
            if self.sender.dice.chance(300) {
                self.add_removed_node().await;
            }
            self.rest().await;
        }
    }

    /// Replaces a node. If the new one fails while it joins, replaces that too.
    async fn replace_node(&mut self) {
        let world = Arc::clone(&self.sender.world);
        let Some(mut old) = self.prepare_node_to_replace() else {
            return;
        };
        loop {
            if world.hosts().len() >= MACHINES_MAX {
                return;
            }
            let Some(new) = install(&world) else {
                return;
            };
            new.start();
            if !self.change(&[Arc::clone(&new)], &[old]).await {
                return;
            }
            let lost_after = self.sender.dice.millis(0, 1_500);
            if !self.sender.dice.chance(300) {
                break;
            }
            sleep(lost_after).await;
            if world.is_healing() {
                return;
            }
            new.set_off(true);
            start_fault(&world, "new node lost", &[new.machine], "it has no power");
            old = new;
        }
        if self.wait_for_voters().await {
            self.sender.count("operator: node replaced");
        }
    }

    /// Replaces a node with one that has the same kind of keystore, and waits until the change is complete.
    pub(in crate::sim) async fn replace_healthy_node(mut self, old: Machine) -> Option<()> {
        let world = Arc::clone(&self.sender.world);
        let old = world.host(old)?;
        let new = install(&world)?;
        new.signers.set_voting_only(old.signers.is_voting_only());
        new.start();
        if !self.change(&[Arc::clone(&new)], &[old]).await {
            return None;
        }

        let voters = settle(&world).await;
        split_keys_again(&world, &voters);
        voters.contains(&new.machine).then_some(())
    }

    /// Adds two nodes, or removes two.
    async fn change_size(&mut self) {
        let world = Arc::clone(&self.sender.world);
        let Some(voters) = settled_voters(&world).filter(|_| !world.is_healing()) else {
            return;
        };
        let can_add = voters.len() < 5 && world.hosts().len() < MACHINES_MAX - 1;
        let (new, old) = if can_add && self.sender.dice.chance(600) {
            let new: Vec<_> = (0..2).filter_map(|_| install(&world)).collect();
            new.iter().for_each(Host::start);
            (new, Vec::new())
        } else {
            let first = usize::try_from(self.sender.dice.between(0, 2)).unwrap_or_default();
            let old = voters.iter().cycle().skip(first).take(2);
            let old = old.filter_map(|old| world.host(*old));
            let old = old.filter(|host| host.membership() == Membership::Member);
            (Vec::new(), old.collect::<Vec<_>>())
        };
        let remaining = voters
            .iter()
            .filter(|voter| old.iter().all(|host| host.machine != **voter));
        let keeps_a_signer = remaining
            .filter_map(|voter| world.host(*voter))
            .any(|host| !host.signers.is_voting_only());
        let is_possible =
            new.len().max(old.len()) == 2 && old.len() < voters.len() && keeps_a_signer;
        if is_possible && self.change(&new, &old).await && self.wait_for_voters().await {
            self.sender.count(match new.is_empty() {
                true => "operator: two nodes removed",
                false => "operator: two nodes added",
            });
        }
    }

    /// Restarts a node at another address. The others must learn it before the next one moves.
    async fn move_node(&mut self) {
        let world = Arc::clone(&self.sender.world);
        let machine = self.sender.any_machine();
        let Some(host) = world
            .host(machine)
            .filter(|_| settled_voters(&world).is_some())
        else {
            return;
        };
        if host.crash(Crash::Kill) {
            host.change_address();
            host.start();
            if self.wait_for_voters().await {
                self.sender.count("operator: node moved");
            }
        }
    }

    /// Waits until all voters run and no change is in progress. Returns false after a while.
    async fn wait_for_voters(&self) -> bool {
        let world = &self.sender.world;
        let end_us = world.history.at_us_after(CHANGE_TIMEOUT);
        while !world.is_healing() && world.history.at_us() < end_us {
            if settled_voters(world).is_some() {
                return true;
            }
            sleep(Duration::from_millis(20)).await;
        }
        false
    }

    /// Draws the node to replace: one that has failed permanently, a running one, or the leader.
    fn prepare_node_to_replace(&mut self) -> Option<Arc<Host>> {
        let world = Arc::clone(&self.sender.world);
        let (drawn, kind) = (self.sender.any_machine(), self.sender.dice.between(0, 2));
        let leader = world.leader().filter(|_| kind == 2);
        let host = world.host(leader.unwrap_or(drawn))?;
        if world.is_healing() || host.membership() != Membership::Member {
            return None;
        }
        if holds_needed_share(&world, &host) {
            return None;
        }
        // If the only voter fails permanently, nobody can replace it.
        if kind == 0 && settled_voters(&world).is_some_and(|voters| voters.len() > 1) {
            host.set_off(true);
            start_fault(&world, "node lost", &[host.machine], "it has no power");
        }
        Some(host)
    }

    /// Adds and removes these nodes. Tries again until the result is known, as an operator would.
    async fn change(&mut self, new: &[Arc<Host>], old: &[Arc<Host>]) -> bool {
        let world = Arc::clone(&self.sender.world);
        for host in old {
            host.set_membership(Membership::Leaving);
        }
        while !world.is_healing() {
            let leave = old.iter().map(|host| assigned_id(&world, host));
            let Some(leave) = leave.collect::<Option<BTreeSet<_>>>() else {
                sleep(Duration::from_millis(50)).await;
                continue;
            };
            let text = format!("{leave:?}");
            let command = OperatorCommand::ChangeNodes {
                join: new.iter().map(member).collect(),
                leave,
            };
            self.sender.remember(&command);
            let machine = self.sender.any_machine();
            match self.sender.propose(machine, &command).await {
                Reply::Committed(_) => return true,
                // Nodes publish their view with each heartbeat, so the operator may not see yet that
                // its last nodes are still joining.
                Reply::Refused(Refusal::ClusterSize { joining, .. })
                    if old.is_empty() && !joining.is_empty() =>
                {
                    self.sender.count("operator: added nodes too early");
                    return false;
                }
                Reply::Refused(refusal) => {
                    let text = format!("nodes {text} could not be removed: {refusal}");
                    world.add_unexplained(text);
                    return false;
                }
                Reply::Unknown | Reply::Missing => sleep(Duration::from_millis(100)).await,
            }
        }
        false
    }

    /// Sends an old change again. It must change nothing.
    async fn repeat_old_change(&mut self) {
        if let Some(command) = self.sender.draw_old_change() {
            self.sender.count("operator: late change of nodes");
            let machine = self.sender.any_machine();
            self.sender.propose(machine, &command).await;
        }
    }

    /// Tries to replace a node by a removed one. This must be refused, because the key of a removed
    /// node is never used again.
    async fn add_removed_node(&mut self) {
        let world = Arc::clone(&self.sender.world);
        let (machine, hosts) = (self.sender.any_machine(), world.hosts());
        let mut removed = hosts.iter();
        let removed = removed.find(|host| host.membership() == Membership::Removed);
        let (Some(removed), Some(id)) = (removed, world.node_of(machine)) else {
            return;
        };
        let command = OperatorCommand::ChangeNodes {
            join: vec![member(removed)],
            leave: BTreeSet::from([id]),
        };
        if let Reply::Refused(_) = self.sender.propose(machine, &command).await {
            self.sender.count("operator: removed node refused");
        }
    }

    /// Replaces a node while another one is isolated. Once the change is complete, the leader fails
    /// permanently, and the isolated node returns. The two others must be able to sign. Returns their
    /// machines.
    pub async fn lose_leader_after_change(self, voters: Vec<Machine>) -> Vec<Machine> {
        let world = Arc::clone(&self.sender.world);
        let leader = world.leader().filter(|leader| voters.contains(leader));
        let others: Vec<_> = voters.iter().filter(|one| Some(**one) != leader).collect();
        let (Some(leader), &[isolated, old, ref rest @ ..]) = (leader, others.as_slice()) else {
            return voters;
        };
        let rest = rest.iter().map(|machine| **machine);
        let (Some(old), Some(new)) = (world.host(*old), install(&world)) else {
            return voters;
        };
        world.network.isolate(*isolated);
        start_fault(&world, "isolated node", &[*isolated], "messages are lost");
        new.start();
        old.set_membership(Membership::Leaving);
        let command = OperatorCommand::ChangeNodes {
            join: vec![member(&new)],
            leave: assigned_id(&world, &old).into_iter().collect(),
        };
        self.sender.propose(leader, &command).await;
        let votes = || {
            let running = world.host(leader)?.running()?;
            let now = running.cluster.view().borrow().clone();
            Some(now.voters.contains(&new.node()?) && !now.voters.contains(&old.node()?))
        };
        for wait in 0..1_500 {
            if votes() == Some(true) && old.running().is_none() {
                break;
            }
            if wait == 200 {
                world.network.reconnect(*isolated);
            }
            sleep(Duration::from_millis(20)).await;
        }
        if let Some(host) = world.host(leader) {
            host.set_off(true);
        }
        start_fault(&world, "node lost", &[leader], "it has no power");
        world.network.reconnect(*isolated);
        [*isolated, new.machine].into_iter().chain(rest).collect()
    }

    /// Starts all removed nodes again, with their old disks. Some cannot reach the cluster at first.
    fn return_removed_nodes(&mut self) {
        let world = Arc::clone(&self.sender.world);
        let mut removed = world.hosts();
        removed.retain(|host| host.membership() == Membership::Removed);
        if removed.is_empty() || world.is_healing() {
            return;
        }
        let machines: Vec<Machine> = removed.iter().map(|host| host.machine).collect();
        let fault = start_fault(&world, "removed node returns", &machines, "exit code 66");
        if self.sender.dice.chance(600) {
            for (old, member) in machines
                .iter()
                .flat_map(|old| world.machines().into_iter().map(|member| (*old, member)))
            {
                world.network.cut(old, member);
                world.network.cut(member, old);
            }
        }
        for host in removed {
            host.set_off(false);
            host.start();
        }
        let time = self.sender.dice.millis(500, 2_500);
        end_fault_after(&world, fault, time, move |world| {
            for machine in machines {
                world.network.reconnect(machine);
            }
        });
    }
}

/// Waits until the last change of nodes is complete, and returns the machines of the voters. All
/// machines run, so each removed node must have stopped, unless it knows none of these voters, or only
/// where they were.
pub async fn settle(world: &Arc<World>) -> Vec<Machine> {
    for host in world.hosts() {
        host.set_off(false);
        host.start_later(Duration::ZERO);
    }
    sleep(CHANGE_TIMEOUT).await; // the last command may still be committed
    set_addresses(world);
    let end_us = world.history.at_us_after(SETTLE_LIMIT);
    while world.history.at_us() < end_us {
        if let Some(voters) = settled_voters(world).filter(|voters| {
            let hosts = world.hosts();
            let mut running = hosts.iter().filter(|host| host.running().is_some());
            // A leader that was just elected may have a command that it has not applied yet.
            let is_applied = |host: &Arc<Host>| {
                let view = host.running().map(|it| it.cluster.view().borrow().clone());
                view.is_some_and(|view| !view.is_leader || view.applied == view.last_log)
            };
            running.all(|host| match voters.contains(&host.machine) {
                true => is_applied(host),
                false => !knows_any(world, host, voters),
            })
        }) {
            return voters;
        }
        sleep(Duration::from_millis(50)).await;
    }
    let hosts = world.hosts().into_iter().map(|host| {
        let nodes = nodes(&host)
            .iter()
            .map(|(id, node)| (*id, node.status))
            .collect::<BTreeMap<_, _>>();
        let running = host.running();
        let view = running.map(|running| running.cluster.view().borrow().clone());
        let view = view.map(|view| (view.leader, view.voters, view.unreachable));
        format!("{host:?} is node {:?}: {view:?} {nodes:?}", host.node())
    });
    let hosts = hosts.collect::<Vec<_>>();
    world.add_unexplained(format!("the change of nodes did not end: {hosts:#?}"));
    Vec::new()
}

/// Returns whether a machine has one of the last two shares. The cluster won't remove it until the key is split again.
fn holds_needed_share(world: &World, host: &Host) -> bool {
    let first_hosts = world.hosts().into_iter().take(3);
    let holders: Vec<_> = first_hosts
        .filter(|host| host.membership() == Membership::Member)
        .map(|host| host.machine)
        .collect();
    world.plan.features.keystore == Keystore::Threshold
        && holders.len() <= 2
        && holders.contains(&host.machine)
}

/// Gives the voters new shares of all threshold keys, because a replacement node has none, and restarts them.
pub(in crate::sim) fn split_keys_again(world: &World, voters: &[Machine]) {
    let hosts: BTreeMap<_, _> = voters
        .iter()
        .filter_map(|voter| world.node_of(*voter).zip(world.host(*voter)))
        .collect();
    let holders = hosts.keys().copied().collect();
    for key in world.plan.keys.iter().filter(|key| key.is_threshold) {
        let Some(split) = shares::split_again(key.set, &holders) else {
            return world.add_unexplained(format!("cannot split a key for nodes {holders:?}"));
        };
        for (host, share) in hosts.values().zip(split.shares.into_values()) {
            host.signers.import_share(key.set, share);
            host.crash(Crash::Kill);
            host.start_later(Duration::ZERO);
        }
    }
}

/// Runs `quorate cluster address` on each node that reaches no other: all have moved since it last
/// did.
fn set_addresses(world: &World) {
    let hosts = world.hosts();
    for host in &hosts {
        let Some(running) = host.running() else {
            continue;
        };
        let view = running.cluster.view().borrow().clone();
        let mut others = view.voters.iter().filter(|id| Some(**id) != host.node());
        if others.clone().count() == 0 || !others.all(|id| view.unreachable.contains(id)) {
            continue;
        }
        world.coverage.count("operator: addresses set");
        let records = running.cluster.data_dir().peer_records();
        for other in &hosts {
            if let Some(node) = other.node() {
                records.set_address(node, &other.address());
            }
        }
    }
}

fn knows_any(world: &World, host: &Arc<Host>, voters: &[Machine]) -> bool {
    let Some(running) = host.running() else {
        return false;
    };
    let members = running.cluster.view().borrow().members.clone();
    let mut voters = voters.iter().filter_map(|voter| world.host(*voter));
    voters.any(|voter| {
        let known = voter.node().and_then(|node| members.get(&node));
        known.is_some_and(|known| known.address == voter.address())
    })
}

/// Returns the machines of the voters, if all of them run and know that no change is in progress.
fn settled_voters(world: &World) -> Option<Vec<Machine>> {
    let hosts = world.hosts();
    let leader = world.host(world.leader()?)?;
    let view = leader.running()?.cluster.view().borrow().clone();
    let voters = hosts.into_iter().filter(|host| {
        let node = host.node();
        node.is_some_and(|node| view.voters.contains(&node))
    });
    let voters: Vec<_> = voters.collect();
    let is_settled = |host: &Arc<Host>| {
        let running = host.running()?;
        let now = running.cluster.view().borrow().clone();
        let mut nodes = now.nodes.iter().filter(|(id, node)| match node.status {
            NodeStatus::Voter => !now.voters.contains(id),
            NodeStatus::Joining | NodeStatus::Leaving => true,
            NodeStatus::Removed => false,
        });
        Some(nodes.next().is_none() && now.voters == view.voters)
    };
    let is_complete = voters.len() == view.voters.len()
        && voters.iter().all(|host| is_settled(host) == Some(true));
    is_complete.then(|| voters.iter().map(|host| host.machine).collect())
}

/// Installs a node that asks the members of the cluster to let it join.
fn install(world: &World) -> Option<Arc<Host>> {
    let hosts = world.hosts();
    let members = hosts
        .iter()
        .filter(|host| host.is_member())
        .map(member)
        .collect();
    match world.install(ClusterState::Joining(members)) {
        Ok(host) => Some(host),
        Err(error) => {
            world.add_unexplained(format!("no data directory for a new node: {error}"));
            None
        }
    }
}

fn member(host: &Arc<Host>) -> Member {
    host.member().member()
}

/// Returns the records of all nodes that a machine knows.
fn nodes(host: &Arc<Host>) -> BTreeMap<u64, NodeRecord> {
    let running = host.running();
    let replica = running.and_then(|running| running.cluster.replica().cloned());
    replica.map_or_else(BTreeMap::new, |replica| replica.state().nodes.clone())
}

/// Returns the id of a machine's node, which the cluster may know before the machine does.
fn assigned_id(world: &World, host: &Arc<Host>) -> Option<u64> {
    let all = world.hosts();
    let mut known = all.iter().flat_map(nodes);
    let found = known.find(|(_, node)| node.member.fingerprint == host.key.fingerprint());
    found.map(|(id, _)| id)
}
