//! Measures three nodes that are far apart, for `quorate-chaos bench --round-trip`. The baker is next to each of them.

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
use super::machine::DiskKind;
use super::network::{NEEDS, Requests};
use super::test_keys::{CHAIN, FIRST_LEVEL, TestKey, TestKeys};
use super::world::{NODES, PATIENCE};

/// The entries before the measurement. A new leader needs more round trips for a long log.
const ENTRIES: usize = 5_000;
/// How often each signature is timed, and how often a cable is pulled.
const REQUESTS: usize = 11;
const PULLS: usize = 5;
/// A longer time without a signature ends the measurement.
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// The times at one round trip.
#[derive(Debug, Default)]
pub(crate) struct Times {
    /// Signatures at the leader: `deterministic`, `recorded` and with shares. Then `deterministic` at a follower.
    pub(crate) signatures: [Vec<Duration>; 4],
    /// From pulling the cable of the leader until the next signature. Empty if none came.
    pub(crate) pauses: Vec<Duration>,
    /// The requests that were not signed at the first try, before any cable was pulled.
    pub(crate) failed: usize,
    /// The elections in that time.
    pub(crate) elections: u64,
}

struct Run {
    context: ScenarioContext,
    baker: Baker,
    round: u32,
}

/// Measures a build of Quorate in a new directory.
pub(crate) async fn measure(
    program: &Path,
    directory: &Path,
    round_trip_ms: u64,
    lost_percent: f64,
) -> Result<Times, Box<dyn std::error::Error>> {
    if let Some(missing) = NEEDS.iter().find_map(|need| need.missing()) {
        return Err(format!("--round-trip needs network namespaces: {missing}").into());
    }
    let all = Arc::new(TestKeys::generate()?);
    let whole = |mode| {
        all.keys
            .iter()
            .find(|key| !key.is_shared() && key.release == mode)
    };
    let keys = [
        whole(SignatureMode::Deterministic),
        whole(SignatureMode::Recorded),
        all.keys.first(),
    ];
    let keys: Vec<_> = keys.into_iter().flatten().cloned().collect();
    let mut context = ScenarioContext::new("distance", 0, directory, program, Arc::clone(&all));
    context.machines(
        DiskKind::Plain,
        &Settings {
            without_audit: true,
            ..Settings::default()
        },
    )?;
    context.connect(Requests::Direct)?;
    let world = context.world_mut()?;
    world.init().await?;
    world.start(&NODES)?;
    world.bootstrap().await?;
    world.enroll(1, &keys).await?;
    world.ready(&NODES).await?;
    let baker = Baker::new(1, context.world()?, Arc::clone(&context.journal))?;
    let mut run = Run {
        context,
        baker,
        round: 0,
    };
    Ok(run.measure(&keys, round_trip_ms, lost_percent).await?)
}

impl Run {
    async fn measure(
        &mut self,
        keys: &[TestKey],
        round_trip_ms: u64,
        lost_percent: f64,
    ) -> Result<Times, ScenarioError> {
        let first = keys
            .first()
            .ok_or_else(|| ScenarioError::step("there is no key"))?;
        let leader = self.context.world()?.leader().await?;
        let message = self.next_message(first);
        for _ in 0..ENTRIES / 8 {
            join_all(
                [(); 8].map(|()| self.baker.is_signed_by(leader, &first.public_key, &message)),
            )
            .await;
        }
        let (leader, followers) = self.context.world()?.roles().await?;
        let term = self.context.world()?.status(leader).await?.term;
        self.context
            .network()?
            .move_apart(&NODES, round_trip_ms, lost_percent);
        sleep(Duration::from_secs(4)).await;
        let (mut times, follower) = (Times::default(), self.context.one_of(&followers)?);
        let ways = || {
            keys.iter()
                .map(|key| (leader, key))
                .chain([(follower, first)])
        };
        for _ in 0..REQUESTS {
            for ((node, key), of_way) in ways().zip(&mut times.signatures) {
                let (message, began) = (self.next_message(key), Instant::now());
                match self
                    .baker
                    .is_signed_by(node, &key.public_key, &message)
                    .await
                {
                    true => of_way.push(began.elapsed()),
                    false => times.failed = times.failed.saturating_add(1),
                }
                sleep(Duration::from_millis(50)).await;
            }
        }
        times.elections = self
            .context
            .world()?
            .status(leader)
            .await?
            .term
            .saturating_sub(term);
        for _ in 0..PULLS {
            match self.pull(first).await {
                Ok(pause) => times.pauses.push(pause),
                Err(_no_end) => {
                    return Ok(Times {
                        pauses: Vec::new(),
                        ..times
                    });
                }
            }
        }
        Ok(times)
    }

    /// Pulls the cable of the leader of a whole cluster, and returns the time until a follower returns a signature.
    async fn pull(&mut self, key: &TestKey) -> Result<Duration, ScenarioError> {
        let world = self.context.world()?;
        for id in NODES {
            let is_whole = || async {
                let status = world.status(id).await.map_err(|error| error.to_string())?;
                (status.may_fail == Some(1))
                    .then_some(())
                    .ok_or_else(|| status.warnings.join("; "))
            };
            wait_for("one node may fail", PATIENCE, is_whole).await?;
        }
        sleep(Duration::from_secs(3)).await;
        let (leader, followers) = world.roles().await?;
        let (follower, message) = (self.context.one_of(&followers)?, self.next_message(key));
        let (network, began) = (self.context.network()?, Instant::now());
        network.pull_cable(leader);
        let is_signed = || async {
            let is_signed = self
                .baker
                .is_signed_by(follower, &key.public_key, &message)
                .await;
            is_signed
                .then_some(began.elapsed())
                .ok_or_else(|| "none".to_owned())
        };
        let pause = wait_for("a signature", PAUSE_MAX, is_signed).await;
        sleep(Duration::from_secs(2)).await;
        network.heal();
        Ok(pause?)
    }

    /// Returns an attestation for the next round.
    fn next_message(&mut self, key: &TestKey) -> Vec<u8> {
        self.round = self.round.saturating_add(1);
        let at = Level::new(FIRST_LEVEL)
            .zip(Round::new(self.round))
            .map(|(level, round)| LevelRound::new(level, round));
        at.map(|at| consensus(key.public_key.curve(), Kind::Attestation, CHAIN, at, 0))
            .unwrap_or_default()
    }
}
