//! A node confirms that its state is not old.

use std::time::Duration;

use raft_store::replica::GrantDecision;
use tokio::time::Instant;

use super::world::{World, soon};

/// An export from any node has every watermark that was granted before (R42).
#[tokio::test(flavor = "multi_thread")]
async fn a_confirmed_node_has_applied_every_grant_r42() {
    let world = World::enrolled().await;
    for level in 1..=30 {
        let granted = world.advance(level, 1).await;
        assert!(matches!(granted, GrantDecision::Grant(_)), "{granted:?}");
        for (id, node) in &world.nodes {
            node.read_barrier(soon()).await.unwrap();
            let state = node.replica().unwrap().state();
            let watermarks = state.keys[&world.pkh()].watermarks.values();
            let highest = watermarks
                .map(|watermark| watermark.level_round.level.get())
                .max();
            assert_eq!(highest, Some(level), "node {id}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_majority_confirms_nothing() {
    let mut world = World::enrolled().await;
    let last = world.leader().await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != last).collect();
    for id in others {
        world.stop(id).await;
    }
    let until = Instant::now() + Duration::from_millis(500);
    assert!(world.nodes[&last].read_barrier(until).await.is_err());
}
