//! A node confirms that its state is not old.

use std::time::Duration;

use raft_store::replica::GrantDecision;
use tokio::time::Instant;

use super::world::{World, deadline};

/// An export from any node has every watermark that was granted before (R42).
#[tokio::test(flavor = "multi_thread")]
async fn a_read_barrier_waits_for_every_earlier_grant_r42() {
    let world = World::enrolled().await;
    for level in 1..=30 {
        let granted = world.request_grant(level, 1).await;
        assert!(matches!(granted, GrantDecision::Grant(_)), "{granted:?}");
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
    let last = world.leader().await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != last).collect();
    for id in others {
        world.stop(id).await;
    }
    let until = Instant::now() + Duration::from_millis(500);
    assert!(world.nodes[&last].read_barrier(until).await.is_err());
}
