//! Changes of the leader, planned or not: no grant is lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raft_store::replica::GrantDecision;
use rules::command::OperatorCommand;
use tokio::time::{Instant, timeout};

use super::world::{TIMEOUT, World, deadline};
use crate::cluster::{Capabilities, TransferError, View};
use crate::config::Times;

/// How often a test repeats a step that a slow machine may spoil.
const TRIES: u32 = 5;

/// The leader commits the command, but the follower must show its result too: the operator's next
/// command needs the new generation.
#[tokio::test(flavor = "multi_thread")]
async fn a_command_is_applied_on_the_node_that_proposed_it() {
    let world = World::enrolled().await;
    let leader = world.leader().await;
    let (_, follower) = world.nodes.iter().find(|(id, _)| **id != leader).unwrap();
    let key = world.key_hash();
    for generation in 1..=20 {
        let command = if generation % 2 == 1 {
            OperatorCommand::Disable { key, generation }
        } else {
            OperatorCommand::Enable { key, generation }
        };
        follower.propose(command, deadline()).await.unwrap();
        let seen = follower.replica().unwrap().state().keys[&key].generation;
        assert_eq!(seen, generation + 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_level_is_granted_once_while_leadership_moves() {
    let world = Arc::new(World::enrolled().await);
    let done = Arc::new(AtomicBool::new(false));
    let load = tokio::spawn({
        let (world, done) = (Arc::clone(&world), Arc::clone(&done));
        async move {
            let mut level = 1;
            while !done.load(Ordering::Relaxed) {
                let decision = world.request_grant(level, 1).await;
                assert!(
                    matches!(decision, GrantDecision::Grant(_)),
                    "level {level}: {decision:?}"
                );
                let other = world.request_grant(level, 2).await;
                assert!(
                    matches!(other, GrantDecision::Refused(_)),
                    "level {level} twice: {other:?}"
                );
                level += 1;
            }
            level - 1
        }
    });
    for _ in 0..2 {
        transfer(&world).await;
    }
    done.store(true, Ordering::Relaxed);
    let last = load.await.unwrap();
    world.wait_for_watermark(last).await;

    let mut refused = None;
    for _ in 0..TRIES {
        let leader = world.leader().await;
        let (_, follower) = world.nodes.iter().find(|(id, _)| **id != leader).unwrap();
        refused = Some(follower.transfer(deadline()).await);
        if refused == Some(Err(TransferError::NotLeader)) {
            return;
        }
    }
    panic!("{refused:?}");
}

/// Transfers leadership. Tries again if the leader is new or was deposed.
async fn transfer(world: &World) {
    let mut results = Vec::new();
    for _ in 0..TRIES {
        let leader = world.leader().await;
        world
            .wait_for_view(leader, "a live peer", |view| {
                let mut ages = view.peers.values().filter_map(|peer| peer.age());
                ages.any(|age| age < Duration::from_secs(1))
            })
            .await;
        match world.nodes[&leader].transfer(deadline()).await {
            Ok(_) => return,
            Err(error @ (TransferError::Nobody | TransferError::NotLeader)) => {
                results.push(error.to_string());
            }
            Err(error) => panic!("node {leader}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("no transfer: {results:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_knows_every_watermark() {
    let mut world = World::enrolled().await;
    let granted = world.request_grant(7, 1).await;
    assert!(matches!(granted, GrantDecision::Grant(_)));
    let first = world.leader().await;
    world.stop(first).await;
    let next = world.leader().await;
    assert_ne!(next, first);
    assert!(
        matches!(world.request_grant(7, 2).await, GrantDecision::Refused(_)),
        "it knows the watermark"
    );
    assert!(matches!(
        world.request_grant(8, 1).await,
        GrantDecision::Grant(_)
    ));
    world.start(first).await;
    world.wait_for_watermark(8).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_granted_without_a_quorum() {
    let mut world = World::enrolled().await;
    world.request_grant(7, 1).await;
    let leader = world.leader().await;
    let others: Vec<_> = world
        .nodes
        .keys()
        .copied()
        .filter(|id| *id != leader)
        .collect();
    for id in &others {
        world.stop(*id).await;
    }
    let started = Instant::now();
    assert!(world.try_request_grant(leader, 8, 1).await.is_err());
    assert!(
        started.elapsed() < Duration::from_secs(8),
        "in bounded time"
    );
    world.stop(leader).await;
    for id in [1, 2, 3] {
        world.start(id).await; // all together
    }
    assert!(matches!(
        world.request_grant(7, 2).await,
        GrantDecision::Refused(_)
    ));
    assert!(matches!(
        world.request_grant(9, 1).await,
        GrantDecision::Grant(_)
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_its_key_transfers_leadership() {
    let world = World::enrolled().await;
    let first = world.leader().await;
    let capabilities = |can_sign| Capabilities {
        can_sign: BTreeMap::from([(world.key_hash(), can_sign)]),
        ..Capabilities::default()
    };
    for node in world.nodes.values() {
        node.set_capabilities(capabilities(true));
    }
    world.nodes[&first].set_capabilities(capabilities(false));
    world
        .wait_for_view(first, "another leader", |view| {
            view.leader.is_some_and(|now| now != first)
        })
        .await;
    assert!(matches!(
        world.request_grant(1, 1).await,
        GrantDecision::Grant(_)
    ));
}

/// Openraft cannot cancel a transfer (R33).
#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_to_a_dead_node_goes_to_the_next() {
    let mut world = World::enrolled().await;
    let leader = world.leader().await;
    let others: Vec<_> = world
        .nodes
        .keys()
        .copied()
        .filter(|id| *id != leader)
        .collect();
    world.stop(others[0]).await;
    let node = &world.nodes[&leader];
    let raft_node = node.0.context.raft_node.get().unwrap();
    node.0.leadership.start_transfer(raft_node, others[0]).await;
    // It may hand back before the others notice, so only its own view shows this for certain.
    world
        .wait_for_view(others[1], "that it leads", |view| view.is_leader)
        .await;
    assert!(matches!(
        world.request_grant(1, 1).await,
        GrantDecision::Grant(_)
    ));
}

/// The minimum time between two automatic transfers does not count if the leader loses a key (R30).
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_loses_its_key_again_transfers_again() {
    let world = World::enrolled().await;
    let capabilities = |can_sign| Capabilities {
        can_sign: BTreeMap::from([(world.key_hash(), can_sign)]),
        ..Capabilities::default()
    };
    for node in world.nodes.values() {
        node.set_capabilities(capabilities(true));
    }
    let first = world.leader().await;
    let started = Instant::now();
    for _ in 0..2 {
        world.nodes[&first].set_capabilities(capabilities(false));
        let view = world.wait_for_view(first, "another leader", |view| {
            view.leader.is_some_and(|now| now != first)
        });
        let next = view.await.leader.unwrap();
        world.nodes[&first].set_capabilities(capabilities(true));
        world
            .wait_for_view(next, "that it leads", |view| view.is_leader)
            .await;
        let follows = |view: &View| {
            view.successors(&Times::default(), false)
                .contains_key(&first)
        };
        world
            .wait_for_view(next, "the first leader following", follows)
            .await;
        let node = &world.nodes[&next];
        let raft_node = node.0.context.raft_node.get().unwrap();
        node.0.leadership.start_transfer(raft_node, first).await;
        world
            .wait_for_view(first, "that it leads", |view| view.is_leader)
            .await;
    }
    let pause = Times::default().transfer_interval;
    assert!(started.elapsed() < pause, "{:?}", started.elapsed());
}

/// The only node that can sign was stopped while the others granted levels (R30).
#[tokio::test(flavor = "multi_thread")]
async fn the_only_node_with_the_key_leads_once_it_caught_up() {
    let mut world = World::enrolled().await;
    let first = world.leader().await;
    let capabilities = |can_sign| Capabilities {
        can_sign: BTreeMap::from([(world.key_hash(), can_sign)]),
        ..Capabilities::default()
    };
    let (can, cannot) = (capabilities(true), capabilities(false));
    let away = *world.nodes.keys().find(|id| **id != first).unwrap();
    world.stop(away).await;
    for (_, node) in world.nodes.iter().filter(|(id, _)| **id != away) {
        node.set_capabilities(cannot.clone());
    }
    for level in 1..=50 {
        world.request_grant(level, 1).await;
    }
    world.start(away).await;
    world.nodes[&away].set_capabilities(can);
    world
        .wait_for_view(first, "the node with the key leading", |view| {
            view.leader == Some(away)
        })
        .await;
    assert!(matches!(
        world.request_grant(50, 2).await,
        GrantDecision::Refused(_)
    ));
    assert!(matches!(
        world.request_grant(51, 1).await,
        GrantDecision::Grant(_)
    ));
}

/// If two nodes lack different keys, neither is the better leader (R30).
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_lack_different_keys_do_not_alternate() {
    let world = World::enrolled().await;
    let first = world.leader().await;
    let (one, other) = (world.key_hash(), random_key_hash());
    let mut lost = [(true, false), (false, true), (false, false)].into_iter();
    // The leader first, so that it is never the one without any key.
    let order = std::iter::once(first).chain(world.nodes.keys().copied().filter(|id| *id != first));
    for id in order {
        let (has_one, has_other) = lost.next().unwrap();
        world.nodes[&id].set_capabilities(Capabilities {
            can_sign: BTreeMap::from([(one, has_one), (other, has_other)]),
            ..Capabilities::default()
        });
    }
    let know = |view: &View| {
        let hellos = view.peers.values().filter_map(|peer| peer.hello.as_ref());
        hellos.filter(|hello| hello.can_sign.len() == 2).count() == 2
    };
    let term = world
        .wait_for_view(first, "the keys of the others", know)
        .await
        .term;
    for level in 1..=100 {
        world.request_grant(level, 1).await;
        tokio::time::sleep(Duration::from_millis(10)).await; // the leader checks several times
    }
    let now = world.nodes[&first].view().borrow().term;
    // Alternating leaders would change the term with every heartbeat. A slow machine may cost an
    // election and a transfer.
    assert!(now < term + 3, "{term} to {now}");
}

fn random_key_hash() -> tezos::PublicKeyHash {
    let secret = tezos::SecretKey::generate(tezos::Curve::P256).unwrap();
    secret.public_key().hash()
}

/// An entry that was never committed may be truncated without distrust (R11).
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_truncated_tail_stays_trusted() {
    let mut world = World::enrolled().await;
    let mut tail = None;
    for level in 8..8 + TRIES {
        world.request_grant(level - 1, 1).await;
        world.wait_for_watermark(level - 1).await;
        let first = world.leader().await;
        let mut others = world.nodes.keys().copied().filter(|id| *id != first);
        let others = [others.next().unwrap(), others.next().unwrap()];
        let before = world.nodes[&first].replica().unwrap().state().applied();
        // The leader appends entries for only half a second after the others have ended.
        world.stop_both(others).await;
        let asked = world.try_request_grant(first, level, 1).await;
        assert!(asked.is_err(), "committed without a majority: {asked:?}");
        for id in others {
            world.wait_until_free(id).await;
        }
        let mut view = world.nodes[&first].view();
        let grown = view.wait_for(|view| view.last_log > before.map(|id| id.index));
        if timeout(Duration::from_secs(2), grown).await.is_ok() {
            tail = Some((level, first, others));
            break;
        }
        for id in others {
            world.start(id).await;
        }
    }
    let (level, first, others) = tail.expect("the leader appends");
    world.stop(first).await;
    for id in others {
        world.start(id).await;
    }
    let other = world.request_grant(level, 2).await;
    assert!(
        matches!(other, GrantDecision::Grant(_)),
        "it was never granted: {other:?}"
    );
    world.start(first).await;
    world.wait_for_watermark(level).await;
    for id in others {
        let view = world.wait_for_view(id, "the node back", |view| {
            view.peers[&first].age().is_some_and(|age| age < TIMEOUT)
        });
        assert_eq!(view.await.peers[&first].untrusted_because, None);
    }
    assert!(matches!(
        world.request_grant(level, 1).await,
        GrantDecision::Refused(_)
    ));
}
