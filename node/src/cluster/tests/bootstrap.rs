//! Bootstrapping a cluster by giving every node the same list of members.

use rules::NodeId;

use super::world::{World, deadline};
use crate::exit::Exit;

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_is_repeatable_and_ignores_the_order() {
    let world = World::without_cluster().await;
    let mut results = Vec::new();
    for (shift, node) in world.nodes.values().enumerate() {
        let mut members = world.members.clone();
        members.rotate_left(shift);
        results.push(node.bootstrap(&members).await.unwrap());
    }

    let initialized: Vec<_> = results.iter().map(|result| result.initialized).collect();
    assert_eq!(
        initialized,
        [true, false, false],
        "only the node with the lowest id writes the first membership"
    );
    for result in &results {
        assert_eq!(result.binding.cluster_id, results[0].binding.cluster_id);
    }

    world.leader().await;
    for node in world.nodes.values() {
        assert!(
            !node.bootstrap(&world.members).await.unwrap().initialized,
            "the second call does nothing"
        );
    }

    let other = [world.members[0].clone()];
    let error = world.nodes[&NodeId(1)].bootstrap(&other).await.unwrap_err();
    assert!(error.message.contains("belongs to cluster"), "{error}");
    assert_eq!(error.exit, Exit::Identity);
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_completes_after_a_crash() {
    let mut world = World::without_cluster().await;

    // Node 1 is bound and killed before it writes the first membership.
    let own = world.nodes[&NodeId(1)].data_dir().identity().fingerprint();
    let binding = crate::cluster::membership::bootstrap::binding(&world.members, own).unwrap();
    world.nodes[&NodeId(1)].data_dir().bind(binding).unwrap();
    world.stop(NodeId(1)).await;

    world.start(NodeId(1)).await;
    for id in [2, 3].map(NodeId) {
        world.nodes[&id].bootstrap(&world.members).await.unwrap();
    }
    let result = world.nodes[&NodeId(1)]
        .bootstrap(&world.members)
        .await
        .unwrap();
    assert!(result.initialized);
    world.leader().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_applies_a_granted_watermark() {
    let world = World::enrolled().await;
    world.assert_granted(100, 1).await;
    world.wait_for_watermark(100).await;

    // A different message at the same level conflicts with the watermark.
    world.assert_refused(100, 2).await;

    // All grants have been dropped. The view could still show an index from before them.
    let leader = &world.nodes[&world.leader().await];
    let index = leader.replica().unwrap().state().applied().unwrap().index;
    let outstanding = leader.wait_for_outstanding_grants(index, deadline()).await;
    assert!(outstanding.is_drained(), "{outstanding:?}");
}
