//! Measures how long a level waits for the signer, healthy and during each kind of failover.
//!
//! The [standard baker](crate::baker) uses the load balancer that `quorate connect` sets up. It is
//! at the same site as node 1, and as far from the other nodes as they are from each other.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cli::dev::deadline::wait_for;
use rand::RngExt as _;
use rustix::process::Signal;
use tezos::{Level, LevelRound, Round};
use tokio::time::{Instant, sleep};

use super::config::Settings;
use super::context::ScenarioContext;
use super::error::ScenarioError;
use super::machine::{DiskKind, NODES};
use super::measure;
use super::network::{LOAD_BALANCER, Routing};
use super::test_keys::{FIRST_LEVEL, TestKeys};
use super::tz4_baker::Tz4Baker;
use super::world::STEP_TIMEOUT;
use crate::baker::{LevelResult, QUORUM_TIME, Step, bake_level, level_deadline};

/// The node beside the baker. It is first in the load balancer, and leads a new cluster.
const NEAREST: u64 = 1;

const HEALTHY_LEVELS: usize = 2;
/// How long to bake after a fault. A graceful stop takes about two seconds.
const FAULT_TIME: Duration = Duration::from_secs(3);
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(350);

/// What happens to the node that both leads and receives the requests, which is the worst case.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Fault {
    GracefulStop,
    Kill,
    PowerCutBeforeLevel,
    PowerCutDuringRequest,
    Freeze,
    SlowLink,
}

impl Fault {
    const ALL: [Self; 6] = [
        Self::GracefulStop,
        Self::Kill,
        Self::PowerCutBeforeLevel,
        Self::PowerCutDuringRequest,
        Self::Freeze,
        Self::SlowLink,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::GracefulStop => "graceful stop",
            Self::Kill => "`kill -9`",
            Self::PowerCutBeforeLevel => "power cut just before a level",
            Self::PowerCutDuringRequest => "power cut during a request",
            Self::Freeze => "frozen process",
            Self::SlowLink => "link slowed by 350 ms",
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct LevelWaits {
    /// The fsync and the round trip to a peer that each signature needs, for one level.
    pub(crate) lower_bound: Duration,
    /// The same, plus a vote and the baker's round trips to another site.
    pub(crate) failover_lower_bound: Duration,
    pub(crate) healthy: Vec<LevelResult>,
    /// The worst level of each trial.
    pub(crate) faults: Vec<(Fault, Vec<LevelResult>)>,
}

pub(crate) struct Benchmark<'a> {
    pub(crate) program: &'a Path,
    pub(crate) directory: &'a Path,
    pub(crate) round_trip_ms: u64,
    pub(crate) loss_percent: f64,
    pub(crate) trials: usize,
}

impl Benchmark<'_> {
    pub(crate) async fn run(&self) -> Result<LevelWaits, Box<dyn std::error::Error>> {
        let round_trip = Duration::from_millis(self.round_trip_ms);
        let fsync = Duration::from_micros(measure::fdatasync(self.directory)?.p50_us);
        let commit = round_trip.saturating_add(fsync);
        let mut waits = LevelWaits {
            lower_bound: commit.saturating_mul(3),
            failover_lower_bound: commit
                .saturating_mul(4)
                .saturating_add(round_trip.saturating_mul(12)),
            ..LevelWaits::default()
        };

        for fault in Fault::ALL {
            let mut worst_levels = Vec::new();
            for seed in (0..).take(self.trials) {
                // A failover changes the leader and the order, so each trial needs a new cluster.
                let mut trial = self.start_cluster(fault, seed).await?;
                for _ in 0..HEALTHY_LEVELS {
                    waits.healthy.push(trial.bake().await?);
                }

                let healthy_wait = waits.healthy.last().map(|level| level.waited);
                worst_levels.push(
                    trial
                        .worst_level(fault, healthy_wait.unwrap_or_default())
                        .await?,
                );
            }
            waits.faults.push((fault, worst_levels));
        }
        Ok(waits)
    }

    async fn start_cluster(&self, fault: Fault, seed: u64) -> Result<Trial, ScenarioError> {
        let keys = Arc::new(TestKeys::generate_tz4_pair()?);
        let directory = self.directory.join(format!("{fault:?}{seed}"));
        let mut context =
            ScenarioContext::new("levels", seed, &directory, self.program, Arc::clone(&keys));

        let settings = Settings {
            without_audit: true,
            ..Settings::default()
        };
        context.create_machines(DiskKind::Plain, &settings)?;
        context.connect(Routing::BakerHost)?;
        context
            .world_mut()?
            .form_cluster(NEAREST, &keys.keys)
            .await?;

        let network = context.network()?;
        let hosts = [&NODES[..], &[LOAD_BALANCER]].concat();
        network.set_latency_and_loss(&hosts, self.round_trip_ms, self.loss_percent);
        network.conditions().neighbors = [NEAREST, LOAD_BALANCER];
        context.connect_baker_host().await?;

        let baker = Tz4Baker::new(&context, NEAREST)?;
        let world = context.world()?;
        let is_worst_case = || async {
            let status = world
                .status(NEAREST)
                .await
                .map_err(|error| error.to_string())?;
            if status.leader != status.me || baker.entry_node().await != Some(NEAREST) {
                return Err("another node leads or receives the requests".to_owned());
            }
            if status.fault_tolerance != Some(1) {
                return Err(status.warnings.join("; "));
            }
            Ok(())
        };
        wait_for("a healthy cluster", STEP_TIMEOUT, is_worst_case).await?;

        Ok(Trial {
            context,
            baker,
            level: FIRST_LEVEL.into(),
        })
    }
}

struct Trial {
    context: ScenarioContext,
    baker: Tz4Baker,
    level: Cell<u32>,
}

impl Trial {
    async fn bake(&self) -> Result<LevelResult, ScenarioError> {
        self.level.update(|level| level.saturating_add(1));
        let level =
            Level::new(self.level.get()).ok_or_else(|| ScenarioError::step("no level is left"))?;

        let requests = self.baker.requests(LevelRound::new(level, Round::ZERO));
        Ok(bake_level(&requests, &Step::VOTES, level_deadline()).await)
    }

    /// Injects a fault, and bakes one level after another until the failover is over.
    async fn worst_level(
        &mut self,
        fault: Fault,
        healthy_wait: Duration,
    ) -> Result<LevelResult, ScenarioError> {
        let window = if fault == Fault::GracefulStop {
            // The handover follows the signal after a delay, so try every phase of a level.
            healthy_wait.saturating_add(QUORUM_TIME)
        } else {
            // The first signature takes about a third of a level's wait.
            healthy_wait.mul_f32(0.3)
        };
        let onset = window.mul_f32(self.context.random.random_range(0.0..1.0));
        let inject = async {
            if fault != Fault::PowerCutBeforeLevel {
                sleep(onset).await;
            }
            self.inject(fault)
        };

        let began = Instant::now();
        let ((), mut worst) = tokio::try_join!(inject, self.bake())?;
        while began.elapsed() < FAULT_TIME {
            let level = self.bake().await?;
            worst =
                std::cmp::max_by_key(worst, level, |level| (level.error.is_some(), level.waited));
        }
        Ok(worst)
    }

    fn inject(&self, fault: Fault) -> Result<(), ScenarioError> {
        let process = self.context.process(NEAREST)?;
        let network = self.context.network()?;
        match fault {
            Fault::GracefulStop => process.signal(Signal::TERM)?,
            Fault::Kill => process.signal(Signal::KILL)?,
            Fault::Freeze => process.signal(Signal::STOP)?,
            // The other machines can't tell a power cut from a pulled cable.
            Fault::PowerCutBeforeLevel | Fault::PowerCutDuringRequest => network.isolate(NEAREST),
            Fault::SlowLink => network.conditions().slow_uplink = Some((NEAREST, SLOW_ROUND_TRIP)),
        }
        Ok(())
    }
}
