//! Measures what a cluster with default settings costs per day, both idle and baking, and what
//! etcd costs with a put in place of each signature.

use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use cli::dev::cluster::Cluster;
use rules::state::SignatureMode;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde::Serialize;
use tezos::{Curve, PublicKeyHash};
use tokio::time::{interval, sleep};

use super::cluster::{add_key, start_without_keys};
use super::counters::{self, DiskWrites, WakeUps};
use super::disks::Disks;
use super::etcd::Etcd;
use super::load::{Client as _, cpu_time_ms};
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
    /// The name of etcd or of another build, if this is not the program to measure.
    pub(super) other: Option<String>,
    pub(super) activity: &'static str,
    /// For the busiest node, or the average if the nodes share a disk.
    pub(super) disk_mb: Option<f64>,
    /// Counted in the same way.
    pub(super) flushes: Option<f64>,
    /// For the busiest node.
    pub(super) cpu_s: f64,
    /// For all links together, including the baker's.
    pub(super) traffic_mb: f64,
    /// For the busiest node.
    pub(super) wake_ups: f64,
}

/// One of the three processes to measure.
struct Server {
    pid: u32,
    dir: PathBuf,
}

/// The counters at one moment.
struct Sample {
    at: Instant,
    loopback_bytes: f64,
    servers: Vec<ServerSample>,
}

struct ServerSample {
    disk: Option<DiskWrites>,
    cpu_ms: f64,
    wake_ups: WakeUps,
}

/// Measures one build after another, and then etcd. Call this last, because it leaves the thread in
/// a private network.
pub(super) async fn measure(
    args: &Args,
    levels: usize,
    etcd_version: Option<&str>,
) -> Result<Vec<Footprint>, Error> {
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
    if let Some(version) = etcd_version {
        footprints.extend(measure_etcd(version, args.ext4, levels).await?);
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

    let mut servers = Vec::new();
    for node in cluster.nodes() {
        servers.push(Server {
            pid: node.pid().ok_or("a node has exited")?,
            dir: node.dir.clone(),
        });
    }

    let bake = async |node| bake_level(&cluster, node, consensus, companion).await;
    measure_servers(&servers, other, ext4, levels, bake).await
}

async fn measure_etcd(version: &str, ext4: bool, levels: usize) -> Result<Vec<Footprint>, Error> {
    let etcd = Etcd::start(ext4).await?;
    let mut servers = Vec::new();
    for (id, member) in (1..).zip(&etcd.members) {
        servers.push(Server {
            pid: member.pid()?,
            dir: etcd.disks.node_dir(id),
        });
    }

    let put_three_values = async |id: u64| {
        let index = usize::try_from(id)?.saturating_sub(1);
        let member = etcd.members.get(index).ok_or("no such member")?;
        let mut connection = member.connect().await?;
        for _ in 0..3 {
            let request = connection.prepare()?;
            connection.send(&request).await?;
        }
        Ok(())
    };
    let name = Some(version.to_owned());
    measure_servers(&servers, name, ext4, levels, put_three_values).await
}

/// `bake` sends a level's requests to the server with the given ID, counting from 1.
async fn measure_servers(
    servers: &[Server],
    other: Option<String>,
    ext4: bool,
    levels: usize,
    bake: impl AsyncFn(u64) -> Result<(), Error>,
) -> Result<Vec<Footprint>, Error> {
    bake(1).await?;
    sleep(SETTLE_TIME).await;
    for server in servers {
        rustix::fs::syncfs(File::open(&server.dir)?)?;
    }

    let servers_per_disk = if ext4 { 1.0 } else { 3.0 };
    let mut footprints = Vec::new();
    for (activity, is_baking) in [("idle", false), ("baking", true)] {
        let before = Sample::take(servers)?;
        let mut next_level = interval(LEVEL_TIME);
        next_level.tick().await;
        // Any node can receive the requests, so they take turns.
        for id in (1..=3).cycle().take(levels) {
            if is_baking {
                bake(id).await?;
            }
            next_level.tick().await;
        }
        let after = Sample::take(servers)?;

        let days = after.at.duration_since(before.at).as_secs_f64() / SECONDS_PER_DAY;
        let busiest = |increase: fn(&ServerSample, &ServerSample) -> Option<f64>| {
            let pairs = after.servers.iter().zip(&before.servers);
            let increases = pairs.filter_map(|(after, before)| increase(after, before));
            increases.reduce(f64::max).map(|total| total / days)
        };
        let disk_bytes = busiest(|after, before| Some(after.disk?.bytes - before.disk?.bytes));
        let flushes = busiest(|after, before| Some(after.disk?.flushes? - before.disk?.flushes?));
        let cpu_ms = busiest(|after, before| Some(after.cpu_ms - before.cpu_ms));
        let wake_ups = busiest(|after, before| Some(after.wake_ups.since(&before.wake_ups)));

        footprints.push(Footprint {
            other: other.clone(),
            activity,
            disk_mb: disk_bytes.map(|bytes| bytes / servers_per_disk / 1e6),
            flushes: flushes.map(|flushes| flushes / servers_per_disk),
            cpu_s: cpu_ms.ok_or("there is no server")? / 1_000.0,
            traffic_mb: (after.loopback_bytes - before.loopback_bytes) / 1e6 / days,
            wake_ups: wake_ups.ok_or("there is no server")?,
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
    fn take(servers: &[Server]) -> Result<Self, Error> {
        let mut samples = Vec::new();
        for server in servers {
            samples.push(ServerSample {
                disk: DiskWrites::read(&server.dir),
                cpu_ms: cpu_time_ms(server.pid)?,
                wake_ups: WakeUps::read(server.pid)?,
            });
        }

        Ok(Self {
            at: Instant::now(),
            loopback_bytes: counters::loopback_bytes()?,
            servers: samples,
        })
    }
}
