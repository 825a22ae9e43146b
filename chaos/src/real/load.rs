//! Generates load that tries to provoke double signing: two bakers use the same keys and send
//! conflicting messages for every level and round.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use cli::dev::deadline::wait_for;
use cli::dev::message::consensus;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tezos::{Kind, Level, LevelRound, Round};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::baker::{Baker, Decision};
use super::error::ScenarioError;
use super::test_keys::{CHAIN, FIRST_LEVEL, TestKey};

/// The minimum time for each level and round of a key. This is a hundred times faster than mainnet.
const INTERVAL: Duration = Duration::from_millis(40);

/// Threshold keys get more time, because all three nodes sign and they share this machine's CPUs.
const THRESHOLD_INTERVAL: Duration = Duration::from_millis(100);

/// Enough rounds for each level to take more than a second, which the signer requires.
const ROUNDS_PER_LEVEL: u32 = 50;

/// How many past messages to keep for replaying.
const OLD_MESSAGES: usize = 40;

/// How long a baker may take to finish its current request.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The running bakers. Dropping it stops them immediately.
#[derive(Debug)]
pub(crate) struct Load {
    bakers: [Baker; 2],
    seed: u64,
    stop: Arc<AtomicBool>,
    keys: Vec<(TestKey, Arc<Counts>)>,
    tasks: JoinSet<()>,
}

/// The results of one key.
#[derive(Debug, Default)]
struct Counts {
    /// Levels and rounds for which one message was signed.
    signed: AtomicUsize,
    /// Levels and rounds for which both messages were refused. That must not happen.
    both_refused: AtomicUsize,
    /// Levels and rounds without a decision.
    undecided: AtomicUsize,
}

/// The requests for one key.
struct KeyLoad {
    key: TestKey,
    bakers: [Baker; 2],
    random: ChaCha8Rng,
    old: VecDeque<Vec<u8>>,
    counts: Arc<Counts>,
}

impl Load {
    /// Creates a load that is idle until a key is added.
    pub(crate) fn new(bakers: [Baker; 2], seed: u64) -> Self {
        Self {
            bakers,
            seed,
            stop: Arc::default(),
            keys: Vec::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Starts requesting signatures with `key`.
    pub(crate) fn add_key(&mut self, key: &TestKey) {
        let number = u64::try_from(self.keys.len()).unwrap_or_default();
        let counts = Arc::<Counts>::default();
        let load = KeyLoad {
            key: key.clone(),
            bakers: self.bakers.clone(),
            random: ChaCha8Rng::seed_from_u64(self.seed ^ number.rotate_left(32)),
            old: VecDeque::new(),
            counts: Arc::clone(&counts),
        };

        self.keys.push((key.clone(), counts));
        self.tasks.spawn(load.run(Arc::clone(&self.stop)));
    }

    /// Returns the number of signed levels and rounds, summed over all keys.
    pub(crate) fn signed(&self) -> usize {
        self.keys
            .iter()
            .map(|(_, counts)| counts.signed.load(Ordering::Relaxed))
            .sum()
    }

    /// Waits until `more` messages were signed with every key.
    pub(crate) async fn wait_for_each_key(
        &self,
        more: usize,
        limit: Duration,
    ) -> Result<(), ScenarioError> {
        self.wait_for_keys(|_key| true, more, limit).await
    }

    /// Waits until `more` messages were signed with every key that is selected.
    ///
    /// `limit` applies to each of those signatures. The bakers use all the CPU time that they can
    /// get, so a limit for the total would test the speed of this machine.
    pub(crate) async fn wait_for_keys(
        &self,
        select: fn(&TestKey) -> bool,
        more: usize,
        limit: Duration,
    ) -> Result<(), ScenarioError> {
        let mut selected = Vec::new();
        for (key, counts) in self.keys.iter().filter(|(key, _)| select(key)) {
            selected.push((key, counts, counts.signed.load(Ordering::Relaxed)));
        }

        for number in 1..=more {
            let goal = format!("signature {number} of {more} with every key");
            let check = || async {
                for (key, counts, initial) in &selected {
                    if counts.signed.load(Ordering::Relaxed) < initial.saturating_add(number) {
                        return Err(format!("{} has not signed it", key.public_key.hash()));
                    }
                }
                Ok(())
            };
            wait_for(&goal, limit, check).await?;
        }
        Ok(())
    }

    /// Lets the bakers finish their current requests. Returns an error if both messages for the
    /// same level and round were refused.
    pub(crate) async fn stop(&mut self) -> Result<(), ScenarioError> {
        self.stop.store(true, Ordering::Relaxed);
        let join_tasks = async { while self.tasks.join_next().await.is_some() {} };
        let joined = tokio::time::timeout(STOP_TIMEOUT, join_tasks).await;
        if joined.is_err() {
            return Err(ScenarioError::step("a baker did not stop"));
        }

        for (key, counts) in &self.keys {
            let count = counts.both_refused.load(Ordering::Relaxed);
            if count > 0 {
                let key = key.public_key.hash();
                let text = format!("for {count} levels and rounds, {key} signed neither message");
                return Err(ScenarioError::step(text));
            }
        }
        Ok(())
    }
}

impl KeyLoad {
    async fn run(mut self, stop: Arc<AtomicBool>) {
        let period = if self.key.is_threshold() {
            THRESHOLD_INTERVAL
        } else {
            INTERVAL
        };
        let mut interval = tokio::time::interval(period);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let kinds = match self.key.role {
            "companion" => &[Kind::Attestation],
            _ => Kind::ALL,
        };
        let levels = (FIRST_LEVEL..).map_while(Level::new);
        let rounds = || (0..ROUNDS_PER_LEVEL).filter_map(Round::new);
        let level_rounds =
            levels.flat_map(|level| rounds().map(move |round| LevelRound::new(level, round)));

        for (level_round, kind) in level_rounds.zip(kinds.iter().cycle()) {
            if stop.load(Ordering::Relaxed) {
                return;
            }
            interval.tick().await;
            self.request(level_round, *kind).await;
        }
    }

    /// Races two conflicting messages, retries one of them, and occasionally replays an old one.
    async fn request(&mut self, at: LevelRound, kind: Kind) {
        let key = &self.key.public_key;
        let curve = key.curve();
        let message_a = consensus(curve, kind, CHAIN, at, 0);
        let message_b = consensus(curve, kind, CHAIN, at, 1);

        let start_a = self.random.random_range(0..3);
        let start_b = self.random.random_range(0..3);
        let start_retry = self.random.random_range(0..3);

        let [baker_a, baker_b] = &self.bakers;
        let decisions = tokio::join!(
            baker_a.request_until_decided(start_a, key, &message_a),
            baker_b.request_until_decided(start_b, key, &message_b)
        );
        self.counts.add(decisions);

        let should_retry_a = self.random.random_bool(0.5);
        let retried = if should_retry_a {
            &message_a
        } else {
            &message_b
        };
        baker_a
            .request_until_decided(start_retry, key, retried)
            .await;

        let should_replay = self.random.random_bool(0.1);
        if should_replay && let Some(old) = self.old.front() {
            baker_b.request_until_decided(start_a, key, old).await;
        }

        self.old.push_back(message_a);
        self.old.push_back(message_b);
        while self.old.len() > OLD_MESSAGES {
            self.old.pop_front();
        }
    }
}

impl Counts {
    fn add(&self, decisions: (Decision, Decision)) {
        let counter = match decisions {
            (Decision::Signed, _) | (_, Decision::Signed) => &self.signed,
            (Decision::Refused, Decision::Refused) => &self.both_refused,
            (Decision::Undecided, _) | (_, Decision::Undecided) => &self.undecided,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}
