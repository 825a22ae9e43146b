//! Creating a cluster with the same members on every node.

use raft_store::replica::GrantDecision;

use super::world::{World, deadline};
use crate::exit::Exit;

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_is_repeatable_and_ignores_the_order() {
    let world = World::without_cluster().await;
    let mut formed = Vec::new();
    for (shift, node) in world.nodes.values().enumerate() {
        let mut members = world.members.clone();
        members.rotate_left(shift);
        formed.push(node.bootstrap(&members).await.unwrap());
    }
    let wrote: Vec<_> = formed.iter().map(|formed| formed.initialized).collect();
    assert_eq!(
        wrote,
        [true, false, false],
        "only the node with the lowest id writes the first membership"
    );
    assert!(
        formed
            .iter()
            .all(|one| one.binding.cluster_id == formed[0].binding.cluster_id)
    );
    world.leader().await;
    for node in world.nodes.values() {
        assert!(
            !node.bootstrap(&world.members).await.unwrap().initialized,
            "the second call does nothing"
        );
    }

    let other = [world.members[0].clone()];
    let error = world.nodes[&1].bootstrap(&other).await.unwrap_err();
    assert!(error.what.contains("belongs to cluster"), "{error}");
    assert_eq!(error.exit, Exit::Identity);
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_completes_after_a_crash() {
    let mut world = World::without_cluster().await;
    // Node 1 is bound and killed before it writes the first membership.
    let own = world.nodes[&1].data_dir().identity().fingerprint();
    let binding = crate::cluster::bootstrap::binding(&world.members, own).unwrap();
    world.nodes[&1].data_dir().bind(binding).unwrap();
    world.stop(1).await;
    world.start(1).await;
    for id in [2, 3] {
        world.nodes[&id].bootstrap(&world.members).await.unwrap();
    }
    assert!(
        world.nodes[&1]
            .bootstrap(&world.members)
            .await
            .unwrap()
            .initialized
    );
    world.leader().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_applies_a_granted_watermark() {
    let world = World::enrolled().await;
    assert!(matches!(
        world.request_grant(100, 1).await,
        GrantDecision::Grant(_)
    ));
    world.wait_for_watermark(100).await;
    assert!(
        matches!(world.request_grant(100, 2).await, GrantDecision::Refused(_)),
        "another digest"
    );

    // All grants have been dropped.
    let leader = world.leader().await;
    let index = world.nodes[&leader].view().borrow().committed.unwrap();
    let outstanding = world.nodes[&leader].outstanding(index, deadline()).await;
    assert!(outstanding.done(), "{outstanding:?}");
}
