//! Measures a baker with many tz4 delegates, which all vote at the same moment through HAProxy.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use cli::dev::cluster::Cluster;
use cli::dev::deadline::wait_for;
use cli::dev::ports::Ports;
use futures_util::future::{join_all, try_join_all};
use rules::state::SignatureMode;
use tezos::{Curve, Level, LevelRound, Round};
use tokio::process::{Child, Command};
use tokio::time::sleep_until;

use super::cluster::start_without_keys;
use super::counters::process_status;
use super::disks::Disks;
use super::load::cpu_time_ms;
use super::lower_bound::{LowerBound, elapsed_ms};
use super::{Error, percentile};
use crate::baker::{Step, bake_level, level_deadline};
use crate::real::test_keys::{BAKER_PUBLIC_KEY, CHAIN, FIRST_LEVEL, TestKey};
use crate::real::tz4_baker::Tz4Baker;

pub(super) const HAPROXY: &str = "/usr/sbin/haproxy";

const LEVELS: usize = 5;
/// Decrypting key files is slow, so they are added in batches that a reload can finish in time.
const DELEGATES_PER_BATCH: usize = 25;
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The times are medians, and the counts are totals over all levels.
pub(super) struct Burst {
    pub(super) keys: u16,
    pub(super) lower_bound_ms: f64,
    pub(super) last_attestation_ms: f64,
    /// This and the next two figures are the leader's.
    pub(super) cpu_ms_per_signature: f64,
    pub(super) threads: f64,
    pub(super) peak_memory_mb: f64,
    pub(super) bad_gateways: usize,
    pub(super) lost_votes: usize,
    pub(super) elections: u64,
}

/// Bakes a few levels with this many keys, half of which are companions.
pub(super) async fn measure(program: &Path, keys: u16, ext4: bool) -> Result<Burst, Error> {
    let disks = Disks::create(ext4)?;
    let cluster = start_without_keys(program, &disks).await?;
    let delegates = add_delegates(&cluster, &disks, keys / 2).await?;
    let (_haproxy, url) = start_haproxy(&cluster, &disks).await?;
    let bakers = delegates
        .iter()
        .map(|[consensus, companion]| Tz4Baker::with_own_journal(&url, consensus, companion))
        .collect::<Result<Vec<_>, _>>()?;

    let mut lower_bound = LowerBound::new(Curve::Bls12_381)?;
    lower_bound.measure(disks.path())?;

    let leader = cluster.leader().await?;
    let pid = cluster.get(leader)?.pid().ok_or("the leader has exited")?;
    let first_term = cluster.status(leader).await?.term;

    let mut waits = Vec::new();
    let mut cpu_times = Vec::new();
    let mut results = Vec::new();
    for level in (FIRST_LEVEL..).take(LEVELS).filter_map(Level::new) {
        let deadline = level_deadline();
        let vote = |steps: &'static [Step]| {
            join_all(bakers.iter().map(move |baker| async move {
                let requests = baker.requests(LevelRound::new(level, Round::ZERO));
                bake_level(&requests, steps, deadline).await
            }))
        };

        let cpu_before = cpu_time_ms(pid)?;
        results.extend(vote(&[Step::Preattestation]).await);
        let began = Instant::now();
        results.extend(vote(&[Step::Attestation, Step::Companion]).await);
        waits.push(elapsed_ms(began));
        cpu_times.push(cpu_time_ms(pid)? - cpu_before);
        sleep_until(deadline).await;
    }

    let signatures_per_level = f64::from(keys) * 1.5;
    Ok(Burst {
        keys,
        lower_bound_ms: lower_bound.burst(keys)?,
        last_attestation_ms: percentile(&waits, 50),
        cpu_ms_per_signature: percentile(&cpu_times, 50) / signatures_per_level,
        threads: process_status(pid, "Threads:")?,
        peak_memory_mb: process_status(pid, "VmHWM:")? / 1_000.0,
        bad_gateways: bakers.iter().map(Tz4Baker::bad_gateways).sum(),
        lost_votes: results.iter().filter(|vote| vote.error.is_some()).count(),
        elections: cluster
            .status(leader)
            .await?
            .term
            .saturating_sub(first_term),
    })
}

/// Returns each delegate's consensus key and companion key.
async fn add_delegates(
    cluster: &Cluster,
    disks: &Disks,
    count: u16,
) -> Result<Vec<[TestKey; 2]>, Error> {
    let password = fs::read_to_string(disks.path().join("password"))?;
    let generate = || TestKey::full(Curve::Bls12_381, SignatureMode::Auto, password.trim());
    let mut delegates = Vec::new();
    for _ in 0..count {
        delegates.push([generate()?, generate()?]);
    }

    for batch in delegates.chunks(DELEGATES_PER_BATCH) {
        for node in cluster.nodes() {
            for key in batch.as_flattened() {
                key.write(node.id(), &node.data_dir().join("keys"))?;
            }
        }
        try_join_all(
            cluster
                .nodes()
                .iter()
                .map(|node| node.run(&["key", "reload"])),
        )
        .await?;

        enroll(cluster, "consensus", batch.iter().map(|[key, _]| key)).await?;
        enroll(cluster, "companion", batch.iter().map(|[_, key]| key)).await?;
    }
    Ok(delegates)
}

async fn enroll(
    cluster: &Cluster,
    role: &str,
    keys: impl Iterator<Item = &TestKey>,
) -> Result<(), Error> {
    let keys: Vec<_> = keys.map(|key| key.public_key.to_string()).collect();
    let chain = format!("{CHAIN}={FIRST_LEVEL}");

    let mut arguments = vec!["key", "enroll", "--yes"];
    arguments.extend(keys.iter().map(String::as_str));
    arguments.extend(["--role", role, "--chain", &chain]);
    arguments.extend(["--authorized-key", BAKER_PUBLIC_KEY]);
    cluster.get(1)?.run(&arguments).await?;
    Ok(())
}

/// Starts HAProxy with the configuration that the nodes serve, and returns it with its URL.
async fn start_haproxy(cluster: &Cluster, disks: &Disks) -> Result<(Child, String), Error> {
    let http = node::http_client::builder().build()?;
    let get = async |url| http.get(url).send().await?.error_for_status()?.text().await;

    let port = Ports::plan(0, 1)?.first().ok_or("no port is free")?.signer;
    let config = get(format!("{}/haproxy.cfg", cluster.get(1)?.ops_url()))
        .await?
        .replace("    user haproxy\n    group haproxy\n", "")
        .replace("bind 127.0.0.1:6732", &format!("bind 127.0.0.1:{port}"));
    let file = disks.path().join("haproxy.cfg");
    raft_store::disk::write_atomically(&file, &[config.as_bytes()])?;

    let process = Command::new(HAPROXY)
        .args(["-db", "-n", "1000", "-f"])
        .arg(file)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;

    let url = format!("http://127.0.0.1:{port}");
    let responds = || async {
        let response = get(format!("{url}/authorized_keys")).await;
        response.map_err(|error| error.to_string())
    };
    wait_for("HAProxy", START_TIMEOUT, responds).await?;
    Ok((process, url))
}
