//! A panic inside openraft or one of the cluster's own tasks.

use tokio::time::timeout;

use super::world::{TIMEOUT, World};
use crate::exit::Exit;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_can_restart_after_a_raft_panic_and_keeps_its_watermarks() {
    let mut world = World::enrolled().await;
    world.assert_granted(5, 1).await;

    let leader = world.leader().await;
    let node = &world.nodes[&leader];
    let raft = &node.0.context.raft_node.get().unwrap().raft;
    raft.external_request(|_state| panic!("injected by the test"))
        .await
        .unwrap();

    let error = timeout(TIMEOUT, node.wait_for_fatal_error())
        .await
        .expect("the node must stop");
    assert_eq!(error.exit, Exit::Failed, "{error}");

    world.stop(leader).await;
    world.start(leader).await;
    world.wait_until_trusted(leader, 2).await;
    world.wait_for_watermark(5).await;
    world.assert_refused(5, 2).await;
    world.assert_granted(6, 1).await;
    world.wait_for_watermark(6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_in_the_state_machine_stops_the_node() {
    let world = World::enrolled().await;
    let node = &world.nodes[&world.leader().await];
    let raft = &node.0.context.raft_node.get().unwrap().raft;

    let crashed: Result<(), _> = raft
        .with_state_machine(|_machine| panic!("injected by the test"))
        .await;
    assert!(crashed.is_err());
    // Openraft may only notice the next time that it needs the state machine.
    raft.trigger().snapshot().await.ok();

    let error = timeout(TIMEOUT, node.wait_for_fatal_error())
        .await
        .expect("the node must stop");
    assert_eq!(error.exit, Exit::Failed, "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_in_a_cluster_task_stops_the_node() {
    let world = World::enrolled().await;
    let node = &world.nodes[&world.leader().await];
    let tasks = &node.0.context.tasks;
    tasks.spawn("election", async { panic!("injected by the test") });

    let error = timeout(TIMEOUT, node.wait_for_fatal_error())
        .await
        .expect("the node must stop");
    assert_eq!(error.exit, Exit::Failed, "{error}");
    assert!(error.message.contains("election task"), "{error}");
}
