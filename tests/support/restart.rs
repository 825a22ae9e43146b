//! Stops and restarts a node gracefully.

use std::path::Path;

use rustix::process::Signal;

use crate::support::world::{PATIENCE, World};

pub(crate) async fn shut_down(world: &mut World, id: u64) {
    let node = world.cluster.node(id).unwrap();
    node.signal(Signal::TERM).unwrap();
    assert!(node.wait_for_exit(PATIENCE).await.unwrap().success());
}

pub(crate) async fn restart(world: &mut World, id: u64, program: &Path) {
    shut_down(world, id).await;
    let node = world.cluster.node(id).unwrap();
    node.program = program.to_owned();
    node.start().unwrap();
    world.ready().await;
}
