//! How soon a node that restarts is trusted again, in virtual time (R11, R33).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rules::NodeId;
use tokio::time::{Instant, sleep};

use super::simulated::bootstrapped;
use super::simulation::{Node, TIMEOUT, World, address, lock};
use crate::cluster::{Capabilities, View};
use crate::config::Times;

/// The time until a killed node starts again.
const DOWNTIME: Duration = Duration::from_millis(50);

fn is_fault_tolerant(view: &View) -> bool {
    view.leader.is_some()
        && view.fault_tolerance(&Capabilities::default(), &Times::default()) == Some(1)
}

/// Returns three nodes that have been running for a while, and their IDs with the leader first.
async fn settled_cluster(world: &Arc<World>) -> (BTreeMap<NodeId, Node>, [NodeId; 3]) {
    let nodes = bootstrapped(world).await;
    let leader = nodes[&NodeId(1)]
        .sees(is_fault_tolerant)
        .await
        .leader
        .unwrap();
    sleep(Duration::from_secs(2)).await;
    let next = |id: NodeId| NodeId(id.0 % 3 + 1);
    (nodes, [leader, next(leader), next(next(leader))])
}

/// Kills a node and starts it again. With `closes_port`, it refuses connections in between.
async fn restart(
    nodes: &mut BTreeMap<NodeId, Node>,
    id: NodeId,
    world: &Arc<World>,
    closes_port: bool,
) {
    nodes[&id].disk.crash();
    nodes[&id].process.kill();
    if closes_port {
        lock(&world.ports).remove(&address(id));
    }

    sleep(DOWNTIME).await;
    let node = Node::start(id, nodes[&id].disk.clone(), world).await;
    nodes.insert(id, node);
}

#[tokio::test(start_paused = true)]
async fn a_killed_node_follows_again_within_a_heartbeat() {
    for position in 0..3 {
        let world = Arc::new(World::default());
        let (mut nodes, ids) = settled_cluster(&world).await;
        let id = ids[position];

        let killed = Instant::now();
        restart(&mut nodes, id, &world, true).await;
        nodes[&id].sees(is_fault_tolerant).await;
        for node in nodes.values() {
            node.sees(is_fault_tolerant).await;
        }
        assert!(killed.elapsed() < DOWNTIME * 2, "{:?}", killed.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_joint_restart_there_is_no_fault_tolerance_until_an_election() {
    let world = Arc::new(World::default());
    let (mut nodes, ids @ [_, follower, _]) = settled_cluster(&world).await;
    let old_term = nodes[&follower].cluster.view().borrow().term;

    for node in nodes.values() {
        node.disk.crash();
        node.process.kill();
    }
    sleep(DOWNTIME).await;
    for id in ids {
        let node = Node::start(id, nodes[&id].disk.clone(), &world).await;
        nodes.insert(id, node);
    }

    let view = nodes[&follower].sees(is_fault_tolerant).await;
    assert!(view.term > old_term, "the old leader still counts");
}

#[tokio::test(start_paused = true)]
async fn trust_after_a_restart_is_delayed_unless_the_port_was_seen_closed_r11() {
    let world = Arc::new(World::default());
    let (mut nodes, [_, id, _]) = settled_cluster(&world).await;

    let killed = Instant::now();
    restart(&mut nodes, id, &world, false).await;
    nodes[&id].sees(is_fault_tolerant).await;
    assert!(killed.elapsed() > Times::default().hello_interval);
}

#[tokio::test(start_paused = true)]
async fn a_stopping_leader_waits_until_its_followers_trust_each_other_r33() {
    let world = Arc::new(World::default());
    let (mut nodes, [leader, id, third]) = settled_cluster(&world).await;

    // Cut off the third node, so that it doesn't see the old process exit.
    lock(&world.cut).insert(third);
    restart(&mut nodes, id, &world, true).await;
    sleep(DOWNTIME).await;
    lock(&world.cut).clear();

    let stopping = &nodes[&leader].cluster;
    stopping.set_capabilities(Capabilities {
        draining: true,
        ..Capabilities::default()
    });
    let boot = nodes[&id].cluster.data_dir().boot();
    let trusts = || nodes[&third].cluster.view().borrow().peers[&id].running_boot() == Some(boot);
    assert!(!trusts());
    assert!(!is_fault_tolerant(&stopping.view().borrow()));

    stopping
        .transfer_leadership(Instant::now() + TIMEOUT)
        .await
        .ok();
    assert!(!stopping.view().borrow().is_leader && trusts());
}

#[tokio::test(start_paused = true)]
async fn split_votes_are_followed_by_another_election() {
    let world = Arc::new(World::default());
    let (nodes, [leader, others @ ..]) = settled_cluster(&world).await;

    nodes[&leader].process.kill();
    lock(&world.ports).remove(&address(leader));
    let killed = Instant::now();
    for id in others {
        nodes[&id]
            .sees(|view| view.peers[&leader].has_exited())
            .await;
    }

    // Make both survivors stand at once, without a pre-vote.
    let term = nodes[&others[0]].cluster.view().borrow().term;
    for id in others {
        let raft = &nodes[&id].cluster.0.context.raft_node.get().unwrap().raft;
        raft.trigger().elect(false).await.unwrap();
    }

    let has_leader = |view: &View| view.leader.is_some_and(|id| id != leader);
    assert_eq!(nodes[&others[0]].sees(has_leader).await.term, term + 2);
    assert!(killed.elapsed() < Times::default().heartbeat);
}
