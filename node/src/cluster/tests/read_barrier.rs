//! A read barrier guarantees that a node's state is current.

use std::time::Duration;

use tokio::time::Instant;

use super::world::{World, deadline};

/// This is why an export from any node contains every watermark granted before it.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_barrier_waits_for_every_earlier_grant_r42() {
    let world = World::enrolled().await;
    for level in 1..=30 {
        world.assert_granted(level, 1).await;

        for (id, node) in &world.nodes {
            node.read_barrier(deadline()).await.unwrap();
            let state = node.replica().unwrap().state();
            let watermarks = state.keys[&world.key_hash()].watermarks.values();
            let highest = watermarks
                .map(|watermark| watermark.level_round.level.get())
                .max();
            assert_eq!(highest, Some(level), "node {id}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_barrier_fails_without_a_quorum() {
    let mut world = World::enrolled().await;
    let leader = world.leader().await;
    for id in world.peers_of(leader) {
        world.stop(id).await;
    }

    let deadline = Instant::now() + Duration::from_millis(500);
    assert!(world.nodes[&leader].read_barrier(deadline).await.is_err());
}
