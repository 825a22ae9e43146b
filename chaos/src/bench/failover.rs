//! Measures the signing gap when a node is stopped or restarted.

use std::time::{Duration, Instant};

use cli::dev::cluster::Cluster;
use cli::dev::deadline::wait_for;
use cli::dev::process::NodeProcess;
use rustix::process::Signal;
use tezos::{Curve, PublicKeyHash};
use tokio::time::sleep;

use super::cluster::Build;
use super::connection::{Connection, Signer};
use super::lower_bound::{LowerBound, elapsed_ms};
use super::{Error, percentile};

#[derive(Clone, Copy, Eq, PartialEq)]
enum Disruption {
    /// The leader receives this signal while requests go to a follower.
    Signal(Signal),
    /// The node that requests go to is killed, and restarted after [`DOWNTIME`].
    Restart { is_leader: bool },
}

const DISRUPTIONS: [(&str, Disruption); 4] = [
    ("kill -9", Disruption::Signal(Signal::KILL)),
    ("planned stop", Disruption::Signal(Signal::TERM)),
    (
        "restart of the leader",
        Disruption::Restart { is_leader: true },
    ),
    (
        "restart of a follower",
        Disruption::Restart { is_leader: false },
    ),
];

const DOWNTIME: Duration = Duration::from_millis(50);

/// A longer failover is an error.
const FAILOVER_MAX: Duration = Duration::from_secs(20);

/// The signing gaps for one build and one kind of disruption, in milliseconds.
pub(super) struct Failover {
    /// The other build, if this is not the program to measure.
    pub(super) other: Option<String>,
    pub(super) name: &'static str,
    disruption: Disruption,
    times: Vec<f64>,
    lower_bound: LowerBound,
}

impl Failover {
    /// Returns a percentile of the time without a signature.
    pub(super) fn time(&self, percent: usize) -> f64 {
        percentile(&self.times, percent)
    }

    /// Returns the shortest possible failover: the new leader syncs its vote and its first entry,
    /// and then signs. A restart adds the downtime.
    pub(super) fn lower_bound(&self) -> f64 {
        let downtime = match self.disruption {
            Disruption::Signal(_) => 0.0,
            Disruption::Restart { .. } => DOWNTIME.as_secs_f64() * 1_000.0,
        };
        downtime + 2.0 * self.lower_bound.fdatasync() + self.lower_bound.total()
    }
}

/// Applies each disruption to each build `times` times, interleaving the builds.
pub(super) async fn measure(builds: &mut [Build], times: usize) -> Result<Vec<Failover>, Error> {
    let mut failovers = Vec::new();
    for (name, disruption) in DISRUPTIONS {
        for build in &*builds {
            failovers.push(Failover {
                other: build.other.clone(),
                name,
                disruption,
                times: Vec::new(),
                lower_bound: LowerBound::new(Curve::Ed25519)?,
            });
        }
    }

    for _ in 0..times {
        for per_build in failovers.chunks_mut(builds.len()) {
            for (failover, build) in per_build.iter_mut().zip(&mut *builds) {
                failover.lower_bound.measure(&build.disks.node_dir(1))?;
                let gap_ms = disrupt(&mut build.cluster, failover.disruption).await?;
                failover.times.push(gap_ms);
                wait_for_fault_tolerance(&build.cluster).await?;
            }
        }
    }
    Ok(failovers)
}

async fn disrupt(cluster: &mut Cluster, disruption: Disruption) -> Result<f64, Error> {
    let key = cluster.keys().first().ok_or("there is no key")?.hash();
    let leader = cluster.leader().await?;
    let follower = if leader == 1 { 2 } else { 1 };

    match disruption {
        Disruption::Signal(signal) => signal_leader(cluster, key, [leader, follower], signal).await,
        Disruption::Restart { is_leader: true } => restart(cluster, key, leader).await,
        Disruption::Restart { is_leader: false } => restart(cluster, key, follower).await,
    }
}

/// Stops the leader and starts it again. Returns the longest time between two signatures.
async fn signal_leader(
    cluster: &mut Cluster,
    key: PublicKeyHash,
    [leader, follower]: [u64; 2],
    signal: Signal,
) -> Result<f64, Error> {
    let signer = Signer::of(cluster, follower, key)?;
    let mut connection = signer.connection(0);
    sign(&mut connection).await?;

    let mut last = Instant::now();
    let mut longest = 0.0_f64;
    cluster.node(leader)?.signal(signal)?;
    loop {
        // Check this first, so that the last signature is requested after the leader has exited.
        let has_ended = cluster.node(leader)?.try_wait()?.is_some();
        sign(&mut connection).await?;
        longest = longest.max(elapsed_ms(last));
        last = Instant::now();

        if has_ended {
            cluster.node(leader)?.start()?;
            return Ok(longest);
        }
    }
}

/// Kills a node and starts it again. Returns the time from the kill to its first signature.
async fn restart(cluster: &mut Cluster, key: PublicKeyHash, id: u64) -> Result<f64, Error> {
    let signer = Signer::of(cluster, id, key)?;

    let killed = Instant::now();
    cluster.node(id)?.kill()?;
    sleep(DOWNTIME.saturating_sub(killed.elapsed())).await;
    cluster.node(id)?.start()?;

    sign(&mut signer.connection(0)).await?;
    Ok(elapsed_ms(killed))
}

/// Sends one message until it is signed, as a baker does.
async fn sign(connection: &mut Connection<'_>) -> Result<(), Error> {
    let request = connection.request()?;
    let since = Instant::now();
    loop {
        match connection.sign(&request).await {
            Err(_failed) if since.elapsed() < FAILOVER_MAX => sleep(Duration::from_millis(1)).await,
            signed => return signed,
        }
    }
}

/// Waits until every node reports that the cluster can tolerate another failure.
async fn wait_for_fault_tolerance(cluster: &Cluster) -> Result<(), Error> {
    let nodes = cluster.nodes().iter().map(NodeProcess::id);
    for id in nodes.collect::<Vec<_>>() {
        let tolerates_failure = || async {
            let status = cluster.status(id).await;
            match status.map_err(|error| error.to_string())?.fault_tolerance {
                Some(1) => Ok(()),
                other => Err(format!("the fault tolerance is {other:?}")),
            }
        };
        wait_for(
            "a fault tolerance of one node",
            FAILOVER_MAX,
            tolerates_failure,
        )
        .await?;
    }
    Ok(())
}
