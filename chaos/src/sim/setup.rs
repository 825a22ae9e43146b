//! Creates the runtime and the initial cluster of a run.

use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use raft_store::identity::ClusterState;
use tokio::runtime::{Builder, RngSeed};

use super::operator::{Operator, history_key};
use super::world::World;

/// The node IDs of a newly bootstrapped cluster.
pub(super) const NODES: [u64; 3] = [1, 2, 3];
/// How long a new cluster may take to elect a leader.
pub(super) const ELECTION_LIMIT: Duration = Duration::from_secs(20);

/// Runs a simulation on a new runtime, whose clock and random numbers depend only on the seed.
#[expect(
    clippy::expect_used,
    reason = "a runtime without I/O and threads needs nothing from the system"
)]
pub(super) fn in_virtual_time<T>(seed: u64, simulation: impl Future<Output = T>) -> T {
    let _random = raft_store::runtime::seed(seed);
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .expect("a runtime");
    runtime.block_on(simulation)
}

/// Bootstraps three nodes and enrolls the initial keys. If that fails, so does the run.
pub(super) async fn create_cluster(world: &Arc<World>) -> Option<Operator> {
    let initial_keys = world.plan.keys.iter().filter(|key| !key.enrolled_later);
    world.history.write(Event::Run {
        scenario: world.plan.description(),
        seed: Some(world.plan.seed),
        nodes: NODES.to_vec(),
        keys: initial_keys.filter_map(history_key).collect(),
    });

    for node in NODES {
        match world.install(ClusterState::None) {
            Ok(host) => world.set_node(host.machine, node),
            Err(error) => {
                world.add_unexplained(format!("no data directory for node {node}: {error}"));
                return None;
            }
        }
    }
    for host in world.hosts() {
        host.start();
    }

    let operator = Operator::new(world);
    let created = operator.bootstrap(&world.hosts()).await;
    if created.is_err() || !world.wait_for_leader(ELECTION_LIMIT).await {
        world.add_unexplained(format!("no leader after bootstrap: {created:?}"));
        return None;
    }

    match operator.enroll_initial_keys().await {
        Ok(()) => Some(operator),
        Err(reason) => {
            world.add_unexplained(format!("the first keys were not enrolled: {reason}"));
            None
        }
    }
}
