//! Membership changes during faults.
//!
//! The operator replaces dead nodes, running nodes and the leader, grows and shrinks the cluster,
//! and changes addresses. Some new nodes fail while joining, and some removed nodes come back with
//! their old disks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use raft_store::identity::ClusterState;
use rules::NodeId;
use rules::command::{OperatorCommand, Refusal};
use rules::member::Member;
use tokio::time::sleep;

use super::Operator;
use super::commands::{CommandSender, Reply};
use super::voters::{CHANGE_TIMEOUT, node_records, settle, settled_voters, split_keys_again};
use crate::sim::faults::{end_fault_after, start_fault};
use crate::sim::features::Keystore;
use crate::sim::host::{Crash, Host, Membership};
use crate::sim::network::Machine;
use crate::sim::world::World;

/// The most machines that a run installs before healing, including the first three.
const MACHINES_MAX: usize = 9;

/// An operator who manages nodes rather than keys.
pub(in crate::sim) struct MembershipChanger {
    sender: CommandSender,
}

impl MembershipChanger {
    pub(in crate::sim) fn new(operator: Operator) -> Self {
        Self {
            sender: operator.sender,
        }
    }

    /// Makes random changes until healing starts.
    pub(in crate::sim) async fn run(mut self) {
        // The simulator splits threshold keys for exactly three nodes.
        let can_resize = self.sender.world.plan.features.keystore != Keystore::Threshold;
        while !self.sender.world.is_healing() {
            match self.sender.rng.between(0, 5) {
                0 | 1 if can_resize => self.change_size().await,
                2 => self.move_node().await,
                _ => self.replace_node().await,
            }

            if self.sender.rng.chance(400) {
                self.repeat_old_change().await;
            }
            if self.sender.rng.chance(500) {
                self.return_removed_nodes();
            }
            if self.sender.rng.chance(300) {
                self.add_removed_node().await;
            }
            sleep(self.sender.rng.millis(50, 400)).await;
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
            let is_committed = self.change(&[Arc::clone(&new)], &[old]).await;
            if !is_committed {
                return;
            }

            let lost_after = self.sender.rng.millis(0, 1_500);
            if !self.sender.rng.chance(300) {
                break;
            }
            sleep(lost_after).await;
            if world.is_healing() {
                return;
            }
            new.set_powered_off(true);
            start_fault(&world, "new node lost", &[new.machine], "it has no power");
            old = new;
        }

        if self.wait_for_voters().await {
            self.sender.count("operator: node replaced");
        }
    }

    /// Replaces a node with one that has the same kind of keystore, and waits until the change is
    /// complete.
    pub(in crate::sim) async fn replace_healthy_node(mut self, old: Machine) -> Option<()> {
        let world = Arc::clone(&self.sender.world);
        let old = world.host(old)?;
        let new = install(&world)?;
        new.signers.set_voting_only(old.signers.is_voting_only());
        new.start();
        let is_committed = self.change(&[Arc::clone(&new)], &[old]).await;
        if !is_committed {
            return None;
        }

        let voters = settle(&world).await;
        split_keys_again(&world, &voters);
        voters.contains(&new.machine).then_some(())
    }

    /// Adds two nodes, or removes two.
    async fn change_size(&mut self) {
        let world = Arc::clone(&self.sender.world);
        if world.is_healing() {
            return;
        }
        let Some(voters) = settled_voters(&world) else {
            return;
        };

        let can_add = voters.len() < 5 && world.hosts().len() < MACHINES_MAX - 1;
        let (new, old) = if can_add && self.sender.rng.chance(600) {
            let new: Vec<_> = (0..2).filter_map(|_| install(&world)).collect();
            new.iter().for_each(Host::start);
            (new, Vec::new())
        } else {
            let first = usize::try_from(self.sender.rng.between(0, 2)).unwrap_or_default();
            let old: Vec<_> = voters
                .iter()
                .cycle()
                .skip(first)
                .take(2)
                .filter_map(|voter| world.host(*voter))
                .filter(|host| host.membership() == Membership::Member)
                .collect();
            (Vec::new(), old)
        };

        let keeps_a_signer = voters
            .iter()
            .filter(|voter| old.iter().all(|host| host.machine != **voter))
            .filter_map(|voter| world.host(*voter))
            .any(|host| !host.signers.is_voting_only());
        let is_possible =
            new.len().max(old.len()) == 2 && old.len() < voters.len() && keeps_a_signer;
        if !is_possible {
            return;
        }

        let is_committed = self.change(&new, &old).await;
        if is_committed && self.wait_for_voters().await {
            self.sender.count(if new.is_empty() {
                "operator: two nodes removed"
            } else {
                "operator: two nodes added"
            });
        }
    }

    /// Restarts a node at another address. The others must learn it before the next one moves.
    async fn move_node(&mut self) {
        let world = Arc::clone(&self.sender.world);
        let machine = self.sender.any_machine();
        let Some(host) = world.host(machine) else {
            return;
        };
        if settled_voters(&world).is_none() {
            return;
        }

        let was_running = host.crash(Crash::Kill);
        if !was_running {
            return;
        }
        host.change_address();
        host.start();
        if self.wait_for_voters().await {
            self.sender.count("operator: node moved");
        }
    }

    /// Waits until all voters are running and no change is in progress. Returns `false` on timeout.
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

    /// Chooses the node to replace: a random one, which may lose power for good first, or the
    /// leader.
    fn prepare_node_to_replace(&mut self) -> Option<Arc<Host>> {
        let world = Arc::clone(&self.sender.world);
        let drawn = self.sender.any_machine();
        let (machine, loses_power) = match self.sender.rng.between(0, 2) {
            0 => (drawn, true),
            1 => (drawn, false),
            _ => (world.leader().unwrap_or(drawn), false),
        };

        let host = world.host(machine)?;
        if world.is_healing() || host.membership() != Membership::Member {
            return None;
        }
        if holds_needed_share(&world, &host) {
            return None;
        }

        // If the only voter fails permanently, nobody can replace it.
        if loses_power && settled_voters(&world).is_some_and(|voters| voters.len() > 1) {
            host.set_powered_off(true);
            start_fault(&world, "node lost", &[host.machine], "it has no power");
        }
        Some(host)
    }

    /// Adds `new` and removes `old`, retrying until the outcome is known, as an operator would.
    /// Returns whether the change was committed.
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

            let leaving = format!("{leave:?}");
            let command = OperatorCommand::ChangeNodes {
                join: new.iter().map(member).collect(),
                leave,
            };
            self.sender.remember(&command);
            let machine = self.sender.any_machine();
            match self.sender.propose(machine, &command).await {
                Reply::Committed(_) => return true,
                // Nodes publish their view with each heartbeat, so the operator may not see yet
                // that its last nodes are still joining.
                Reply::Refused(Refusal::ClusterSize { joining, .. })
                    if old.is_empty() && !joining.is_empty() =>
                {
                    self.sender.count("operator: added nodes too early");
                    return false;
                }
                Reply::Refused(refusal) => {
                    world.add_unexplained(format!(
                        "nodes {leaving} could not be removed: {refusal}"
                    ));
                    return false;
                }
                Reply::Unknown | Reply::Missing => sleep(Duration::from_millis(100)).await,
            }
        }
        false
    }

    /// Resends an earlier change, which must have no effect.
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
        let machine = self.sender.any_machine();
        let hosts = world.hosts();
        let removed = hosts
            .iter()
            .find(|host| host.membership() == Membership::Removed);
        let (Some(removed), Some(id)) = (removed, world.node_of(machine)) else {
            return;
        };

        let command = OperatorCommand::ChangeNodes {
            join: vec![member(removed)],
            leave: BTreeSet::from([NodeId(id)]),
        };
        if let Reply::Refused(_) = self.sender.propose(machine, &command).await {
            self.sender.count("operator: removed node refused");
        }
    }

    /// Replaces a node while another one is isolated, and then powers off the leader for good.
    /// Returns the remaining voters, which must be able to sign although one of them missed the
    /// change (I19).
    pub(in crate::sim) async fn lose_leader_after_change(
        self,
        voters: Vec<Machine>,
    ) -> Vec<Machine> {
        let world = Arc::clone(&self.sender.world);
        let Some(leader) = world.leader().filter(|leader| voters.contains(leader)) else {
            return voters;
        };
        let mut followers = voters.clone();
        followers.retain(|voter| *voter != leader);
        let [isolated, old, rest @ ..] = followers.as_slice() else {
            return voters;
        };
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

        let is_replaced = || {
            let view = world.host(leader)?.view()?;
            Some(
                view.voters.contains(&NodeId(new.node()?))
                    && !view.voters.contains(&NodeId(old.node()?)),
            )
        };
        for attempt in 0..1_500 {
            if is_replaced() == Some(true) && old.running().is_none() {
                break;
            }
            // The change may be waiting for the isolated node, so reconnect it after four seconds.
            if attempt == 200 {
                world.network.reconnect(*isolated);
            }
            sleep(Duration::from_millis(20)).await;
        }

        if let Some(host) = world.host(leader) {
            host.set_powered_off(true);
        }
        start_fault(&world, "node lost", &[leader], "it has no power");
        world.network.reconnect(*isolated);
        [&[*isolated, new.machine], rest].concat()
    }

    /// Starts all removed nodes again, with their old disks. Some cannot reach the cluster at
    /// first.
    fn return_removed_nodes(&mut self) {
        let world = Arc::clone(&self.sender.world);
        let mut removed = world.hosts();
        removed.retain(|host| host.membership() == Membership::Removed);
        if removed.is_empty() || world.is_healing() {
            return;
        }

        let machines: Vec<Machine> = removed.iter().map(|host| host.machine).collect();
        let fault = start_fault(&world, "removed node returns", &machines, "exit code 66");
        if self.sender.rng.chance(600) {
            for &old in &machines {
                for member in world.machines() {
                    world.network.cut(old, member);
                    world.network.cut(member, old);
                }
            }
        }

        for host in removed {
            host.set_powered_off(false);
            host.start();
        }

        let time = self.sender.rng.millis(500, 2_500);
        end_fault_after(&world, fault, time, move |world| {
            for machine in machines {
                world.network.reconnect(machine);
            }
        });
    }
}

/// Returns whether a machine has one of the last two shares. The cluster won't remove it until the
/// key is split again.
fn holds_needed_share(world: &World, host: &Host) -> bool {
    let holders: Vec<_> = world
        .hosts()
        .into_iter()
        .take(3)
        .filter(|host| host.membership() == Membership::Member)
        .map(|host| host.machine)
        .collect();
    world.plan.features.keystore == Keystore::Threshold
        && holders.len() <= 2
        && holders.contains(&host.machine)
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

/// Returns a machine's node ID, which the cluster may have assigned before the machine learns it.
fn assigned_id(world: &World, host: &Host) -> Option<NodeId> {
    world
        .hosts()
        .iter()
        .flat_map(|peer| node_records(peer))
        .find(|(_, node)| node.member.fingerprint == host.key.fingerprint())
        .map(|(id, _)| id)
}
