//! Causes problems on real nodes, and checks that the status page, `cluster status`, `check` and the
//! metrics agree on the most serious one. If it costs rewards, the monitoring pings must stop.

use std::cell::Cell;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use cli::dev::message::consensus;
use parking_lot::Mutex;
use status::{Code, Cost, Problem};
use test_kit::octez_node::{Fault, MockOctezNode};
use test_kit::wait_for;
use tezos::{Curve, Kind, PublicKey, SecretKey};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::bakery::Bakery;
use crate::status::commands::check_json;
use crate::support::world::{CHAIN, PATIENCE, level_round, post};

/// A minute on the chain monitor's accelerated clock.
const MINUTE: Duration = Duration::from_millis(1200);

/// What the baker does at each level.
#[derive(Clone, Copy, PartialEq)]
enum Baker {
    Off,
    Works,
    /// Its attestations aren't included in blocks.
    IsLate,
    /// Its attestations have two more bytes.
    HasNewProtocol,
    /// A second baker requests conflicting attestations.
    HasTwin,
    /// It also uses a key that the cluster doesn't have.
    HasSecondKey,
}

struct Scene {
    bakery: Bakery,
    baker: Arc<Mutex<Baker>>,
}

fn stranger() -> PublicKey {
    SecretKey::generate(Curve::Ed25519)
        .unwrap()
        .public_key()
        .clone()
}

impl Scene {
    /// Starts a cluster without a key, and a baker that is off.
    async fn start(settings: &str) -> Self {
        let bakery = Bakery::start(Curve::Ed25519, 100, settings).await;
        let hash = bakery.key.hash();
        {
            let mut facts = bakery.chain.facts();
            facts.baker = Some((hash, hash));
            facts.keys = Some((hash, None));
            facts.has_empty_blocks = true;
        }

        let baker = Arc::new(Mutex::new(Baker::Off));
        let ports = [1, 2, 3].map(|id| bakery.world.port(id));
        tokio::spawn(run_baker(
            Arc::clone(&baker),
            bakery.chain.clone(),
            bakery.key.clone(),
            ports,
        ));
        Self { bakery, baker }
    }

    async fn healthy() -> Self {
        let scene = Self::start("heartbeat_url = \"$URL/ping/secret\"").await;
        scene.enroll().await;
        scene.back_up().await;
        scene.is_well().await;
        scene
    }

    async fn enroll(&self) {
        self.bakery
            .enroll(&["--chain", &format!("{CHAIN}=90"), "--role", "consensus"])
            .await;
        self.baker(Baker::Works);
    }

    async fn back_up(&self) {
        let world = &self.bakery.world;
        let dir = world.dir().join("backups").display().to_string();
        world
            .quorate(1, &["watermarks", "export", "--out", &dir])
            .await;
    }

    fn baker(&self, behavior: Baker) {
        *self.baker.lock() = behavior;
    }

    async fn key(&self, command: &str, options: &[&str]) {
        let (done, said) = self.bakery.key(command, options).await;
        assert!(done, "{said}");
    }

    fn restart_with(&mut self, id: u64, change: impl Fn(String) -> String) {
        let config = self.bakery.world.node(id).config();
        fs::write(&config, change(fs::read_to_string(&config).unwrap())).unwrap();
        self.bakery.world.kill(id);
        self.bakery.world.start(id);
    }

    /// Waits until every running node reports `cause` first, and returns each node's report of it.
    async fn names(&self, cause: Option<(Code, Cost)>) -> Vec<Problem> {
        let mut problems = Vec::new();
        for id in self.running_nodes() {
            let poll = || self.check_node(id, cause);
            let problem = wait_for(&format!("{cause:?}"), PATIENCE * 2, poll)
                .await
                .unwrap();
            problems.extend(problem);
        }
        problems
    }

    fn running_nodes(&self) -> impl Iterator<Item = u64> {
        (1..=3).filter(|id| self.bakery.world.node(*id).pid().is_some())
    }

    async fn problems(&self, id: u64) -> Result<Vec<Problem>, String> {
        let status = self.bakery.world.cluster.status(id).await;
        Ok(status.map_err(|error| error.to_string())?.problems())
    }

    /// Returns a node's first problem if it matches `cause`, the other nodes and all of its own output.
    async fn check_node(
        &self,
        id: u64,
        cause: Option<(Code, Cost)>,
    ) -> Result<Option<Problem>, String> {
        let problems = self.problems(id).await?;
        let first = problems.first();

        let mut diagnoses = Vec::new();
        for other in self.running_nodes() {
            diagnoses.push(self.problems(other).await?.first().map(diagnosis));
        }
        if diagnoses.iter().any(|other| *other != first.map(diagnosis)) {
            return Err(format!("the nodes disagree: {diagnoses:#?}"));
        }

        if first.map(|problem| (problem.code, problem.cost)) != cause {
            return Err(format!("node {id} has {problems:#?}"));
        }
        self.check_outputs(id, first)
            .await
            .map_err(|output| format!("node {id} has {problems:#?}, but shows\n{output}"))?;
        Ok(first.cloned())
    }

    /// Fails with the first of a node's outputs that doesn't reflect `problem`.
    async fn check_outputs(&self, id: u64, problem: Option<&Problem>) -> Result<(), String> {
        let world = &self.bakery.world;
        let code = problem.map(|problem| problem.code.name());
        let cost = problem.map_or(Cost::Nothing, |problem| problem.cost);
        let expected = problem.map(diagnosis);

        let page = self.bakery.get(id, "/").await.body;
        let code_on_page = page
            .split("data-code=\"")
            .nth(1)
            .and_then(|rest| rest.split('"').next());
        if code_on_page != code {
            return Err(page);
        }

        let metrics = self.bakery.get(id, "/metrics").await.body;
        if let Some(code) = code
            && !metrics.contains(&format!("quorate_problem{{code=\"{code}\"}} 1"))
        {
            return Err(metrics);
        }

        let (_, status) = world.said(id, &["cluster", "status"]).await;
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("1. ")?.strip_suffix('.'));
        if line.map(without_counts) != expected {
            return Err(status);
        }

        let check = check_json(world, id).await?;
        let finding = &check["reports"][0]["findings"][0];
        let should_pass = cost == Cost::Nothing;
        if finding["code"].as_str() != code
            || finding["what"].as_str().map(without_counts) != expected
            || check["ok"] != should_pass
        {
            return Err(check.to_string());
        }

        let is_baking = self.bakery.get(id, "/baking").await.status == 200;
        let should_be_baking = cost > Cost::Now;
        if is_baking != should_be_baking {
            return Err(format!("/baking: {is_baking}"));
        }
        Ok(())
    }

    /// Waits until no monitoring ping has arrived for this many simulated minutes.
    async fn is_silent_for(&self, minutes: u32) {
        let pings = Cell::new(self.bakery.chain.requests("secret"));
        let last_ping = Cell::new(Instant::now());
        let poll = || async {
            let count = self.bakery.chain.requests("secret");
            if count != pings.get() {
                pings.set(count);
                last_ping.set(Instant::now());
            }

            if last_ping.get().elapsed() <= MINUTE * minutes {
                return Err(format!("{count} pings"));
            }
            Ok(())
        };

        wait_for("the monitoring pings to stop", PATIENCE * 2, poll)
            .await
            .unwrap();
    }

    /// Waits for a problem, and checks that the monitoring pings behave as its cost requires.
    async fn has(&self, code: Code, cost: Cost) -> Problem {
        let shown = self.names(Some((code, cost))).await;
        match cost {
            Cost::Stake | Cost::Now => self.is_silent_for(3).await,
            // The pings pause for longer than the documented grace period, then resume to rearm the alert.
            Cost::Soon => {
                self.is_silent_for(7).await;
                assert_eq!(self.bakery.get(1, "/baking").await.status, 200);
                self.bakery.chain.asked("secret", 2).await;
            }
            Cost::Later | Cost::Little | Cost::Nothing => {
                self.bakery.chain.asked("secret", 2).await
            }
        }
        shown.into_iter().next().unwrap()
    }

    async fn is_well(&self) {
        self.names(None).await;
        self.bakery.chain.asked("secret", 1).await;
    }
}

fn diagnosis(problem: &Problem) -> String {
    without_counts(&problem.what)
}

/// Strips digits and plurals (in fact, every "s"), because ages and counts change between requests.
fn without_counts(text: &str) -> String {
    text.replace(|char: char| char.is_ascii_digit() || char == 's', "")
}

/// Advances the chain forever, and sends the requests that `baker` calls for at each level.
async fn run_baker(
    baker: Arc<Mutex<Baker>>,
    chain: MockOctezNode,
    key: PublicKey,
    ports: [u16; 3],
) {
    let second_key = stranger();
    for level in 101.. {
        sleep(Duration::from_millis(300)).await;
        let behavior = *baker.lock();
        {
            let mut facts = chain.facts();
            facts.level = level;
            if behavior == Baker::IsLate {
                facts.missed += 1;
            }
        }

        let message =
            |kind, content| consensus(Curve::Ed25519, kind, CHAIN, level_round(level, 0), content);
        let block = message(Kind::Block, 0);
        let vote = message(Kind::Attestation, 0);
        let requests = match behavior {
            Baker::Off => vec![],
            Baker::Works | Baker::IsLate => vec![(&key, block), (&key, vote)],
            Baker::HasNewProtocol => vec![(&key, block), (&key, [vote, vec![0, 0]].concat())],
            Baker::HasTwin => vec![(&key, vote), (&key, message(Kind::Attestation, 1))],
            Baker::HasSecondKey => vec![(&key, vote.clone()), (&second_key, vote)],
        };

        for (key, bytes) in requests {
            send(&ports, &post(key, &bytes)).await;
        }
    }
}

/// Sends a request to the first reachable node, and waits for its response.
async fn send(ports: &[u16], request: &[u8]) {
    for port in ports {
        if let Ok(mut stream) = TcpStream::connect(("127.0.0.1", *port)).await {
            stream.write_all(request).await.ok();
            timeout(PATIENCE, stream.read(&mut [0; 1024])).await.ok();
            return;
        }
    }
}

#[tokio::test]
async fn refusals_are_named_while_other_things_are_signed() {
    let scene = Scene::healthy().await;
    scene.key("edit", &["--kind", "block"]).await;
    let refused = scene.has(Code::Refused, Cost::Now).await;
    assert!(refused.next.contains("quorate key edit"), "{refused}");

    // The suggested command must disappear after another edit, because it would undo that edit.
    scene.baker(Baker::Off);
    scene
        .key(
            "edit",
            &["--kind", "block,attestation", "--operation", "stake"],
        )
        .await;
    let (_, status) = scene.bakery.world.said(1, &["cluster", "status"]).await;
    assert!(!status.contains("key edit"), "{status}");

    scene.baker(Baker::HasNewProtocol);
    let unknown = scene.has(Code::UnknownMessage, Cost::Now).await;
    assert!(
        unknown
            .next
            .contains("protocol has changed, upgrade Quorate"),
        "{unknown}"
    );

    scene.baker(Baker::Works);
    scene.is_well().await;

    scene.baker(Baker::HasSecondKey);
    scene.has(Code::Refused, Cost::Now).await;

    scene.baker(Baker::Works);
    scene.key("disable", &[]).await;
    scene.has(Code::KeyDisabled, Cost::Now).await;
}

#[tokio::test]
async fn what_the_chain_knows_is_named() {
    let scene = Scene::healthy().await;
    let chain = &scene.bakery.chain;

    scene.baker(Baker::IsLate);
    scene.has(Code::Missed, Cost::Now).await;
    scene.baker(Baker::Works);
    scene.is_well().await;

    scene.baker(Baker::Off);
    chain.facts().is_deactivated = true;
    scene.has(Code::Deactivated, Cost::Now).await;

    chain.facts().is_deactivated = false;
    chain.facts().missed += 1;
    scene.has(Code::BakerSilent, Cost::Now).await;

    // The same misses have a different cause if the delegate uses another consensus key.
    chain.facts().keys = Some((stranger().hash(), None));
    scene.has(Code::KeyNeeded, Cost::Now).await;

    chain.facts().keys = Some((stranger().hash(), Some(scene.bakery.key.hash())));
    scene.is_well().await;
    scene.bakery.shows("becomes active in cycle 9").await;

    chain.facts().denunciations = 1;
    scene.has(Code::Denounced, Cost::Stake).await;
}

#[tokio::test]
async fn what_comes_on_a_known_day_rings_before() {
    let scene = Scene::healthy().await;
    let chain = &scene.bakery.chain;

    chain.facts().adoption = Some("PsUshuai9QapM5TGj1JpuVGkdxz5GykdnEvS6Rh8SUVrARvZLCY");
    chain.asked("current_proposal", 1).await;
    scene.is_well().await;

    chain.facts().adoption = Some("PtVersai9QapM5TGj1JpuVGkdxz5GykdnEvS6Rh8SUVrARvZLCY");
    let new = scene.has(Code::NewProtocol, Cost::Soon).await;
    assert!(
        new.what.contains("PtVersai") && new.what.contains(" days"),
        "{new}"
    );

    chain.facts().keys = Some((scene.bakery.key.hash(), Some(stranger().hash())));
    scene.names(Some((Code::KeyNeeded, Cost::Soon))).await;
}

#[tokio::test]
async fn a_cluster_without_a_spare_rings_once() {
    let mut scene = Scene::healthy().await;

    // It doesn't matter whether this node is the leader.
    scene.bakery.world.kill(3);
    let killed = Instant::now();
    let pings_before = scene.bakery.chain.requests("secret");
    scene.has(Code::NodeSilent, Cost::Soon).await;

    // The pings continued at first, so a reboot wouldn't have paged anyone.
    assert!(killed.elapsed() > MINUTE * 25);
    assert!(scene.bakery.chain.requests("secret") > pings_before + 5);

    scene.bakery.world.kill(2);
    scene.has(Code::NoMajority, Cost::Now).await;
}

#[tokio::test]
async fn a_missing_key_a_second_baker_and_a_second_signer() {
    let mut scene = Scene::healthy().await;
    let keys = scene.bakery.world.node(3).data_dir().join("keys");
    fs::remove_file(keys.join(format!("{}.key", scene.bakery.hash))).unwrap();
    scene.restart_with(3, |text| text);
    scene.has(Code::KeyMissing, Cost::Later).await;

    scene.baker(Baker::HasTwin);
    scene.has(Code::Conflict, Cost::Now).await;

    scene.baker(Baker::Off);
    let found = || async {
        let level = scene.bakery.chain.facts().level;
        scene.bakery.other_signs(level);
        !scene.bakery.policy().await.enabled
    };
    wait_for("the other signer to be found", PATIENCE, found)
        .await
        .unwrap();
    scene.has(Code::OtherSigner, Cost::Stake).await;
}

#[tokio::test]
async fn what_costs_nothing_yet_does_not_ring() {
    let mut scene = Scene::start("heartbeat_url = \"$URL/ping/secret\"").await;
    scene.has(Code::NoKey, Cost::Now).await;

    scene
        .bakery
        .enroll(&["--chain", &format!("{CHAIN}=90"), "--role", "consensus"])
        .await;
    scene.has(Code::NotAsked, Cost::Little).await;

    scene.baker(Baker::Works);
    scene.has(Code::NoBackup, Cost::Little).await;
    scene.back_up().await;

    scene.bakery.chain.facts().pong = "OK (not found)";
    let problem = scene.has(Code::Setting, Cost::Later).await;
    assert!(problem.what.contains("heartbeat_url"), "{problem}");
    scene.bakery.chain.facts().pong = "OK";
    scene.is_well().await;

    scene.bakery.chain.facts().fault = Fault::NoJson;
    let problem = scene.has(Code::Setting, Cost::Later).await;
    assert!(problem.what.contains("octez_node"), "{problem}");
    scene.bakery.chain.facts().fault = Fault::None;

    scene.restart_with(3, |text| format!("times.drain_wait_ms = 900\n{text}"));
    let problem = scene.has(Code::SettingsDiffer, Cost::Later).await;
    assert!(problem.what.contains("[times]"), "{problem}");

    for id in 1..=3 {
        scene.restart_with(id, |text| {
            text.replace("times.drain_wait_ms = 900", "")
                .replace("heartbeat_url", "# ")
        });
    }
    scene.names(Some((Code::NoAlert, Cost::Nothing))).await;
}
