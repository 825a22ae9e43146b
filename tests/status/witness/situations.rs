//! Real nodes get into trouble. Each page, `cluster status`, `check` and the metric must name the same cause first, and
//! the phone must ring if it costs rewards. A minute takes 1.2 seconds.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use cli::dev::message::consensus;
use parking_lot::Mutex;
use status::{Code, Cost, Problem};
use test_kit::octez_node::Fault;
use test_kit::wait_for;
use tezos::{Curve, Kind, PublicKey, SecretKey};
use tokio::time::{Instant, sleep};

use super::bakery::Bakery;
use crate::status::commands::check_json;
use crate::support::world::{CHAIN, PATIENCE, level_round, post};

const MINUTE: Duration = Duration::from_millis(1200);

/// What the baker does at each level.
#[derive(Clone, Copy, PartialEq)]
enum Baker {
    Off,
    Works,
    /// The chain does not get its attestations.
    IsLate,
    /// Its attestations have two more bytes.
    HasNewProtocol,
    HasTwin,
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
        let (chain, key, baker) = (
            bakery.chain.clone(),
            bakery.key.clone(),
            Arc::new(Mutex::new(Baker::Off)),
        );
        {
            let mut facts = chain.facts();
            (facts.baker, facts.keys, facts.has_empty_blocks) = (
                Some((key.hash(), key.hash())),
                Some((key.hash(), None)),
                true,
            );
        }
        let (ports, does, second) = (
            [1, 2, 3].map(|id| bakery.world.port(id)),
            Arc::clone(&baker),
            stranger(),
        );
        tokio::spawn(async move {
            for level in 101.. {
                sleep(Duration::from_millis(300)).await;
                let does = *does.lock();
                {
                    let mut facts = chain.facts();
                    facts.level = level;
                    facts.missed += u32::from(does == Baker::IsLate);
                }
                let message = |kind, content| {
                    consensus(Curve::Ed25519, kind, CHAIN, level_round(level, 0), content)
                };
                let [block, vote] = [Kind::Block, Kind::Attestation].map(|kind| message(kind, 0));
                let requests = match does {
                    Baker::Off => vec![],
                    Baker::Works | Baker::IsLate => vec![(&key, block), (&key, vote)],
                    Baker::HasNewProtocol => {
                        vec![(&key, block), (&key, [vote, vec![0, 0]].concat())]
                    }
                    Baker::HasTwin => vec![(&key, vote), (&key, message(Kind::Attestation, 1))],
                    Baker::HasSecondKey => vec![(&key, vote.clone()), (&second, vote)],
                };
                for (key, bytes) in requests {
                    send(&ports, &post(key, &bytes)).await;
                }
            }
        });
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
        let dir = self
            .bakery
            .world
            .dir()
            .join("backups")
            .display()
            .to_string();
        self.bakery
            .world
            .quorate(1, &["watermarks", "export", "--out", &dir])
            .await;
    }

    fn baker(&self, does: Baker) {
        *self.baker.lock() = does;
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

    /// Waits until everything on each running node has this cause first.
    async fn names(&self, cause: Option<(Code, Cost)>) -> Vec<Problem> {
        let Bakery { world, .. } = &self.bakery;
        // Ages and counts go on.
        let words = |text: &str| text.replace(|it: char| it.is_ascii_digit() || it == 's', "");
        let mut shown = Vec::<Problem>::new();
        let running = || (1..=3).filter(|id| world.node(*id).pid().is_some());
        for id in running() {
            let look = || async {
                let problems = world
                    .cluster
                    .status(id)
                    .await
                    .map_err(|error| error.to_string())?
                    .problems();
                let first = problems.first().cloned();
                let mut firsts = Vec::new();
                for other in running() {
                    let status = world
                        .cluster
                        .status(other)
                        .await
                        .map_err(|error| error.to_string())?;
                    firsts.push(status.problems().first().map(|it| words(&it.what)));
                }
                if firsts
                    .iter()
                    .any(|other| *other != first.as_ref().map(|it| words(&it.what)))
                {
                    return Err(format!("the nodes say {firsts:#?}"));
                }
                let wrong =
                    |shown: &str| Err(format!("node {id} has {problems:#?}, and shows\n{shown}"));
                if first.as_ref().map(|it| (it.code, it.cost)) != cause {
                    return wrong("");
                }
                let (page, metrics) = (
                    self.bakery.get(id, "/").await.body,
                    self.bakery.get(id, "/metrics").await.body,
                );
                let card = page
                    .split("data-code=\"")
                    .nth(1)
                    .and_then(|rest| rest.split('"').next());
                let is_counted = |code: Code| {
                    metrics.contains(&format!("quorate_problem{{code=\"{}\"}} 1", code.name()))
                };
                if card != cause.map(|(code, _)| code.name())
                    || !cause.is_none_or(|(code, _)| is_counted(code))
                {
                    return wrong(&page);
                }
                let diagnosis = first.as_ref().map(|problem| words(&problem.what));
                let (_, status) = world.said(id, &["cluster", "status"]).await;
                let line = status
                    .lines()
                    .find_map(|line| line.strip_prefix("1. ")?.strip_suffix('.'));
                if line.map(words) != diagnosis {
                    return wrong(&status);
                }

                let check = check_json(world, id).await?;
                let finding = &check["reports"][0]["findings"][0];
                if finding["code"].as_str() != cause.map(|(code, _)| code.name())
                    || finding["what"].as_str().map(words) != diagnosis
                {
                    return wrong(&check.to_string());
                }

                let passes = check["ok"] == true;
                let is_baking = self.bakery.get(id, "/baking").await.status == 200;
                let cost = cause.map_or(Cost::Nothing, |(_, cost)| cost);
                match (passes, is_baking) == (cost == Cost::Nothing, cost > Cost::Now) {
                    true => Ok(first),
                    false => wrong(&format!("{check}\n/baking: {is_baking}")),
                }
            };
            shown.extend(
                wait_for(&format!("{cause:?}"), PATIENCE * 2, look)
                    .await
                    .unwrap(),
            );
        }
        shown
    }

    /// Waits until there was no heartbeat for some minutes.
    async fn is_silent_for(&self, minutes: u32) {
        let last = Mutex::new((self.bakery.chain.requests("secret"), Instant::now()));
        let look = || async {
            let (count, mut last) = (self.bakery.chain.requests("secret"), last.lock());
            if count != last.0 {
                *last = (count, Instant::now());
            }
            (last.1.elapsed() > MINUTE * minutes)
                .then_some(())
                .ok_or_else(|| format!("{count} heartbeats"))
        };
        wait_for("the heartbeats to stop", PATIENCE * 2, look)
            .await
            .unwrap();
    }

    /// Checks the cause, and the phone.
    async fn has(&self, code: Code, cost: Cost) -> Problem {
        let shown = self.names(Some((code, cost))).await;
        match cost {
            Cost::Stake | Cost::Now => self.is_silent_for(3).await,
            // Longer than the grace time of the manual, and then the alarm is armed again.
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

/// Sends a request to the first node that runs, and waits for its answer.
async fn send(ports: &[u16], request: &[u8]) {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    for port in ports {
        if let Ok(mut stream) = tokio::net::TcpStream::connect(("127.0.0.1", *port)).await {
            stream.write_all(request).await.ok();
            return drop(tokio::time::timeout(PATIENCE, stream.read(&mut [0; 1024])).await);
        }
    }
}

#[tokio::test]
async fn refusals_are_named_while_other_things_are_signed() {
    let scene = Scene::healthy().await;
    scene.key("edit", &["--kind", "block"]).await;
    let refused = scene.has(Code::Refused, Cost::Now).await;
    assert!(refused.next.contains("quorate key edit"), "{refused}");
    // That command would now undo this one.
    scene.baker(Baker::Off);
    scene
        .key(
            "edit",
            &["--kind", "block,attestation", "--operation", "stake"],
        )
        .await;
    assert!(
        !scene
            .bakery
            .world
            .said(1, &["cluster", "status"])
            .await
            .1
            .contains("key edit")
    );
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
    // The same misses, but of another key.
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
    // It may be the leader.
    scene.bakery.world.kill(3);
    let (killed, before) = (Instant::now(), scene.bakery.chain.requests("secret"));
    scene.has(Code::NodeSilent, Cost::Soon).await;
    // A reboot wakes nobody.
    assert!(killed.elapsed() > MINUTE * 25 && scene.bakery.chain.requests("secret") > before + 5);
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
        (!scene.bakery.policy().await.enabled)
            .then_some(())
            .ok_or_else(String::new)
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
    assert!(
        scene
            .has(Code::Setting, Cost::Later)
            .await
            .what
            .contains("heartbeat_url")
    );
    scene.bakery.chain.facts().pong = "OK";
    scene.is_well().await;
    scene.bakery.chain.facts().fault = Fault::NoJson;
    assert!(
        scene
            .has(Code::Setting, Cost::Later)
            .await
            .what
            .contains("octez_node")
    );
    scene.bakery.chain.facts().fault = Fault::None;
    scene.restart_with(3, |text| format!("times.drain_wait_ms = 900\n{text}"));
    assert!(
        scene
            .has(Code::SettingsDiffer, Cost::Later)
            .await
            .what
            .contains("[times]")
    );
    for id in 1..=3 {
        scene.restart_with(id, |text| {
            text.replace("times.drain_wait_ms = 900", "")
                .replace("heartbeat_url", "# ")
        });
    }
    scene.names(Some((Code::NoAlert, Cost::Nothing))).await;
}
