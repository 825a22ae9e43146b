//! Leadership transfers and failovers, which must preserve every watermark.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rules::NodeId;
use rules::command::OperatorCommand;
use tokio::time::{Instant, timeout};

use super::world::{TIMEOUT, World, deadline};
use crate::cluster::{Capabilities, TransferError, View};
use crate::config::Times;

/// How many times to try a step that an unexpected election on a slow machine can spoil.
const ATTEMPTS: u32 = 5;

/// Returns the capabilities of a node that can, or can't, sign with the enrolled key.
fn can_sign(world: &World, has_key: bool) -> Capabilities {
    Capabilities {
        can_sign: BTreeMap::from([(world.key_hash(), has_key)]),
        ..Capabilities::default()
    }
}

/// The leader commits the command, but the follower must show its result too: the operator's next
/// command needs the new generation.
#[tokio::test(flavor = "multi_thread")]
async fn a_command_is_applied_on_the_node_that_proposed_it_r26() {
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
        let world = Arc::clone(&world);
        let done = Arc::clone(&done);
        async move {
            let mut level = 1;
            while !done.load(Ordering::Relaxed) {
                world.assert_granted(level, 1).await;
                world.assert_refused(level, 2).await;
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

    // A follower has no leadership to transfer.
    let mut refused = None;
    for _ in 0..ATTEMPTS {
        let leader = world.leader().await;
        let (_, follower) = world.nodes.iter().find(|(id, _)| **id != leader).unwrap();
        refused = Some(follower.transfer_leadership(deadline()).await);
        if refused == Some(Err(TransferError::NotLeader)) {
            return;
        }
    }
    panic!("{refused:?}");
}

/// Transfers leadership. Tries again if the leader is new or was deposed.
async fn transfer(world: &World) {
    let mut results = Vec::new();
    for _ in 0..ATTEMPTS {
        let leader = world.leader().await;
        world
            .wait_for_view(leader, "a live peer", |view| {
                let mut ages = view.peers.values().filter_map(|peer| peer.age());
                ages.any(|age| age < Duration::from_secs(1))
            })
            .await;

        match world.nodes[&leader].transfer_leadership(deadline()).await {
            Ok(_) => return,
            Err(error @ (TransferError::NoSuccessor | TransferError::NotLeader)) => {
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
    world.assert_granted(7, 1).await;

    let first = world.leader().await;
    world.stop(first).await;
    let next = world.leader().await;
    assert_ne!(next, first);

    // The new leader knows the watermark.
    world.assert_refused(7, 2).await;
    world.assert_granted(8, 1).await;

    world.start(first).await;
    world.wait_for_watermark(8).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_granted_without_a_quorum() {
    let mut world = World::enrolled().await;
    world.request_grant(7, 1).await;
    let leader = world.leader().await;
    let others = world.peers_of(leader);
    for id in &others {
        world.stop(*id).await;
    }

    let started = Instant::now();
    assert!(world.try_request_grant(leader, 8, 1).await.is_err());
    assert!(
        started.elapsed() < Duration::from_secs(8),
        "the request must fail in bounded time"
    );

    world.stop(leader).await;
    for id in [1, 2, 3].map(NodeId) {
        world.start(id).await;
    }
    world.assert_refused(7, 2).await;
    world.assert_granted(9, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_its_key_transfers_leadership() {
    let world = World::enrolled().await;
    let first = world.leader().await;
    for node in world.nodes.values() {
        node.set_capabilities(can_sign(&world, true));
    }

    world.nodes[&first].set_capabilities(can_sign(&world, false));
    world
        .wait_for_view(first, "another leader", |view| {
            view.leader.is_some_and(|id| id != first)
        })
        .await;
    world.assert_granted(1, 1).await;
}

/// Openraft cannot cancel a transfer (R33).
#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_to_a_dead_node_goes_to_the_next() {
    let mut world = World::enrolled().await;
    let leader = world.leader().await;
    let others = world.peers_of(leader);
    world.stop(others[0]).await;

    let node = &world.nodes[&leader];
    let raft_node = node.0.context.raft_node.get().unwrap();
    node.0.leadership.start_transfer(raft_node, others[0]).await;

    // The new leader may hand back before its peers notice, so only its own view is reliable.
    world
        .wait_for_view(others[1], "that it leads", |view| view.is_leader)
        .await;
    world.assert_granted(1, 1).await;
}

/// The minimum interval between automatic transfers doesn't apply when the leader loses a key
/// (R30).
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_loses_its_key_again_transfers_again() {
    let world = World::enrolled().await;
    for node in world.nodes.values() {
        node.set_capabilities(can_sign(&world, true));
    }

    let first = world.leader().await;
    let started = Instant::now();
    for _ in 0..2 {
        world.nodes[&first].set_capabilities(can_sign(&world, false));
        let view = world.wait_for_view(first, "another leader", |view| {
            view.leader.is_some_and(|id| id != first)
        });
        let next = view.await.leader.unwrap();

        // Restore the key, and hand leadership back for the next round.
        world.nodes[&first].set_capabilities(can_sign(&world, true));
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
async fn the_only_node_with_the_key_leads_once_it_caught_up_r30() {
    let mut world = World::enrolled().await;
    let first = world.leader().await;
    let key_holder = *world.nodes.keys().find(|id| **id != first).unwrap();
    world.stop(key_holder).await;
    for (_, node) in world.nodes.iter().filter(|(id, _)| **id != key_holder) {
        node.set_capabilities(can_sign(&world, false));
    }
    for level in 1..=50 {
        world.request_grant(level, 1).await;
    }

    world.start(key_holder).await;
    world.nodes[&key_holder].set_capabilities(can_sign(&world, true));
    world
        .wait_for_view(first, "the node with the key leading", |view| {
            view.leader == Some(key_holder)
        })
        .await;
    world.assert_refused(50, 2).await;
    world.assert_granted(51, 1).await;
}

/// If two nodes lack different keys, neither is the better leader (R30).
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_lack_different_keys_do_not_alternate_r30() {
    let world = World::enrolled().await;
    let first = world.leader().await;
    let [second, third] = world.peers_of(first);
    let key_a = world.key_hash();
    let key_b = random_key_hash();

    // Start with the leader, so that it is never the node without any key.
    for (id, has_a, has_b) in [
        (first, true, false),
        (second, false, true),
        (third, false, false),
    ] {
        world.nodes[&id].set_capabilities(Capabilities {
            can_sign: BTreeMap::from([(key_a, has_a), (key_b, has_b)]),
            ..Capabilities::default()
        });
    }
    let knows_peer_keys = |view: &View| {
        let hellos = view.peers.values().filter_map(|peer| peer.hello.as_ref());
        hellos.filter(|hello| hello.can_sign.len() == 2).count() == 2
    };
    let term = world
        .wait_for_view(first, "the keys of the others", knows_peer_keys)
        .await
        .term;

    // Run for long enough that the leader consults its policy several times.
    for level in 1..=100 {
        world.request_grant(level, 1).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    let final_term = world.nodes[&first].view().borrow().term;
    // Alternating leaders would change the term with every heartbeat. A slow machine may cost an
    // election and a transfer.
    assert!(final_term < term + 3, "{term} to {final_term}");
}

fn random_key_hash() -> tezos::PublicKeyHash {
    let secret = tezos::SecretKey::generate(tezos::Curve::P256).unwrap();
    secret.public_key().hash()
}

/// Losing an entry that was never committed is normal in Raft, and isn't a rollback (R11).
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_truncated_tail_stays_trusted() {
    let mut world = World::enrolled().await;

    // Get the leader to append an entry that no follower receives.
    let mut tail = None;
    for level in 8..8 + ATTEMPTS {
        world.request_grant(level - 1, 1).await;
        world.wait_for_watermark(level - 1).await;
        let first = world.leader().await;
        let others = world.peers_of(first);
        let before = world.nodes[&first].replica().unwrap().state().applied();

        // The leader accepts entries only briefly after its followers have stopped.
        world.stop_both(others).await;
        let result = world.try_request_grant(first, level, 1).await;
        assert!(result.is_err(), "committed without a quorum: {result:?}");
        for id in others {
            world.wait_until_free(id).await;
        }

        let mut view = world.nodes[&first].view();
        let grown = view.wait_for(|view| view.last_log_index > before.map(|id| id.index));
        if timeout(Duration::from_secs(2), grown).await.is_ok() {
            tail = Some((level, first, others));
            break;
        }
        for id in others {
            world.start(id).await;
        }
    }
    let (level, first, others) = tail.expect("the leader appends");

    // That entry was never committed, so the followers can grant a different message in its place.
    world.stop(first).await;
    for id in others {
        world.start(id).await;
    }
    world.assert_granted(level, 2).await;

    // The old leader truncates its entry when it returns.
    world.start(first).await;
    world.wait_for_watermark(level).await;
    for id in others {
        let view = world.wait_for_view(id, "the node back", |view| {
            view.peers[&first].age().is_some_and(|age| age < TIMEOUT)
        });
        assert_eq!(view.await.peers[&first].untrusted_because, None);
    }
    world.assert_refused(level, 1).await;
}
