//! The leader raises the log format without waiting for a command.

use rules::command::WRITTEN_FORMAT;
use test_kit::wait_for;

use super::world::{TIMEOUT, World};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_without_commands_gets_the_written_format_r36() {
    let world = World::bootstrapped().await;

    let is_active = || async {
        let mut replicas = world.nodes.values().map(|node| node.replica().unwrap());
        replicas.all(|replica| replica.state().format == WRITTEN_FORMAT)
    };
    wait_for("the log format", TIMEOUT, is_active)
        .await
        .unwrap();
}
