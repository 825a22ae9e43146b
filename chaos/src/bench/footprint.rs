//! Measures what a cluster with default settings costs per day, both idle and baking.

use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use cli::dev::cluster::Cluster;
use rules::state::SignatureMode;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde::Serialize;
use tezos::{Curve, PublicKeyHash};
use tokio::time::{interval, sleep};

use super::cluster::{add_key, start_without_keys};
use super::counters::{self, WakeUps};
use super::disks::Disks;
use super::{Args, Error, Signer, run_tool};
use crate::baker::LEVEL_TIME;
use crate::real::network;
use crate::real::test_keys::TestKey;
use crate::screen;

/// How long the writes caused by setting up the cluster take to finish.
const SETTLE_TIME: Duration = Duration::from_secs(2);
const SECONDS_PER_DAY: f64 = 86_400.0;

/// One measurement, scaled to a day.
#[derive(Serialize)]
pub(super) struct Footprint {
    /// The other build, if this is not the program to measure.
    pub(super) other: Option<String>,
    pub(super) activity: &'static str,
    /// For the busiest node, or the average if the nodes share a disk.
    pub(super) disk_mb: Option<f64>,
    /// For all links together, including the baker's.
    pub(super) traffic_mb: f64,
    /// For the busiest node.
    pub(super) wake_ups: f64,
}

/// The counters at one moment.
struct Sample {
    at: Instant,
    loopback_bytes: f64,
    disk_bytes: Vec<f64>,
    wake_ups: Vec<WakeUps>,
}

/// Measures one build after another. Call this last, because it leaves the thread in a private
/// network.
pub(super) async fn measure(args: &Args, levels: usize) -> Result<Vec<Footprint>, Error> {
    match network::create_namespace() {
        Ok(namespace) => enter_network(&namespace)?,
        Err(_) => screen::note(
            "cannot create a network namespace, so traffic includes other programs on loopback",
        ),
    }
    if !args.ext4 {
        screen::note("without --ext4, disk writes include other programs that use this disk");
    }

    let mut footprints = measure_build(&args.program()?, None, args.ext4, levels).await?;
    for program in &args.compare {
        let name = Some(program.display().to_string());
        footprints.extend(measure_build(program, name, args.ext4, levels).await?);
    }
    Ok(footprints)
}

fn enter_network(namespace: &File) -> Result<(), Error> {
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
    // Split packets as Ethernet would, so that every header is counted.
    run_tool(Command::new("ip").args([
        "link",
        "set",
        "lo",
        "up",
        "mtu",
        "1500",
        "gso_max_segs",
        "1",
    ]))
}

async fn measure_build(
    program: &Path,
    other: Option<String>,
    ext4: bool,
    levels: usize,
) -> Result<Vec<Footprint>, Error> {
    let disks = Disks::create(ext4)?;
    let cluster = start_without_keys(program, &disks).await?;
    let consensus = add_tz4_key(&cluster, &disks).await?;
    let companion = add_tz4_key(&cluster, &disks).await?;
    bake_level(&cluster, 1, consensus, companion).await?;
    sleep(SETTLE_TIME).await;
    for node in cluster.nodes() {
        rustix::fs::syncfs(File::open(&node.dir)?)?;
    }

    let nodes_per_disk = if ext4 { 1.0 } else { 3.0 };
    let mut footprints = Vec::new();
    for (activity, is_baking) in [("idle", false), ("baking", true)] {
        let before = Sample::take(&cluster)?;
        let mut next_level = interval(LEVEL_TIME);
        next_level.tick().await;
        // A load balancer spreads the requests over all nodes.
        for node in cluster.nodes().iter().cycle().take(levels) {
            if is_baking {
                bake_level(&cluster, node.id(), consensus, companion).await?;
            }
            next_level.tick().await;
        }
        let after = Sample::take(&cluster)?;

        let days = after.at.duration_since(before.at).as_secs_f64() / SECONDS_PER_DAY;
        let disk_bytes = after
            .disk_bytes
            .iter()
            .zip(&before.disk_bytes)
            .map(|(after, before)| after - before);
        let wake_ups = after
            .wake_ups
            .iter()
            .zip(&before.wake_ups)
            .map(|(after, before)| after.since(before));
        footprints.push(Footprint {
            other: other.clone(),
            activity,
            disk_mb: disk_bytes
                .reduce(f64::max)
                .map(|bytes| bytes / nodes_per_disk / 1e6 / days),
            traffic_mb: (after.loopback_bytes - before.loopback_bytes) / 1e6 / days,
            wake_ups: wake_ups.fold(0.0, f64::max) / days,
        });
    }
    Ok(footprints)
}

/// Enrolls a new key. It gets the build's default signature mode, not the test key's.
async fn add_tz4_key(cluster: &Cluster, disks: &Disks) -> Result<PublicKeyHash, Error> {
    let password = fs::read_to_string(disks.path().join("password"))?;
    let key = TestKey::full(Curve::Bls12_381, SignatureMode::Auto, password.trim())?;
    Ok(add_key(cluster, key).await?.hash())
}

/// Requests three signatures, like a preattestation followed by an attestation with both keys.
async fn bake_level(
    cluster: &Cluster,
    node: u64,
    consensus: PublicKeyHash,
    companion: PublicKeyHash,
) -> Result<(), Error> {
    let sign = async |key| {
        let signer = Signer::of(cluster, node, key)?;
        let mut connection = signer.connection(0);
        let request = connection.request()?;
        connection.sign(&request).await
    };

    sign(consensus).await?;
    sign(consensus).await?;
    sign(companion).await
}

impl Sample {
    fn take(cluster: &Cluster) -> Result<Self, Error> {
        let wake_ups = cluster
            .nodes()
            .iter()
            .map(|node| WakeUps::read(node.pid().ok_or("a node has exited")?));
        Ok(Self {
            at: Instant::now(),
            loopback_bytes: counters::loopback_bytes()?,
            disk_bytes: cluster
                .nodes()
                .iter()
                .filter_map(|node| counters::disk_bytes(&node.dir))
                .collect(),
            wake_ups: wake_ups.collect::<Result<_, _>>()?,
        })
    }
}
