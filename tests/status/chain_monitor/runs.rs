//! Randomized trials of the chain monitor on a chain that advances in real time.
//! `make test-witness` runs a hundred of each kind.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::env;
use std::time::Duration;

use cli::dev::cluster::Cluster;
use cli::dev::config::Plan;
use client::Client;
use futures_util::future::join_all;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use test_kit::octez_node::MockOctezNode;
use tezos::{Curve, Kind, SecretKey};
use tokio::time::{Instant, interval, sleep};

use crate::support::bakery::{Bakery, MEMPOOL_RPC, monitoring_plan, preattestation, store_keys};
use crate::support::world::{CHAIN, CURVES, World, plan};

/// The variable that sets the number of runs. If set, the poll interval is five sixths of a level,
/// as on Mainnet. Otherwise, polls are more frequent, so that the tests pass on a busy machine.
const RUNS: &str = "QUORATE_WITNESS_RUNS";

/// Each key is a separate run, and this many run concurrently.
const KEYS: usize = 5;

/// Who else has the keys.
enum Other {
    Signer,
    Cluster(Client),
    /// The old signer was stopped in time.
    Nobody,
}

struct Runs {
    world: World,
    chain: MockOctezNode,
    secrets: Vec<SecretKey>,
    level_time: Duration,
    rounds: usize,
    rng: RefCell<ChaCha8Rng>,
}

/// What happened to one key in one run.
#[derive(Default)]
struct Signed {
    own: BTreeSet<u32>,
    other: BTreeSet<u32>,
    /// The level at which the key was first refused as disabled.
    stopped: Option<u32>,
}

impl Runs {
    async fn start(seed: u64) -> Self {
        let runs: Option<usize> = env::var(RUNS).ok().map(|runs| runs.parse().unwrap());
        let interval_ms = if runs.is_some() { 250 } else { 100 };
        let level_ms = if runs.is_some() { 300 } else { 400 };

        let chain = MockOctezNode::start(CHAIN, 1000);
        let curves = CURVES.into_iter().cycle().take(KEYS);
        let secrets: Vec<_> = curves
            .map(|curve| SecretKey::generate(curve).unwrap())
            .collect();
        let plan = monitoring_plan(&chain, interval_ms, "");

        Self {
            world: World::create(plan, |node| store_keys(node, &secrets)).await,
            chain,
            secrets,
            level_time: Duration::from_millis(level_ms),
            rounds: runs.map_or(1, |runs| runs.div_ceil(KEYS)),
            rng: RefCell::new(ChaCha8Rng::seed_from_u64(seed)),
        }
    }

    fn hashes(&self) -> Vec<String> {
        let keys = self.secrets.iter().map(SecretKey::public_key);
        keys.map(|key| key.hash().to_string()).collect()
    }

    fn draw(&self, last: u32) -> u32 {
        self.rng.borrow_mut().random_range(0..=last)
    }

    /// Plays all rounds, and returns the sorted detection delays: the number of levels from the
    /// other signer's first signature until the key was disabled.
    async fn play(&mut self, other: &Other) -> Vec<u32> {
        let mut delays = Vec::new();
        for round in 0..self.rounds {
            let first = self.enable(round).await;
            let all = self.bake(other, first).await;

            let reports = self.world.cluster.key_reports(1).await.unwrap();
            let enabled = reports
                .iter()
                .filter(|key| key.enrolled.as_ref().unwrap().enabled);
            let is_alone = matches!(other, Other::Nobody);
            assert_eq!(enabled.count(), if is_alone { KEYS } else { 0 }, "{round}");

            for signed in all {
                assert_eq!(signed.own.is_empty(), !is_alone, "{:?}", signed.own);
                assert!(signed.own.is_disjoint(&signed.other));
                let began = *signed.other.first().unwrap();
                delays.extend(signed.stopped.map(|stopped| stopped - began));
            }
        }

        delays.sort_unstable();
        delays
    }

    /// Activates all keys, alternating between `enroll` and `enable`, and returns their first
    /// level.
    async fn enable(&self, round: usize) -> u32 {
        let head = self.chain.head();
        for hash in &self.hashes() {
            if round > 0 {
                self.world
                    .quorate(1, &["key", "disable", hash, "--yes"])
                    .await;
            }

            let args = match round % 2 {
                0 => vec![
                    "key",
                    "enroll",
                    hash,
                    "--yes",
                    "--override-stop",
                    "--head",
                    &head,
                ],
                _ => vec!["key", "enable", hash, "--yes"],
            };
            self.world.quorate(1, &args).await;
        }

        self.chain.facts().level + 30
    }

    /// Advances the chain past the first level, or until all keys are disabled. Kills the leader at
    /// a random level on the way.
    async fn bake(&mut self, other: &Other, first: u32) -> Vec<Signed> {
        let is_alone = matches!(other, Other::Nobody);
        let head = first - 30;
        let last = if is_alone { first + 12 } else { first + 3 };
        let earliest_kill = if is_alone { first - 3 } else { head };
        let kill_at = earliest_kill + self.draw(10);
        let begins: Vec<u32> = (0..KEYS).map(|_| head + self.draw(8)).collect();
        let mut all: Vec<Signed> = (0..KEYS).map(|_| Signed::default()).collect();

        // Randomize the phase between new levels and the monitor's polls.
        sleep(self.level_time * self.draw(100) / 100).await;
        let mut levels = interval(self.level_time);
        levels.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        for level in head + 1..=last {
            levels.tick().await;
            self.chain.facts().level = level;
            if level == kill_at {
                let leader = self.world.leader().await;
                self.world.kill(leader);
                self.world.start(leader);
            }

            let keys = self.secrets.iter().zip(&begins).zip(&mut all);
            let attempts = keys.map(|((secret, begins), signed)| {
                let other_signs = if is_alone {
                    level <= head + 2
                } else {
                    level >= *begins && self.draw(9) < 8
                };
                self.level(secret, level, other_signs.then_some(other), signed)
            });
            join_all(attempts).await;
            if all.iter().all(|signed| signed.stopped.is_some()) {
                break;
            }
        }

        self.world.ready().await;
        all
    }

    /// Has the other signer, if any, and then our cluster try to sign conflicting messages.
    async fn level(
        &self,
        secret: &SecretKey,
        level: u32,
        other: Option<&Other>,
        signed: &mut Signed,
    ) {
        let key = secret.public_key();
        let [own, theirs] = [0, 1].map(|content| preattestation(key, level, content));

        let signature = match other {
            Some(Other::Cluster(client)) => client.sign(key, &theirs).await.ok(),
            Some(Other::Signer | Other::Nobody) => Some(secret.sign(&theirs)),
            None => None,
        };
        if let Some(signature) = signature {
            self.chain.facts().inject(key.hash(), &theirs, &signature);
            signed.other.insert(level);
        }

        match self.world.client(&[1, 2, 3]).sign(key, &own).await {
            Ok(signature) => {
                self.chain.facts().inject(key.hash(), &own, &signature);
                signed.own.insert(level);
            }
            Err(error) if error.to_string().contains("is disabled") => {
                signed.stopped.get_or_insert(level);
            }
            Err(_) => {}
        }
    }
}

fn print_delays(other: &str, delays: &[u32]) {
    let runs = delays.len();
    let median = delays[runs / 2];
    let longest = delays[runs - 1];
    println!(
        "{other}: found in {runs} runs, after {median} levels in the median, {longest} at most"
    );
}

#[tokio::test]
async fn a_second_signer_is_found_before_the_first_signature_r24() {
    let mut runs = Runs::start(1).await;
    let delays = runs.play(&Other::Signer).await;
    print_delays("a second signer", &delays);
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_second_cluster_stops_and_the_first_one_continues_r24() {
    let mut runs = Runs::start(2).await;
    let dir = runs.world.dir().join("first");
    std::fs::create_dir(&dir).unwrap();
    let plan = Plan {
        dir: dir.canonicalize().unwrap(),
        settings: monitoring_plan(&runs.chain, 250, "").settings,
        ..plan(&[])
    };
    let mut first = Cluster::create(&plan).await.unwrap();
    for node in first.nodes() {
        store_keys(node, &runs.secrets);
    }
    first.start().await.unwrap();

    let hashes = runs.hashes();
    let chain = format!("{CHAIN}=1000");
    let mut enroll = vec!["key", "enroll", "--yes", "--chain", &chain];
    enroll.extend(hashes.iter().map(String::as_str));
    first.nodes()[0].run(&enroll).await.unwrap();

    let other = Other::Cluster(first.client(&[1, 2, 3]).unwrap());
    print_delays("a second cluster", &runs.play(&other).await);

    let reports = first.key_reports(1).await.unwrap();
    assert!(
        reports
            .iter()
            .all(|key| key.enrolled.as_ref().unwrap().enabled)
    );
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn no_key_is_disabled_without_a_second_signer_r24() {
    let mut runs = Runs::start(3).await;
    assert_eq!(runs.play(&Other::Nobody).await, [0; 0]);
    assert!(runs.chain.requests(MEMPOOL_RPC) > 0);
    println!(
        "no other signer: nothing disabled in {} runs",
        runs.rounds * KEYS
    );
}

/// Measures bakers with rights at all, half and none of the levels. A level takes 120 ms, not 6 s.
#[tokio::test]
#[ignore = "in test-rest"]
async fn chain_monitor_traffic_stays_below_21_mb_per_day() {
    let bakery = Bakery::start(Curve::Bls12_381, 1000, "").await;
    let chain = &bakery.chain;
    let key = &bakery.key;
    chain.facts().baker = Some((key.hash(), key.hash()));
    chain.facts().unrevealed_nonces = Some(Vec::new());
    bakery.enroll(&["--chain", &format!("{CHAIN}=900")]).await;

    let level_time = Duration::from_millis(120);
    let mut rng = ChaCha8Rng::seed_from_u64(4);
    let mut levels = interval(level_time);
    // Avoid a burst of levels after a busy machine stalls.
    levels.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let count = if env::var(RUNS).is_ok() { 400 } else { 100 };

    // The first phase is an unmeasured warm-up, in which the nodes learn the block time.
    for (share, count) in [
        (None, 30),
        (Some(1.0), count),
        (Some(0.5), count),
        (Some(0.0), count),
    ] {
        chain.facts().traffic.clear();
        let started = Instant::now();
        for _ in 0..count {
            levels.tick().await;
            let level = chain.facts().level + 1;
            let has_rights = rng.random_bool(share.unwrap_or(1.0));
            let kinds: &[Kind] = if has_rights {
                &[Kind::Preattestation]
            } else {
                &[]
            };
            bakery.bake(level, kinds).await;
        }

        let Some(share) = share else { continue };
        let traffic = chain.facts().traffic.clone();
        let per_day = |sum: u64| {
            u128::from(sum) * 14_400 * level_time.as_millis() / started.elapsed().as_millis()
        };
        let requests = per_day(traffic.values().map(|(count, _)| count).sum());
        let kilobytes = per_day(traffic.values().map(|(_, bytes)| bytes).sum()) / 1000;
        println!(
            "rights at {share} of the levels: {requests} requests and {kilobytes} kB a day, {traffic:?}"
        );
        assert!(kilobytes < 21_000, "{traffic:?}");
    }
}
