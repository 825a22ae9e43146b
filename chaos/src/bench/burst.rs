//! Measures a baker with many tz4 delegates, which all vote at the same moment through HAProxy.

use std::fs::{self, File};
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
use super::lower_bound::LowerBound;
use super::{Error, percentile};
use crate::baker::{LEVEL_TIME, LevelResult, PATIENCE, Step, after, bake_level};
use crate::real::control_group::ControlGroup;
use crate::real::test_keys::{BAKER_PUBLIC_KEY, CHAIN, FIRST_LEVEL, TestKey};
use crate::real::tz4_baker::Tz4Baker;

pub(super) const HAPROXY: &str = "/usr/sbin/haproxy";

const LEVELS: usize = 5;
/// Decrypting key files is slow, so they are added in batches that a reload can finish in time.
const DELEGATES_PER_BATCH: usize = 25;
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// HAProxy logs just the number of retries of each request to this file.
const RETRY_LOG: &str = "haproxy.log";

/// The counts are totals over all levels.
pub(super) struct Burst {
    pub(super) keys: u16,
    pub(super) cpu_percent: Option<u32>,
    pub(super) lower_bound_ms: f64,
    /// From the first request of each level to its last response.
    pub(super) level_times: Vec<Duration>,
    /// One for each delegate and level.
    pub(super) results: Vec<LevelResult>,
    /// This and the next two figures are the leader's.
    pub(super) cpu_ms_per_signature: f64,
    pub(super) threads: f64,
    pub(super) peak_memory_mb: f64,
    pub(super) retries: usize,
    pub(super) elections: u64,
}

pub(super) struct Benchmark {
    keys: u16,
    bakers: Vec<Tz4Baker>,
    next_level: u32,
    _haproxy: Child,
    cluster: Cluster,
    /// This comes last, so that the nodes exit before their disks are removed.
    disks: Disks,
}

impl Benchmark {
    /// Starts a cluster with this many keys, half of which are companions.
    pub(super) async fn start(program: &Path, keys: u16, ext4: bool) -> Result<Self, Error> {
        let disks = Disks::create(ext4)?;
        let cluster = start_without_keys(program, &disks).await?;
        let delegates = add_delegates(&cluster, &disks, keys / 2).await?;
        let (haproxy, url) = start_haproxy(&cluster, &disks).await?;
        let bakers = delegates
            .iter()
            .map(|[consensus, companion]| Tz4Baker::with_own_journal(&url, consensus, companion))
            .collect::<Result<_, _>>()?;

        Ok(Self {
            keys,
            bakers,
            next_level: FIRST_LEVEL,
            _haproxy: haproxy,
            cluster,
            disks,
        })
    }

    /// Bakes a few levels, with each node limited to `cpu_percent` of one core.
    pub(super) async fn measure(&mut self, cpu_percent: Option<u32>) -> Result<Burst, Error> {
        let mut lower_bound = LowerBound::new(Curve::Bls12_381)?;
        lower_bound.measure(self.disks.path())?;

        let leader = self.cluster.leader().await?;
        let pid = self
            .cluster
            .get(leader)?
            .pid()
            .ok_or("the leader has exited")?;
        let first_term = self.cluster.status(leader).await?.term;
        let earlier_retries = self.retries()?;

        let limits = cpu_percent
            .map(|percent| self.limit_cpu(percent))
            .transpose()?;
        let mut level_times = Vec::new();
        let mut cpu_times = Vec::new();
        let mut results = Vec::new();
        for _ in 0..LEVELS {
            let level_end = after(LEVEL_TIME);
            let cpu_before = cpu_time_ms(pid)?;
            let began = Instant::now();
            results.extend(self.bake().await?);
            level_times.push(began.elapsed());
            cpu_times.push(cpu_time_ms(pid)? - cpu_before);
            sleep_until(level_end).await;
        }
        drop(limits);

        let last_term = self.cluster.status(leader).await?.term;
        let signatures_per_level = f64::from(self.keys) * 1.5;
        Ok(Burst {
            keys: self.keys,
            cpu_percent,
            lower_bound_ms: lower_bound.burst(self.keys / 2, cpu_percent)?,
            level_times,
            results,
            cpu_ms_per_signature: percentile(&cpu_times, 50) / signatures_per_level,
            threads: process_status(pid, "Threads:")?,
            peak_memory_mb: process_status(pid, "VmHWM:")? / 1_000.0,
            retries: self.retries()?.saturating_sub(earlier_retries),
            elections: last_term.saturating_sub(first_term),
        })
    }

    async fn bake(&mut self) -> Result<Vec<LevelResult>, Error> {
        let level = Level::new(self.next_level).ok_or("no level is left")?;
        self.next_level = self.next_level.saturating_add(1);

        let deadline = after(PATIENCE);
        let votes = self.bakers.iter().map(|baker| async move {
            let requests = baker.requests(LevelRound::new(level, Round::ZERO));
            bake_level(&requests, &Step::VOTES, deadline).await
        });
        Ok(join_all(votes).await)
    }

    fn limit_cpu(&self, percent: u32) -> Result<Vec<ControlGroup>, Error> {
        let mut groups = Vec::new();
        for node in self.cluster.nodes() {
            let pid = node.pid().ok_or("a node has exited")?;
            groups.push(ControlGroup::limit(pid, percent)?);
        }
        Ok(groups)
    }

    /// Returns how often HAProxy and the bakers have repeated a request so far.
    fn retries(&self) -> Result<usize, Error> {
        let log = fs::read_to_string(self.disks.path().join(RETRY_LOG))?;
        // The other lines report health checks.
        let by_haproxy = log.lines().filter_map(|line| line.parse::<usize>().ok());
        let by_bakers = self.bakers.iter().map(Tz4Baker::bad_gateways);
        Ok(by_haproxy.chain(by_bakers).sum())
    }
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
        .replace("option httplog", "log-format %rc")
        .replace("bind 127.0.0.1:6732", &format!("bind 127.0.0.1:{port}"));
    let file = disks.path().join("haproxy.cfg");
    raft_store::disk::write_atomically(&file, &[config.as_bytes()])?;

    let log = File::options()
        .append(true)
        .create(true)
        .open(disks.path().join(RETRY_LOG))?;
    let process = Command::new(HAPROXY)
        .args(["-db", "-n", "1000", "-f"])
        .arg(file)
        .stdout(log)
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
