//! Benchmarks signing and failover under network latency, for `quorate-chaos bench --round-trip`.
//!
//! Only the links between nodes are delayed. The baker has no added latency to any node.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cli::dev::deadline::wait_for;
use cli::dev::message::consensus;
use futures_util::future::join_all;
use rules::state::SignatureMode;
use tezos::{Kind, Level, LevelRound, Round};
use tokio::time::sleep;

use super::baker::Baker;
use super::config::Settings;
use super::context::ScenarioContext;
use super::error::ScenarioError;
use super::machine::{DiskKind, NODES};
use super::network::{NEEDS, Routing};
use super::test_keys::{CHAIN, FIRST_LEVEL, TestKey, TestKeys};
use super::world::STEP_TIMEOUT;

/// Log entries to write before measuring, because a new leader needs more round trips when the log
/// is long.
const WARMUP_ENTRIES: usize = 5_000;
const WARMUP_CONCURRENCY: usize = 8;

const SIGNATURE_SAMPLES: usize = 11;
const FAILOVER_SAMPLES: usize = 5;
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(15);

/// The results for one round-trip time.
#[derive(Debug, Default)]
pub(crate) struct LatencyResults {
    /// Signing latency at the leader for an `auto`, a `recorded` and a threshold key, then
    /// at a follower for the `auto` key.
    pub(crate) signatures: [Vec<Duration>; 4],
    /// The time from isolating the leader to the next signature. Empty if any failover failed.
    pub(crate) failovers: Vec<Duration>,
    /// Requests that failed while signing latency was being measured.
    pub(crate) failed: usize,
    /// Elections during the same period.
    pub(crate) elections: u64,
}

struct Benchmark {
    context: ScenarioContext,
    baker: Baker,
    round: u32,
}

/// Measures a build of Quorate in a new directory.
pub(crate) async fn measure(
    program: &Path,
    directory: &Path,
    round_trip_ms: u64,
    loss_percent: f64,
) -> Result<LatencyResults, Box<dyn std::error::Error>> {
    if let Some(missing) = NEEDS.iter().find_map(|need| need.missing()) {
        return Err(format!("--round-trip needs network namespaces: {missing}").into());
    }

    let test_keys = Arc::new(TestKeys::generate()?);
    let full_key = |mode| {
        test_keys
            .keys
            .iter()
            .find(|key| !key.is_threshold() && key.signature_mode == mode)
    };
    let keys = [
        full_key(SignatureMode::Auto),
        full_key(SignatureMode::Recorded),
        test_keys.keys.first(),
    ];
    let keys: Vec<_> = keys.into_iter().flatten().cloned().collect();

    let settings = Settings {
        without_audit: true,
        ..Settings::default()
    };
    let mut context =
        ScenarioContext::new("distance", 0, directory, program, Arc::clone(&test_keys));
    context.create_machines(DiskKind::Plain, &settings)?;
    context.connect(Routing::Direct)?;

    context.world_mut()?.form_cluster(1, &keys).await?;

    let baker = Baker::new(1, context.world()?, Arc::clone(&context.journal))?;
    let mut benchmark = Benchmark {
        context,
        baker,
        round: 0,
    };
    Ok(benchmark
        .measure(&keys, round_trip_ms, loss_percent)
        .await?)
}

impl Benchmark {
    async fn measure(
        &mut self,
        keys: &[TestKey],
        round_trip_ms: u64,
        loss_percent: f64,
    ) -> Result<LatencyResults, ScenarioError> {
        let first = keys
            .first()
            .ok_or_else(|| ScenarioError::step("there is no key"))?;
        self.warm_up(first).await?;

        let (leader, followers) = self.context.world()?.leader_and_followers().await?;
        let term_before = self.context.world()?.status(leader).await?.term;
        self.context
            .network()?
            .set_latency_and_loss(&NODES, round_trip_ms, loss_percent);
        sleep(Duration::from_secs(4)).await;

        let follower = self.context.pick_node(&followers)?;
        let mut cases: Vec<_> = keys.iter().map(|key| (leader, key)).collect();
        cases.push((follower, first));

        let mut times = LatencyResults::default();
        for _ in 0..SIGNATURE_SAMPLES {
            for (&(node, key), samples) in cases.iter().zip(&mut times.signatures) {
                match self.time_signature(node, key).await {
                    Some(latency) => samples.push(latency),
                    None => times.failed = times.failed.saturating_add(1),
                }
                sleep(Duration::from_millis(50)).await;
            }
        }

        let term_after = self.context.world()?.status(leader).await?.term;
        times.elections = term_after.saturating_sub(term_before);

        for _ in 0..FAILOVER_SAMPLES {
            let Ok(downtime) = self.time_failover(first).await else {
                times.failovers.clear();
                break;
            };
            times.failovers.push(downtime);
        }
        Ok(times)
    }

    async fn warm_up(&mut self, key: &TestKey) -> Result<(), ScenarioError> {
        let leader = self.context.world()?.leader().await?;
        let message = self.next_message(key);

        for _ in 0..WARMUP_ENTRIES / WARMUP_CONCURRENCY {
            let requests = (0..WARMUP_CONCURRENCY)
                .map(|_| self.baker.request_once(leader, &key.public_key, &message));
            join_all(requests).await;
        }
        Ok(())
    }

    /// Returns the latency of one request, or `None` if it wasn't signed.
    async fn time_signature(&mut self, node: u64, key: &TestKey) -> Option<Duration> {
        let message = self.next_message(key);

        let began = Instant::now();
        let is_signed = self
            .baker
            .request_once(node, &key.public_key, &message)
            .await;
        if !is_signed {
            return None;
        }
        Some(began.elapsed())
    }

    /// Isolates the leader of a healthy cluster, and measures how long it takes until a follower
    /// returns a signature.
    async fn time_failover(&mut self, key: &TestKey) -> Result<Duration, ScenarioError> {
        let world = self.context.world()?;
        for id in NODES {
            let is_healthy = || async {
                let status = world.status(id).await.map_err(|error| error.to_string())?;
                if status.fault_tolerance != Some(1) {
                    return Err(status.warnings.join("; "));
                }
                Ok(())
            };
            wait_for("a fault tolerance of one node", STEP_TIMEOUT, is_healthy).await?;
        }
        sleep(Duration::from_secs(3)).await;

        let (leader, followers) = world.leader_and_followers().await?;
        let follower = self.context.pick_node(&followers)?;
        let message = self.next_message(key);
        let network = self.context.network()?;

        let began = Instant::now();
        network.isolate(leader);
        let attempt = || async {
            let is_signed = self
                .baker
                .request_once(follower, &key.public_key, &message)
                .await;
            if !is_signed {
                return Err("the request failed".to_owned());
            }
            Ok(began.elapsed())
        };
        let downtime = wait_for("a signature", FAILOVER_TIMEOUT, attempt).await;

        sleep(Duration::from_secs(2)).await;
        network.heal();
        Ok(downtime?)
    }

    /// Returns an attestation for the next round.
    fn next_message(&mut self, key: &TestKey) -> Vec<u8> {
        self.round = self.round.saturating_add(1);
        let (Some(level), Some(round)) = (Level::new(FIRST_LEVEL), Round::new(self.round)) else {
            return Vec::new();
        };

        let level_round = LevelRound::new(level, round);
        consensus(
            key.public_key.curve(),
            Kind::Attestation,
            CHAIN,
            level_round,
            0,
        )
    }
}
