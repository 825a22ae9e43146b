//! Runs the [standard baker](crate::baker), and a second one that contradicts it.

use std::sync::Arc;
use std::time::Duration;

use cli::dev::deadline::Deadline;
use test_kit::octez_node::MockOctezNode;
use tezos::{Level, LevelRound, Round};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::plan::LONG_LIVED;
use crate::baker::{COLLECTION_TIME, LEVEL_TIME, LevelResult, Step, after, bake_level, sign};
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::NODES;
use crate::real::tz4_baker::{LevelRequests, Tz4Baker};
use crate::screen;

/// Conflicting requests come late in a level, so that they often reach a different leader than the
/// original request did.
const CONFLICT_TIME: Duration = Duration::from_secs(4);
const LEVELS_PER_BLOCK: u32 = 5;

#[derive(Debug, Default)]
struct Progress {
    started_levels: usize,
    results: Vec<LevelResult>,
    refused_conflicts: u64,
}

/// The running bakers. Dropping it stops them.
pub(super) struct Baking {
    pub(super) client: Arc<Tz4Baker>,
    progress: watch::Receiver<Progress>,
    members: watch::Sender<Vec<u64>>,
    task: JoinSet<()>,
}

impl Baking {
    pub(super) fn start(
        context: &ScenarioContext,
        chain: MockOctezNode,
    ) -> Result<Self, ScenarioError> {
        let client = Arc::new(Tz4Baker::new(context, LONG_LIVED)?);

        let (sender, progress) = watch::channel(Progress::default());
        let members = watch::Sender::new(NODES.to_vec());
        let baker = Baker {
            client: Arc::clone(&client),
            chain,
            progress: sender,
            members: members.subscribe(),
        };

        let mut task = JoinSet::new();
        task.spawn(baker.run());
        Ok(Self {
            client,
            progress,
            members,
            task,
        })
    }

    /// Waits until the next level starts, and returns the number of levels before it.
    pub(super) async fn next_level(&mut self) -> Result<usize, ScenarioError> {
        let started = self.started_levels();
        self.progress
            .wait_for(|progress| progress.started_levels > started)
            .await
            .map_err(|_closed| ScenarioError::step("the baker has stopped"))?;
        Ok(started)
    }

    /// Waits until the next level has started and ended.
    pub(super) async fn bake_level(&mut self) -> Result<(), ScenarioError> {
        let index = self.next_level().await?;
        self.progress
            .wait_for(|progress| progress.results.len() > index)
            .await
            .map(drop)
            .map_err(|_closed| ScenarioError::step("the baker has stopped"))
    }

    /// Tells the second baker the current node IDs, by which the load balancer names its servers.
    pub(super) fn set_members(&self, ids: [u64; 3]) {
        self.members.send_replace(ids.to_vec());
    }

    /// Leaves the second baker with no node to address.
    pub(super) fn stop_conflicts(&self) {
        self.members.send_replace(Vec::new());
    }

    pub(super) fn started_levels(&self) -> usize {
        self.progress.borrow().started_levels
    }

    pub(super) fn results(&self) -> Vec<LevelResult> {
        self.progress.borrow().results.clone()
    }

    pub(super) fn refused_conflicts(&self) -> u64 {
        self.progress.borrow().refused_conflicts
    }

    pub(super) async fn stop(&mut self) {
        self.task.shutdown().await;
    }
}

struct Baker {
    client: Arc<Tz4Baker>,
    chain: MockOctezNode,
    progress: watch::Sender<Progress>,
    members: watch::Receiver<Vec<u64>>,
}

impl Baker {
    async fn run(self) {
        let mut ticks = interval(LEVEL_TIME);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        for turn in (0..NODES.len()).cycle() {
            let head = self.chain.facts().level;
            let Some(level) = Level::new(head.saturating_add(1)) else {
                return;
            };
            let at = LevelRound::new(level, Round::ZERO);

            ticks.tick().await;
            let level_end = after(LEVEL_TIME);
            let conflict_time = Deadline::after(CONFLICT_TIME);
            self.chain.facts().level = at.level.get();
            self.progress.send_modify(|progress| {
                progress.started_levels = progress.started_levels.saturating_add(1);
            });

            let (result, signed) = self.bake(at, after(COLLECTION_TIME)).await;
            if let Some(error) = &result.error {
                screen::note(&format!("  lost level {}: {error}", at.level));
                self.chain.facts().missed_at.push(at.level.get());
            }
            self.progress
                .send_modify(|progress| progress.results.push(result));

            sleep(conflict_time.remaining()).await;
            let node = self.members.borrow().get(turn).copied();
            if let Some(node) = node {
                self.contradict(at, signed, node, level_end).await;
            }
        }
    }

    /// Also returns the steps that succeeded.
    async fn bake(&self, at: LevelRound, deadline: Instant) -> (LevelResult, Vec<Step>) {
        let has_block = at.level.get().is_multiple_of(LEVELS_PER_BLOCK);
        let mut steps = Vec::from_iter(has_block.then_some(Step::Block));
        steps.extend(Step::VOTES);

        let requests = LevelRequests {
            chain: Some(&self.chain),
            ..self.client.requests(at)
        };
        let result = bake_level(&requests, &steps, deadline).await;
        steps.truncate(result.signed);
        if has_block && !steps.is_empty() {
            self.chain.facts().baked.push(at.level.get());
        }
        (result, steps)
    }

    /// Asks `node` to double sign each message. The checker judges the responses.
    ///
    /// A refusal costs a log entry too, so this stops before it would compete with the next level.
    async fn contradict(&self, at: LevelRound, signed: Vec<Step>, node: u64, deadline: Instant) {
        let requests = LevelRequests {
            client: 2,
            node: Some(node),
            ..self.client.requests(at)
        };
        for step in signed {
            if Instant::now() >= deadline {
                return;
            }
            if sign(&requests, step, deadline).await.status == 409 {
                self.progress.send_modify(|progress| {
                    progress.refused_conflicts = progress.refused_conflicts.saturating_add(1);
                });
            }
        }
    }
}
