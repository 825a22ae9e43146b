//! Loses the whole cluster after it was healed, and recovers its keys on new machines.
//!
//! The old cluster signs some levels after its last backup. The new one gets requests for other
//! messages there, and must refuse them. Later the old machines get their power back. They get
//! requests too, and must stop without an answer.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use cli::dev::message::consensus;
use cli::recovery::{FirstLevels, MARGIN, OldCluster, export_disk};
use node::admin::WatermarkExport;
use raft_store::identity::ClusterState;
use rules::command::OperatorCommand;
use rules::names::Address;
use tezos::{Kind, Level, PublicKeyHash};
use tokio::time::sleep;

use super::dice::{Dice, RngStream};
use super::healing::must_sign;
use super::host::{Host, Membership};
use super::keys::pair;
use super::network::Machine;
use super::operator::{Operator, enrolled_key};
use super::plan::{KeyPlan, MAINNET, level_round};
use super::request::{RequestTiming, SERVER_TIMEOUT, SigningRequest, send};
use super::world::World;

/// The new nodes.
const NODES: [u64; 3] = [1, 2, 3];
/// How many levels the old cluster signs after the backup.
const LEVELS: u32 = 3;
/// How long the new nodes may take to elect a leader.
const STARTUP_LIMIT: Duration = Duration::from_secs(20);

/// How long the old nodes may take to stop after they start.
const STOP_LIMIT: Duration = Duration::from_secs(20);

/// Recovers the keys in some of the runs.
pub(super) async fn run(world: &Arc<World>) {
    let mut dice = Dice::new(world.plan.seed, RngStream::Operator, 2);
    if dice.chance(400)
        && let Err(error) = recover(world, &mut dice).await
    {
        world.add_unexplained(format!("the keys were not recovered: {error}"));
    }
}

async fn recover(world: &Arc<World>, dice: &mut Dice) -> Result<(), Box<dyn Error + Send + Sync>> {
    let old = world.machines();
    let clusters = old
        .iter()
        .filter_map(|machine| world.host(*machine)?.running());
    let backup =
        clusters.filter_map(|running| WatermarkExport::of_cluster(&running.cluster, false));
    let backup = backup.max_by_key(|backup| backup.applied);
    let backup = backup.ok_or("no node runs")?;
    let key = world.plan.keys.first().ok_or("no key")?;
    let hash = pair(key.curve, key.set).ok_or("no key")?.public().hash();
    let highest = highest_level(&backup, hash).ok_or("nothing was signed")?;
    let later = highest.saturating_add(1);
    let later = later..enrolled_later.saturating_add(LEVELS);
    for level in later.clone() {
        request(world, key, &old, level, 1).await;
    }

    let without_keys = nodes_without_keys(world);
    let mut exports = vec![backup];
    exports.extend(lose_cluster(world, dice, &old)?);
    let head = Level::new(later.end.saturating_sub(1)).ok_or("no such level")?;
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
    let recovered = enrollments.iter().find(|one| one.public_key.hash() == hash);
    let first_level = recovered.and_then(|one| one.policy.chains.first_level(MAINNET));
    let first_level = first_level.ok_or("the key is missing")?;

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
        let add = Box::new(nodes);
        operator
            .commit_with_retry(OperatorCommand::LostCluster {
                id,
                add,
                signed: Vec::new(),
            })
            .await?;
    }
    operator.enroll_all(enrollments).await?;
    for level in later {
        request(world, key, &new, level, 2).await;
    }
    // Not earlier: the old nodes are asked for the first level, which must be new when the cluster is healed.
    let returning = tokio::spawn(restart_old_cluster(
        Arc::clone(world),
        old,
        must_stop,
        first_level,
        dice.between(0, 5_000),
    ));
    must_sign(world, new, first_level.get()).await;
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
    let reports = backup.keys.iter();
    let reports = reports.filter(|report| report.public_key_hash == key);
    let levels = reports.flat_map(|report| &report.enrolled.watermarks);
    let levels = levels.filter(|watermark| watermark.chain == MAINNET);
    levels.map(|watermark| watermark.level.get()).max()
}

/// Creates the new cluster.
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
    match world.wait_for_leader(STARTUP_LIMIT).await {
        true => Ok(hosts.iter().map(|host| host.machine).collect()),
        false => Err("no leader".into()),
    }
}

/// Switches off all machines of the old cluster. Sometimes a disk survives, and is exported.
fn lose_cluster(
    world: &Arc<World>,
    dice: &mut Dice,
    old: &[Machine],
) -> Result<Option<WatermarkExport>, Box<dyn Error + Send + Sync>> {
    for host in world.hosts() {
        host.set_off(true);
        host.set_membership(Membership::Lost);
        world.forget_node(host.machine);
    }
    let survivor = dice.one_of(old).and_then(|machine| world.host(*machine));
    let Some(survivor) = survivor.filter(|_| dice.chance(500)) else {
        return Ok(None);
    };
    let data_dir = survivor.disk.open_node(dice.bytes())?;
    world.coverage.count("operator: disk survived");
    Ok(Some(export_disk(&data_dir)?))
}

/// Gives the old machines their power back one after the other, up to `pause` milliseconds apart, and
/// requests a message from them that the new cluster signs otherwise. Those with the addresses `must_stop`
/// must stop.
async fn restart_old_cluster(
    world: Arc<World>,
    old: Vec<Machine>,
    must_stop: BTreeSet<Address>,
    level: Level,
    pause: u64,
) {
    let Some(key) = world.plan.keys.first().cloned() else {
        return;
    };
    let hosts: Vec<_> = old.iter().filter_map(|one| world.host(*one)).collect();
    for host in &hosts {
        sleep(Duration::from_millis(pause)).await;
        host.set_off(false);
        host.start();
    }
    let end_us = world.history.at_us_after(STOP_LIMIT);
    let runs = |host: &Arc<Host>| must_stop.contains(&host.address()) && host.process().is_some();
    while hosts.iter().any(runs) {
        if world.history.at_us() > end_us {
            let text = "the nodes of the lost cluster still run".to_owned();
            return world.add_unexplained(text);
        }
        request(&world, &key, &old, level.get(), 3).await;
        sleep(Duration::from_millis(100)).await;
    }
}

/// Requests a message with this content from one machine after the other, until it is signed.
async fn request(
    world: &Arc<World>,
    key: &KeyPlan,
    machines: &[Machine],
    level: u32,
    content: u64,
) {
    let (Some(pair), Some(at)) = (pair(key.curve, key.set), level_round(level, 0)) else {
        return;
    };
    let request = SigningRequest {
        client: content,
        key: pair.public().hash(),
        bytes: consensus(key.curve, Kind::Attestation, MAINNET, at, content),
    };
    let timing = RequestTiming {
        one_way: Duration::from_millis(1),
        client_timeout: SERVER_TIMEOUT,
    };
    for machine in machines {
        if send(world, *machine, &request, timing).await.status == 200 {
            return;
        }
    }
}
