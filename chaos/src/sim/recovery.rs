//! Disaster recovery: loses the entire healed cluster and recovers its keys on new machines.
//!
//! The old cluster signs a few levels after its last backup, and the new cluster must refuse
//! conflicting messages at those levels. The old machines then regain power and receive requests
//! too. They must be fenced before they sign anything.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use cli::dev::message::consensus;
use cli::recovery::stopped_node::export_disk;
use cli::recovery::{FirstLevels, MARGIN, OldCluster};
use node::admin::WatermarkExport;
use raft_store::identity::ClusterState;
use rules::command::OperatorCommand;
use rules::names::Address;
use tezos::{Kind, Level, PublicKeyHash};
use tokio::time::sleep;

use super::healing::must_sign;
use super::host::Membership;
use super::network::Machine;
use super::operator::{Operator, enrolled_key};
use super::plan::{MAINNET, level_round};
use super::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use super::rng::{RngStream, SimRng};
use super::setup::{ELECTION_LIMIT, NODES};
use super::world::World;

/// How many levels the old cluster signs after the backup.
const LEVELS_AFTER_BACKUP: u32 = 3;

/// How long the old nodes may take to stop after they start.
const STOP_LIMIT: Duration = Duration::from_secs(20);

/// Runs the recovery in 40% of the schedules.
pub(super) async fn run(world: &Arc<World>) {
    let mut rng = SimRng::new(world.plan.seed, RngStream::Operator, 2);
    if !rng.chance(400) {
        return;
    }

    if let Err(error) = recover(world, &mut rng).await {
        world.add_unexplained(format!("the keys were not recovered: {error}"));
    }
}

async fn recover(world: &Arc<World>, rng: &mut SimRng) -> Result<(), Box<dyn Error + Send + Sync>> {
    let old = world.machines();
    let backup = old
        .iter()
        .filter_map(|machine| world.running(*machine))
        .filter_map(|running| WatermarkExport::from_cluster(&running.cluster, false))
        .max_by_key(|backup| backup.applied)
        .ok_or("no node is running")?;

    let key = world.plan.first_key().ok_or("the plan has no key")?;
    let highest = highest_level(&backup, key).ok_or("the backup has no watermark for the key")?;
    let next_level = highest.saturating_add(1);
    let after_backup = next_level..next_level.saturating_add(LEVELS_AFTER_BACKUP);
    for level in after_backup.clone() {
        request(world, key, &old, level, 1).await;
    }

    let without_keys = nodes_without_keys(world);
    let mut exports = vec![backup];
    exports.extend(lose_cluster(world, rng, &old)?);

    let head = Level::new(after_backup.end.saturating_sub(1)).ok_or("the level is out of range")?;
    let lost = OldCluster::new(exports)?;
    let enrollments = lost.enrollments(FirstLevels {
        heads: BTreeMap::from([(MAINNET, head)]),
        given: Vec::new(),
        margin: MARGIN,
    });
    let Ok(enrollments) = enrollments else {
        // The key has signed the highest level that exists, on another chain.
        world.coverage.count("operator: no level left");
        return Ok(());
    };
    let first_level = enrollments
        .iter()
        .find(|enrollment| enrollment.public_key.hash() == key)
        .and_then(|enrollment| enrollment.policy.chains.first_level(MAINNET))
        .ok_or("the recovered cluster has no first level for the key")?;

    world.history.write(Event::Run {
        scenario: format!("recovered after {}", world.plan.description()),
        seed: Some(world.plan.seed),
        nodes: NODES.to_vec(),
        keys: enrollments.iter().map(enrolled_key).collect(),
    });
    let new = create_new_cluster(world).await?;
    let operator = Operator::new(world);

    let must_stop = lost
        .lost
        .values()
        .flat_map(|lost| lost.nodes.values())
        .filter(|node| !(node.stopped && without_keys.contains(&node.member.address)))
        .map(|node| node.member.address.clone())
        .collect();
    for (id, nodes) in lost.lost {
        let command = OperatorCommand::LostCluster {
            id,
            add: Box::new(nodes),
            signed: Vec::new(),
        };
        operator.commit_with_retry(command).await?;
    }
    operator.enroll_all(enrollments).await?;

    for level in after_backup {
        request(world, key, &new, level, 2).await;
    }

    // The old nodes receive requests for the first level. They can't start any earlier, because
    // that level must still be new when the cluster is declared healed.
    let returning = tokio::spawn(restart_old_cluster(
        Arc::clone(world),
        old,
        must_stop,
        first_level,
        rng.millis(0, 5_000),
    ));
    must_sign(world, &new, first_level.get()).await;
    returning.await?;
    world.coverage.count("operator: keys recovered");
    Ok(())
}

/// Returns the addresses of the running nodes that haven't applied any key's enrollment.
///
/// A node that was removed before it received the log stays in this state. It has no public key to
/// verify a fencing order with, so it keeps running, but without an enrolled key it can't sign.
/// Its responses are still checked.
fn nodes_without_keys(world: &World) -> BTreeSet<Address> {
    let mut addresses = BTreeSet::new();
    for host in world.hosts() {
        if let Some(running) = host.running()
            && let Some(replica) = running.cluster.replica()
            && replica.state().keys.is_empty()
        {
            addresses.insert(host.address());
        }
    }
    addresses
}

/// Returns the highest level that a key has signed on Mainnet, according to a backup.
fn highest_level(backup: &WatermarkExport, key: PublicKeyHash) -> Option<u32> {
    backup
        .keys
        .iter()
        .filter(|report| report.public_key_hash == key)
        .flat_map(|report| &report.enrolled.watermarks)
        .filter(|watermark| watermark.chain == MAINNET)
        .map(|watermark| watermark.level.get())
        .max()
}

async fn create_new_cluster(
    world: &Arc<World>,
) -> Result<Vec<Machine>, Box<dyn Error + Send + Sync>> {
    let mut hosts = Vec::new();
    for node in NODES {
        let host = world.install(ClusterState::None)?;
        world.set_node(host.machine, node);
        host.start();
        hosts.push(host);
    }

    Operator::new(world).bootstrap(&hosts).await?;
    if !world.wait_for_leader(ELECTION_LIMIT).await {
        return Err("no leader".into());
    }
    Ok(hosts.iter().map(|host| host.machine).collect())
}

/// Powers off the old cluster. Half of the time, one disk survives and its export is returned.
fn lose_cluster(
    world: &Arc<World>,
    rng: &mut SimRng,
    old: &[Machine],
) -> Result<Option<WatermarkExport>, Box<dyn Error + Send + Sync>> {
    for host in world.hosts() {
        host.set_powered_off(true);
        host.set_membership(Membership::Lost);
        world.forget_node(host.machine);
    }

    let Some(survivor) = rng.choose(old).and_then(|machine| world.host(*machine)) else {
        return Ok(None);
    };
    if !rng.chance(500) {
        return Ok(None);
    }

    let data_dir = survivor.disk.open_node(rng.bytes())?;
    world.coverage.count("operator: disk survived");
    Ok(Some(export_disk(&data_dir)?))
}

/// Powers on the old machines, `pause` apart, and asks them for a message that conflicts with the
/// new cluster's until every node in `must_stop` has exited.
async fn restart_old_cluster(
    world: Arc<World>,
    old: Vec<Machine>,
    must_stop: BTreeSet<Address>,
    level: Level,
    pause: Duration,
) {
    let Some(key) = world.plan.first_key() else {
        return;
    };

    let hosts: Vec<_> = old
        .iter()
        .filter_map(|machine| world.host(*machine))
        .collect();
    for host in &hosts {
        sleep(pause).await;
        host.set_powered_off(false);
        host.start();
    }

    let end_us = world.history.at_us_after(STOP_LIMIT);
    while hosts
        .iter()
        .any(|host| must_stop.contains(&host.address()) && host.process().is_some())
    {
        if world.history.at_us() > end_us {
            world.add_unexplained("the lost cluster's nodes are still running".to_owned());
            return;
        }
        request(&world, key, &old, level.get(), 3).await;
        sleep(Duration::from_millis(100)).await;
    }
}

/// Tries each machine once until one signs. Attestations with different `content` conflict.
async fn request(
    world: &Arc<World>,
    key: PublicKeyHash,
    machines: &[Machine],
    level: u32,
    content: u64,
) {
    let Some(at) = level_round(level, 0) else {
        return;
    };
    let request = SigningRequest {
        client: content,
        key,
        bytes: consensus(key.curve(), Kind::Attestation, MAINNET, at, content),
    };
    let timing = RequestTiming {
        one_way: Duration::from_millis(1),
        client_timeout: SERVER_TIMEOUT,
    };

    for machine in machines {
        let answer = send(world, *machine, &request, timing).await;
        if answer.status == 200 {
            return;
        }
    }
}
