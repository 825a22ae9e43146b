//! Starts a cluster with its baker host, and bakes through one fault.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cli::dev::deadline::wait_for;
use rand::RngExt as _;
use rustix::process::Signal;
use tezos::{Level, LevelRound, Round};
use tokio::time::{Instant, sleep, sleep_until};

use crate::baker::{LEVEL_TIME, LevelResult, PATIENCE, Step, after, bake_level};
use crate::real::config::Settings;
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::{DiskKind, NODES};
use crate::real::network::{LOAD_BALANCER, Routing};
use crate::real::test_keys::{FIRST_LEVEL, TestKeys};
use crate::real::tz4_baker::Tz4Baker;
use crate::real::world::STEP_TIMEOUT;

/// The node beside the baker. It is first in the load balancer, and leads a new cluster.
const NEAREST: u64 = 1;

/// How long to bake after a fault. A graceful stop takes about two seconds.
const FAULT_TIME: Duration = Duration::from_secs(3);
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(350);

/// What happens to the node that receives the requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Fault {
    GracefulStop,
    Kill,
    PowerCutBeforeLevel,
    PowerCutDuringRequest,
    FreezeBeforeLevel,
    FreezeDuringRequest,
    FailedLinkToLeader,
    SlowLink,
    DiskHangsAfterLevel,
}

impl Fault {
    pub(super) const ALL: [Self; 9] = [
        Self::GracefulStop,
        Self::Kill,
        Self::PowerCutBeforeLevel,
        Self::PowerCutDuringRequest,
        Self::FreezeBeforeLevel,
        Self::FreezeDuringRequest,
        Self::FailedLinkToLeader,
        Self::SlowLink,
        Self::DiskHangsAfterLevel,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::GracefulStop => "graceful stop",
            Self::Kill => "`kill -9`",
            Self::PowerCutBeforeLevel => "power cut just before a level",
            Self::PowerCutDuringRequest => "power cut during a request",
            Self::FreezeBeforeLevel => "freeze just before a level",
            Self::FreezeDuringRequest => "freeze during a request",
            Self::FailedLinkToLeader => "failed link to the leader",
            Self::SlowLink => "link slowed by 350 ms",
            Self::DiskHangsAfterLevel => "disk hangs just after a level",
        }
    }

    /// Returns whether that node also leads, which is the worst case for all other faults.
    pub(super) fn hits_leader(self) -> bool {
        self != Self::FailedLinkToLeader
    }

    const fn onset(self) -> Onset {
        match self {
            Self::DiskHangsAfterLevel => Onset::AfterPreviousLevel,
            Self::PowerCutBeforeLevel
            | Self::FreezeBeforeLevel
            | Self::FailedLinkToLeader
            | Self::SlowLink => Onset::BeforeLevel,
            Self::GracefulStop
            | Self::Kill
            | Self::PowerCutDuringRequest
            | Self::FreezeDuringRequest => Onset::DuringFirstSignature,
        }
    }

    /// Only a lossyfs mount can hang, but it is slower than the host's file system.
    fn disk_kind(self) -> DiskKind {
        if self == Self::DiskHangsAfterLevel {
            DiskKind::Lossy
        } else {
            DiskKind::Plain
        }
    }
}

/// When a fault begins.
#[derive(Clone, Copy)]
enum Onset {
    AfterPreviousLevel,
    BeforeLevel,
    DuringFirstSignature,
}

/// What all trials of a run have in common.
pub(crate) struct Setup<'a> {
    pub(crate) program: &'a Path,
    pub(crate) directory: &'a Path,
    pub(crate) round_trip_ms: u64,
    pub(crate) loss_percent: f64,
}

pub(super) struct Trial {
    fault: Fault,
    context: ScenarioContext,
    baker: Tz4Baker,
    level: Cell<u32>,
}

impl Trial {
    pub(super) async fn start(
        setup: &Setup<'_>,
        fault: Fault,
        seed: u64,
    ) -> Result<Self, ScenarioError> {
        let keys = Arc::new(TestKeys::generate_tz4_pair()?);
        let directory = setup.directory.join("nodes");
        let mut context =
            ScenarioContext::new("levels", seed, &directory, setup.program, Arc::clone(&keys));

        let node_settings = Settings {
            without_audit: true,
            ..Settings::default()
        };
        context.create_machines(fault.disk_kind(), &node_settings)?;
        context.connect(Routing::BakerHost)?;
        let world = context.world_mut()?;
        world.form_cluster(NEAREST, &keys.keys).await?;
        if !fault.hits_leader() {
            restart_as_follower(&mut context).await?;
        }

        let network = context.network()?;
        let hosts = [&NODES[..], &[LOAD_BALANCER]].concat();
        network.set_latency_and_loss(&hosts, setup.round_trip_ms, setup.loss_percent);
        network.conditions().neighbors = [NEAREST, LOAD_BALANCER];
        context.connect_baker_host().await?;

        let trial = Self {
            fault,
            baker: Tz4Baker::new(&context, NEAREST)?,
            context,
            level: FIRST_LEVEL.into(),
        };
        trial.wait_for_roles().await?;
        Ok(trial)
    }

    /// Waits until the cluster is healthy and has the roles that the fault needs. Returns its leader.
    async fn wait_for_roles(&self) -> Result<u64, ScenarioError> {
        let world = self.context.world()?;
        let has_roles = || async {
            let status = world
                .status(NEAREST)
                .await
                .map_err(|error| error.to_string())?;
            let leader = status.leader.ok_or("there is no leader")?.0;
            if (leader == NEAREST) != self.fault.hits_leader() {
                return Err(format!("node {leader} leads"));
            }
            if self.baker.entry_node().await != Some(NEAREST) {
                // HAProxy stays with that node until the requests pause.
                sleep(LEVEL_TIME).await;
                return Err("another node receives the requests".to_owned());
            }
            if status.fault_tolerance != Some(1) {
                return Err(status.warnings.join("; "));
            }
            Ok(leader)
        };
        Ok(wait_for("a healthy cluster", STEP_TIMEOUT, has_roles).await?)
    }

    pub(super) async fn bake(&self) -> Result<LevelResult, ScenarioError> {
        self.level.update(|level| level.saturating_add(1));
        let level =
            Level::new(self.level.get()).ok_or_else(|| ScenarioError::step("no level is left"))?;

        let requests = self.baker.requests(LevelRound::new(level, Round::ZERO));
        Ok(bake_level(&requests, &Step::VOTES, after(PATIENCE)).await)
    }

    /// Injects the fault, and bakes one level after another until the failover is over.
    pub(super) async fn worst_level(
        &mut self,
        healthy_wait: Duration,
    ) -> Result<LevelResult, ScenarioError> {
        let leader = self.wait_for_roles().await?;

        // The pause between levels matters. HAProxy closes its idle connections during it, and the
        // cluster can find a fault before the baker does.
        let next_level = after(LEVEL_TIME);
        self.bake().await?;
        let onset = match self.fault.onset() {
            Onset::AfterPreviousLevel => Instant::now(),
            Onset::BeforeLevel => next_level,
            Onset::DuringFirstSignature => {
                // That signature takes about a third of a level's wait.
                let delay = healthy_wait.mul_f32(self.context.random.random_range(0.0..0.3));
                next_level.checked_add(delay).unwrap_or(next_level)
            }
        };

        let inject = async {
            sleep_until(onset).await;
            self.inject(leader)
        };
        let bake = async {
            sleep_until(next_level).await;
            self.bake().await
        };

        let ((), mut worst) = tokio::try_join!(biased; inject, bake)?;
        while next_level.elapsed() < FAULT_TIME {
            let level = self.bake().await?;
            worst =
                std::cmp::max_by_key(worst, level, |level| (level.error.is_some(), level.waited));
        }

        // Not even `kill -9` ends a process that is waiting for its disk.
        if let Ok(disk) = self.context.disk(NEAREST) {
            disk.hang(Duration::ZERO);
        }
        Ok(worst)
    }

    fn inject(&self, leader: u64) -> Result<(), ScenarioError> {
        let process = self.context.process(NEAREST)?;
        let network = self.context.network()?;
        match self.fault {
            Fault::GracefulStop => process.signal(Signal::TERM)?,
            Fault::Kill => process.signal(Signal::KILL)?,
            Fault::FreezeBeforeLevel | Fault::FreezeDuringRequest => {
                process.signal(Signal::STOP)?
            }
            // The other machines can't tell a power cut from a pulled cable.
            Fault::PowerCutBeforeLevel | Fault::PowerCutDuringRequest => network.isolate(NEAREST),
            Fault::FailedLinkToLeader => {
                network.cut(NEAREST, leader);
                network.cut(leader, NEAREST);
            }
            Fault::SlowLink => network.conditions().slow_uplink = Some((NEAREST, SLOW_ROUND_TRIP)),
            Fault::DiskHangsAfterLevel => self.context.disk(NEAREST)?.hang(STEP_TIMEOUT),
        }
        Ok(())
    }
}

/// Restarts the nearest node, which leaves another one leading, as any upgrade can.
async fn restart_as_follower(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.process(NEAREST)?.signal(Signal::TERM)?;

    let world = context.world_mut()?;
    world.wait_for_exit(NEAREST, STEP_TIMEOUT).await?;
    world.start(&[NEAREST])?;
    world.wait_until_ready(&NODES).await
}
