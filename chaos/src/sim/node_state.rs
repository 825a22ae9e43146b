//! Records each node's replicated state in the history, so that the checker can compare them.

use std::sync::Weak;
use std::time::Duration;

use checker::history::Event;
use raft_store::audit::AuditedWatermark;
use raft_store::codec;
use tokio::time::sleep;

use super::network::Machine;
use super::recorder::watermark;
use super::world::World;

/// How long the nodes may take to apply the same entries after the last signature.
const CONVERGENCE_LIMIT: Duration = Duration::from_secs(5);

/// Waits until the `healed` machines have applied every entry that any member has. The other
/// members count too, because the leader may be about to leave the cluster.
pub(super) async fn wait_for_convergence(world: &World, healed: &[Machine]) {
    let end_us = world.history.at_us_after(CONVERGENCE_LIMIT);
    loop {
        let newest = world
            .machines()
            .into_iter()
            .filter_map(|machine| applied_index(world, machine))
            .max();
        let has_converged = newest.is_some()
            && healed
                .iter()
                .all(|machine| applied_index(world, *machine) == newest);
        if has_converged || world.history.at_us() >= end_us {
            return;
        }
        sleep(Duration::from_millis(20)).await;
    }
}

fn applied_index(world: &World, machine: Machine) -> Option<u64> {
    let applied = world.replica(machine)?.state().applied()?;
    Some(applied.index)
}

pub(super) async fn record_hashes_periodically(world: Weak<World>) {
    while let Some(world) = world.upgrade() {
        record_hashes(&world);
        drop(world);
        sleep(Duration::from_millis(500)).await;
    }
}

/// Records the hash of each node's state as of the last entry that all of them have applied.
pub(super) fn record_hashes(world: &World) {
    let replicas: Vec<_> = world
        .hosts()
        .iter()
        .filter_map(|host| host.node().zip(host.replica()))
        .collect();
    let applied = replicas
        .iter()
        .filter_map(|(_, replica)| replica.state().applied());
    let Some(index) = applied.map(|id| id.index).min() else {
        return;
    };

    for (node, replica) in replicas {
        let Some(hash) = replica.state().hash_at(index) else {
            continue;
        };
        if let Ok(hash) = codec::encode(&hash) {
            world.history.write(Event::StateHash {
                node,
                index,
                hash: hex::encode(hash),
            });
        }
    }
}

pub(super) fn record_watermarks(world: &World, machine: Machine) {
    let (Some(node), Some(replica)) = (world.node_of(machine), world.replica(machine)) else {
        return;
    };

    let mut watermarks = Vec::new();
    for (hash, key) in &replica.state().keys {
        for ((chain, kind), current) in &key.watermarks {
            let (digest, _) = current.granted();
            let audited =
                AuditedWatermark::new((*hash, *chain, *kind), current.level_round, digest);
            watermarks.push(watermark(audited));
        }
    }
    world.history.write(Event::State { node, watermarks });
}
