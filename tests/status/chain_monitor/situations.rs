//! Causes problems on real nodes, and checks that the status page, `cluster status`, `check` and
//! the metrics agree on the most serious one. If it costs rewards, the monitoring pings must stop.

use std::cell::Cell;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use cli::dev::message::consensus;
use parking_lot::Mutex;
use status::{Code, Problem, Reason, Severity, Status};
use test_kit::octez_node::{Fault, MockOctezNode};
use test_kit::wait_for;
use tezos::{Curve, Kind, PublicKey, SecretKey};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::support::bakery::Bakery;
use crate::support::piped::check_json;
use crate::support::raw;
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
    Conflicts,
    /// It also uses a key that the cluster doesn't have.
    HasSecondKey,
}

struct Scenario {
    bakery: Bakery,
    baker: Arc<Mutex<Baker>>,
}

fn unknown_key() -> PublicKey {
    SecretKey::generate(Curve::Ed25519)
        .unwrap()
        .public_key()
        .clone()
}

impl Scenario {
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
        let scenario = Self::start("heartbeat_url = \"$URL/ping/secret\"").await;
        scenario.enroll().await;
        scenario.back_up().await;
        scenario.wait_until_healthy().await;
        scenario
    }

    async fn enroll(&self) {
        self.bakery
            .enroll(&["--chain", &format!("{CHAIN}=90"), "--role", "consensus"])
            .await;
        self.set_baker(Baker::Works);
    }

    async fn back_up(&self) {
        let world = &self.bakery.world;
        let dir = world.dir().join("backups").display().to_string();
        world
            .quorate(1, &["watermarks", "export", "--out", &dir])
            .await;
    }

    fn set_baker(&self, behavior: Baker) {
        *self.baker.lock() = behavior;
    }

    async fn key(&self, command: &str, options: &[&str]) {
        let (succeeded, output) = self.bakery.key(command, options).await;
        assert!(succeeded, "{output}");
    }

    fn restart_with(&mut self, id: u64, change: impl Fn(String) -> String) {
        let config = self.bakery.world.node(id).config();
        fs::write(&config, change(fs::read_to_string(&config).unwrap())).unwrap();
        self.bakery.world.kill(id);
        self.bakery.world.start(id);
    }

    /// Waits until every running node reports `cause` first, and returns each node's report of it.
    async fn wait_for_diagnosis(&self, cause: Option<(Code, Severity)>) -> Vec<Problem> {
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

    /// Returns a node's first problem if it matches `cause`, the other nodes and all of its own
    /// output.
    async fn check_node(
        &self,
        id: u64,
        cause: Option<(Code, Severity)>,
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

        if first.map(|problem| (problem.code, problem.severity)) != cause {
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
        let severity = problem.map_or(Severity::Nothing, |problem| problem.severity);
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

        let (_, status) = world.run_command(id, &["cluster", "status"]).await;
        let line = status
            .lines()
            .find_map(|line| line.strip_circumfix("1. ", '.'));
        if line.map(without_counts) != expected {
            return Err(status);
        }

        let check = check_json(world, id).await?;
        // Only `check` has a hint about costly permissions, so there is nothing to compare it with.
        let mut findings = check["reports"][0]["findings"].as_array().unwrap().iter();
        let finding = findings
            .find(|finding| finding["code"] != "can_spend")
            .unwrap_or(&serde_json::Value::Null);
        let should_pass = severity == Severity::Nothing;
        if finding["code"].as_str() != code
            || finding["what"].as_str().map(without_counts) != expected
            || check["ok"] != should_pass
        {
            return Err(check.to_string());
        }

        let is_baking = self.bakery.get(id, "/baking").await.status == 200;
        let should_be_baking = severity > Severity::Now;
        if is_baking != should_be_baking {
            return Err(format!("/baking: {is_baking}"));
        }
        Ok(())
    }

    /// Waits until no monitoring ping has arrived for this many simulated minutes.
    async fn wait_for_ping_gap(&self, minutes: u32) {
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
    async fn expect_problem(&self, code: Code, severity: Severity) -> Problem {
        let shown = self.wait_for_diagnosis(Some((code, severity))).await;
        match severity {
            Severity::Stake | Severity::Now => self.wait_for_ping_gap(3).await,
            // The pings pause for longer than the documented grace period, then resume to rearm the
            // alert.
            Severity::Soon => {
                self.wait_for_ping_gap(7).await;
                assert_eq!(self.bakery.get(1, "/baking").await.status, 200);
                self.bakery.chain.wait_for_requests("secret", 2).await;
            }
            Severity::Later | Severity::Little | Severity::Nothing => {
                self.bakery.chain.wait_for_requests("secret", 2).await
            }
        }
        shown.into_iter().next().unwrap()
    }

    /// Waits for a warning that doesn't pause the pings, and then for it to become more serious. It
    /// is a warning too briefly to compare all outputs, so that happens afterward.
    async fn expect_escalation(&self, code: Code) -> Problem {
        let is_warning =
            |problem: &Problem| (problem.code, problem.severity) == (code, Severity::Later);
        self.bakery
            .status(1, |status| status.problems().iter().any(is_warning))
            .await;
        self.bakery.chain.wait_for_requests("secret", 2).await;

        self.wait_for_diagnosis(Some((code, Severity::Soon)))
            .await
            .remove(0)
    }

    async fn wait_until_healthy(&self) {
        self.wait_for_diagnosis(None).await;
        self.bakery.chain.wait_for_requests("secret", 1).await;
    }
}

fn diagnosis(problem: &Problem) -> String {
    without_counts(&problem.diagnosis)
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
    let second_key = unknown_key();
    for level in 101..=u32::MAX {
        sleep(Duration::from_millis(300)).await;
        let behavior = *baker.lock();
        {
            let mut facts = chain.facts();
            facts.level = level;
            facts.baked.push(level);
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
            Baker::Conflicts => vec![(&key, vote), (&key, message(Kind::Attestation, 1))],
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
#[ignore = "in test-rest"]
async fn requests_that_cannot_be_parsed_are_reported_as_refusals() {
    let bakery = Bakery::start(Curve::Ed25519, 100, "").await;
    bakery.enroll(&["--chain", &format!("{CHAIN}=90")]).await;
    let path = format!("/keys/{}", bakery.hash);
    let vote = consensus(
        Curve::Ed25519,
        Kind::Attestation,
        CHAIN,
        level_round(100, 0),
        0,
    );
    let valid = String::from_utf8(post(&bakery.key, &vote)).unwrap();

    for (request, kind, reason) in [
        (
            valid.replace("version=3", "version=v4").into_bytes(),
            "attestation",
            "is not a number",
        ),
        (raw::post(&path, "{}"), "unread", "the request body"),
        (
            valid.replace("application/json", "text/plain").into_bytes(),
            "attestation",
            "is not JSON",
        ),
    ] {
        for _ in 0..3 {
            raw::exchange(bakery.world.port(1), &request).await;
        }

        let is_listed = |status: &Status| {
            let mut refusals = status.unsigned.iter();
            refusals.any(|refusal| refusal.kind == kind && refusal.text.contains(reason))
        };
        let status = bakery.status(2, is_listed).await;
        assert!(
            status
                .unsigned
                .iter()
                .all(|refusal| refusal.reason == Reason::Malformed)
        );
    }

    let blames_requests = |status: &Status| status.problems()[0].code == Code::UnknownMessage;
    bakery.status(2, blames_requests).await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn refusals_are_reported_even_while_other_requests_succeed() {
    let scenario = Scenario::healthy().await;
    scenario.key("edit", &["--kind", "block"]).await;
    let refused = scenario.expect_problem(Code::Refused, Severity::Now).await;
    assert!(refused.fix.contains("quorate key edit"), "{refused}");

    // The suggested command must disappear after another edit, because it would undo that edit.
    scenario.set_baker(Baker::Off);
    scenario
        .key(
            "edit",
            &["--kind", "block,attestation", "--operation", "stake"],
        )
        .await;
    let (_, status) = scenario
        .bakery
        .world
        .run_command(1, &["cluster", "status"])
        .await;
    assert!(!status.contains("key edit"), "{status}");

    scenario.set_baker(Baker::HasNewProtocol);
    let unknown = scenario
        .expect_problem(Code::UnknownMessage, Severity::Now)
        .await;
    assert!(
        unknown
            .fix
            .contains("protocol has changed, upgrade Quorate"),
        "{unknown}"
    );

    scenario.set_baker(Baker::Works);
    scenario.wait_until_healthy().await;

    scenario.set_baker(Baker::HasSecondKey);
    scenario.expect_problem(Code::Refused, Severity::Now).await;

    scenario.set_baker(Baker::Works);
    scenario.key("disable", &[]).await;
    scenario
        .expect_problem(Code::KeyDisabled, Severity::Now)
        .await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn on_chain_problems_are_reported() {
    let scenario = Scenario::healthy().await;
    let chain = &scenario.bakery.chain;

    scenario.set_baker(Baker::IsLate);
    scenario.expect_problem(Code::Missed, Severity::Now).await;
    scenario.set_baker(Baker::Works);
    scenario.wait_until_healthy().await;

    scenario.set_baker(Baker::Off);
    chain.facts().is_deactivated = true;
    scenario
        .expect_problem(Code::Deactivated, Severity::Now)
        .await;

    chain.facts().is_deactivated = false;
    chain.facts().missed += 1;
    scenario
        .expect_problem(Code::BakerSilent, Severity::Now)
        .await;

    // Once the delegate uses another consensus key, its misses are another signer's.
    chain.facts().keys = Some((unknown_key().hash(), None));
    scenario
        .wait_for_diagnosis(Some((Code::KeyNeeded, Severity::Soon)))
        .await;

    chain.facts().keys = Some((unknown_key().hash(), Some(scenario.bakery.key.hash())));
    scenario
        .expect_problem(Code::BakerNotReady, Severity::Later)
        .await;
    scenario
        .bakery
        .wait_for_text("becomes active in cycle 9")
        .await;

    chain.facts().denunciations = 1;
    scenario
        .expect_problem(Code::Denounced, Severity::Stake)
        .await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_new_key_is_labeled_until_the_configured_baker_registers_it() {
    let baker = unknown_key().hash();
    let bakery = Bakery::start(Curve::Ed25519, 100, &format!("baker = '{baker}'")).await;
    bakery.chain.facts().baker = Some((baker, baker));
    bakery.chain.facts().keys = Some((baker, None));
    bakery
        .enroll(&["--chain", &format!("{CHAIN}=90"), "--role", "consensus"])
        .await;

    let is_labeled = |status: &Status| {
        status
            .keys
            .iter()
            .any(|key| key.text.contains("not registered"))
    };
    bakery.status(2, is_labeled).await;

    bakery.chain.facts().keys = Some((baker, Some(bakery.key.hash())));
    bakery.status(2, |status| !is_labeled(status)).await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn protocol_and_key_changes_are_reported_in_advance() {
    let scenario = Scenario::healthy().await;
    let chain = &scenario.bakery.chain;

    chain.facts().adoption = Some("PsUshuai9QapM5TGj1JpuVGkdxz5GykdnEvS6Rh8SUVrARvZLCY");
    chain.wait_for_requests("current_proposal", 1).await;
    scenario.wait_until_healthy().await;

    chain.facts().adoption = Some("PtVersai9QapM5TGj1JpuVGkdxz5GykdnEvS6Rh8SUVrARvZLCY");
    let new = scenario
        .expect_problem(Code::NewProtocol, Severity::Soon)
        .await;
    assert!(
        new.diagnosis.contains("PtVersai") && new.diagnosis.contains(" days"),
        "{new}"
    );

    chain.facts().keys = Some((scenario.bakery.key.hash(), Some(unknown_key().hash())));
    scenario
        .wait_for_diagnosis(Some((Code::KeyNeeded, Severity::Soon)))
        .await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn losing_fault_tolerance_alerts_once() {
    let mut scenario = Scenario::healthy().await;

    // It doesn't matter whether this node is the leader.
    scenario.bakery.world.kill(3);
    let killed = Instant::now();
    let pings_before = scenario.bakery.chain.requests("secret");
    scenario
        .expect_problem(Code::NodeSilent, Severity::Soon)
        .await;

    // The pings continued at first, so a reboot wouldn't have paged anyone.
    assert!(killed.elapsed() > MINUTE * 25);
    assert!(scenario.bakery.chain.requests("secret") > pings_before + 5);

    scenario.bakery.world.kill(2);
    scenario
        .expect_problem(Code::NoMajority, Severity::Now)
        .await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_missing_key_a_second_baker_and_a_second_signer_are_reported() {
    let mut scenario = Scenario::healthy().await;
    let keys = scenario.bakery.world.node(3).data_dir().join("keys");
    fs::remove_file(keys.join(format!("{}.key", scenario.bakery.hash))).unwrap();
    scenario.restart_with(3, |text| text);
    scenario
        .expect_problem(Code::KeyMissing, Severity::Later)
        .await;

    scenario.set_baker(Baker::Conflicts);
    scenario.expect_problem(Code::Conflict, Severity::Now).await;

    scenario.set_baker(Baker::Off);
    let found = || async {
        let level = scenario.bakery.chain.facts().level;
        scenario.bakery.other_signs(level);
        !scenario.bakery.policy().await.enabled
    };
    wait_for("the other signer to be found", PATIENCE, found)
        .await
        .unwrap();
    scenario
        .expect_problem(Code::OtherSigner, Severity::Stake)
        .await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn minor_problems_do_not_alert_unless_a_safeguard_stays_broken() {
    let mut scenario = Scenario::start("heartbeat_url = \"$URL/ping/secret\"").await;
    scenario.expect_problem(Code::NoKey, Severity::Now).await;

    scenario
        .bakery
        .enroll(&["--chain", &format!("{CHAIN}=90"), "--role", "consensus"])
        .await;
    scenario
        .expect_problem(Code::NotAsked, Severity::Little)
        .await;

    scenario.set_baker(Baker::Works);
    scenario
        .expect_problem(Code::NoBackup, Severity::Little)
        .await;
    scenario.back_up().await;

    scenario.bakery.chain.facts().pong = "OK (not found)";
    let problem = scenario.expect_escalation(Code::Setting).await;
    assert!(problem.diagnosis.contains("heartbeat_url"), "{problem}");
    scenario.bakery.chain.facts().pong = "OK";
    scenario.wait_until_healthy().await;

    scenario.bakery.chain.facts().fault = Fault::NoJson;
    let problem = scenario.expect_escalation(Code::Setting).await;
    assert!(problem.diagnosis.contains("octez-node"), "{problem}");
    scenario.bakery.chain.facts().fault = Fault::None;

    scenario.restart_with(3, |text| format!("times.drain_wait_ms = 900\n{text}"));
    let problem = scenario
        .expect_problem(Code::SettingsDiffer, Severity::Later)
        .await;
    assert!(problem.diagnosis.contains("[times]"), "{problem}");

    for id in 1..=3 {
        scenario.restart_with(id, |text| {
            text.replace("times.drain_wait_ms = 900", "")
                .replace("heartbeat_url", "# ")
        });
    }
    scenario
        .wait_for_diagnosis(Some((Code::NoAlert, Severity::Nothing)))
        .await;
}
