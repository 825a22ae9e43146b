//! Helpers for switching nodes between builds while the cluster is signing.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use cli::dev::config::Plan;
use rustix::process::Signal;
use tezos::Curve;
use tokio::task::JoinHandle;

use crate::cluster::replace_nodes::bake;
use crate::support::world::{PATIENCE, World, plan, wait_for_signatures};

/// Bakers that keep requesting signatures in the background.
#[derive(Default)]
pub(crate) struct SigningLoad {
    signed: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
    bakers: Vec<JoinHandle<()>>,
}

impl SigningLoad {
    /// Starts one baker for each curve's key.
    pub(crate) fn start(world: &World, curves: &[Curve]) -> Self {
        let mut load = Self::default();
        for curve in curves {
            let baker = bake(
                world.client(&[1, 2, 3]),
                (Arc::clone(&world.checker), world.key(*curve)),
                Arc::clone(&load.signed),
                Arc::clone(&load.stop),
            );
            load.bakers.push(tokio::spawn(baker));
        }
        load
    }

    pub(crate) async fn wait_for_progress(&self) {
        wait_for_signatures(&self.signed, 20).await;
    }

    /// Stops the bakers, and fails the test if one of them panicked.
    pub(crate) async fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        for baker in self.bakers {
            baker.await.unwrap();
        }
    }
}

/// Starts a cluster with one Ed25519 key, in which every node runs `program`.
pub(crate) async fn cluster_of(program: &Path) -> World {
    let plan = Plan {
        program: program.to_owned(),
        ..plan(&[Curve::Ed25519])
    };
    World::create(plan, |_node| {}).await
}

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
