//! R55: keys, problems and alerts belong to a baker, and one baker's trouble or departure is not another's.

use std::path::PathBuf;
use std::time::Duration;

use cli::dev::config::Plan;
use serde_json::json;
use status::{Code, KeyState, Severity, Status};
use test_kit::octez_node::MockOctezNode;
use tezos::{Curve, PublicKey, SecretKey};
use tokio::time::sleep;

use crate::support::bakery::{Bakery, monitoring_plan, store_keys};
use crate::support::builds::previous_release;
use crate::support::ops_port::wait_for_metric;
use crate::support::restart::restart;
use crate::support::world::{CHAIN, World, attestation, level_round, quorate};

/// A key that another signer holds.
const ELSEWHERE: &str = "tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN";

/// Just over five of the fixture's minutes, after which a quiet key can be presumed to have stopped.
const LONG_PAUSE: Duration = Duration::from_secs(7);

/// Two bakers that each bake with their manager key. The first also has a companion key.
struct TwoBakers {
    bakery: Bakery,
    first: String,
    companion: String,
    second: String,
}

impl TwoBakers {
    async fn start(program: PathBuf) -> Self {
        let chain = MockOctezNode::start(CHAIN, 100);
        chain.facts().has_empty_blocks = true;
        let curves = [Curve::Bls12_381, Curve::Bls12_381, Curve::Ed25519];
        let secrets = curves.map(|curve| SecretKey::generate(curve).unwrap());
        let plan = Plan {
            program,
            ..monitoring_plan(&chain, 100, "")
        };
        let world = World::create(plan, |node| store_keys(node, &secrets)).await;

        let keys: [PublicKey; 3] = secrets.each_ref().map(|secret| secret.public_key().clone());
        let [first, companion, second] = keys.each_ref().map(|key| key.hash().to_string());
        let [secret, ..] = secrets;
        let bakery = Bakery {
            hash: first.clone(),
            key: keys[0].clone(),
            world,
            chain,
            secret,
        };
        let bakers = Self {
            bakery,
            first,
            companion,
            second,
        };

        bakers.bakery.set_participation(1500, 0);
        bakers.register(&bakers.first, "consensus_key", &bakers.first);
        bakers.register(&bakers.first, "companion_key", &bakers.companion);
        bakers.register(&bakers.second, "consensus_key", &bakers.second);
        for (key, role) in keys.iter().zip(["baker", "companion", "baker"]) {
            let enroll = format!("key enroll {key} --role {role} --chain {CHAIN}=100 --yes");
            bakers.succeeds(1, &enroll).await;
            let vote = attestation(key, level_round(100, 0), 0);
            if role == "baker" {
                let world = &bakers.bakery.world;
                world.sign_with_retry(&[1], key, &vote).await.signature();
            }
        }
        bakers
    }

    /// Starts this version, and waits until every node knows each key's baker.
    async fn known() -> Self {
        let bakers = Self::start(quorate().into()).await;
        for id in 1..=3 {
            let is_known = |status: &Status| {
                let mut keys = status.keys.iter();
                keys.len() == 3 && keys.all(|key| key.state == Some(KeyState::Active))
            };
            bakers.bakery.status(id, is_known).await;
        }
        bakers
    }

    fn register(&self, baker: &str, rpc: &str, key: &str) {
        let keys = json!({ "active": { "pkh": key } });
        self.bakery.chain.stub(&format!("{baker}/{rpc}"), keys);
    }

    async fn run(&self, id: u64, command: &str) -> (bool, String) {
        let args = Vec::from_iter(command.split(' '));
        self.bakery.world.run_command(id, &args).await
    }

    async fn succeeds(&self, id: u64, command: &str) -> String {
        let (has_succeeded, output) = self.run(id, command).await;
        assert!(has_succeeded, "{command}: {output}");
        output
    }

    async fn fails(&self, command: &str, text: &str) -> String {
        let (has_succeeded, output) = self.run(1, command).await;
        assert!(
            !has_succeeded && output.contains(text),
            "{command}: {output}"
        );
        assert_eq!(done_lines(&output), 0, "{output}");
        output
    }

    async fn enabled_keys(&self) -> usize {
        let reports = self.bakery.world.cluster.key_reports(1).await.unwrap();
        let enrolled = reports.iter().filter_map(|key| key.enrolled.as_ref());
        enrolled.filter(|key| key.enabled).count()
    }
}

fn done_lines(output: &str) -> usize {
    output
        .lines()
        .filter(|line| line.starts_with("done"))
        .count()
}

fn severities(status: &Status, code: Code) -> Vec<Severity> {
    let problems = status.problems().into_iter();
    let matching = problems.filter(|problem| problem.code == code);
    matching.map(|problem| problem.severity).collect()
}

#[tokio::test]
async fn every_list_shows_each_key_under_its_baker_r55() {
    let bakers = TwoBakers::known().await;
    let TwoBakers {
        first,
        companion,
        second,
        ..
    } = &bakers;
    bakers.register(
        first,
        "companion_key",
        "tz4HVR6aty9KwsQFHh81C1G7gBdhxT8kuytm",
    );
    let is_replaced = |status: &Status| {
        let mut keys = status.keys.iter();
        keys.any(|key| key.state == Some(KeyState::Replaced))
    };
    bakers.bakery.status(2, is_replaced).await;

    let page = bakers.bakery.get(2, "/").await.body;
    let status = bakers.succeeds(2, "status").await;
    let list = bakers.succeeds(2, "key list").await;
    for screen in [page, status, list] {
        for (key, baker, state) in [
            (first, first, "active"),
            (companion, first, "replaced"),
            (second, second, "active"),
        ] {
            let (_, group) = screen.split_once(&format!("Baker {baker}")).unwrap();
            let group = group.split("Baker tz").next().unwrap();
            let (_, entry) = group.split_once(key).unwrap_or_else(|| panic!("{screen}"));
            assert!(entry.contains(state), "{key}: {screen}");
        }
    }
}

#[tokio::test]
async fn several_keys_change_together_or_say_which_did_not_r54() {
    let bakers = TwoBakers::known().await;
    let pair = format!("{} {}", bakers.first, bakers.companion);

    let generation = format!("key disable {pair} --generation 1 --yes");
    bakers.fails(&generation, "needs a single key").await;
    let typo = format!("key disable {ELSEWHERE} {pair} --yes");
    bakers
        .fails(&typo, &format!("{ELSEWHERE} is not enrolled"))
        .await;
    assert_eq!(bakers.enabled_keys().await, 1);

    let output = bakers
        .succeeds(1, &format!("key disable {pair} --yes"))
        .await;
    assert_eq!(done_lines(&output), 1, "{output}");

    let typo = format!("key enable {pair} {ELSEWHERE} --yes");
    bakers
        .fails(&typo, &format!("{ELSEWHERE} is not enrolled"))
        .await;
    assert_eq!(bakers.enabled_keys().await, 1);
    let output = bakers
        .succeeds(1, &format!("key enable {pair} --yes"))
        .await;
    assert_eq!(
        output.matches("starts signing at level 130").count(),
        2,
        "{output}"
    );
    assert_eq!(bakers.enabled_keys().await, 3);

    // A companion key can't be allowed to sign blocks.
    let before = bakers.succeeds(1, "key list").await;
    let edit = format!("key edit {pair} --kind block,attestation --yes");
    bakers
        .fails(&edit, &format!("{}: ", bakers.companion))
        .await;
    assert_eq!(bakers.succeeds(1, "key list").await, before);
}

#[tokio::test]
async fn authorized_keys_are_compared_only_within_one_baker_r54() {
    let bakers = TwoBakers::known().await;
    let [ours, theirs] = [(); 2].map(|()| SecretKey::generate(Curve::Ed25519).unwrap());
    let (ours, theirs) = (ours.public_key(), theirs.public_key());
    let pair = format!("{} {}", bakers.first, bakers.companion);

    for (command, should_warn) in [
        (format!("edit {pair} --authorized-key {ours}"), false),
        (
            format!("edit {} --authorized-key {theirs}", bakers.second),
            false,
        ),
        (
            format!("edit {} --add-authorized-key {theirs}", bakers.first),
            true,
        ),
        (format!("disable {}", bakers.second), false),
    ] {
        let output = bakers.succeeds(1, &format!("key {command} --yes")).await;
        let has_warned = output.contains("different authorized keys");
        assert_eq!(has_warned, should_warn, "{command}: {output}");
    }
}

#[tokio::test]
async fn a_baker_leaves_without_an_urgent_problem_and_is_forgotten_with_its_last_key_r55() {
    let bakers = TwoBakers::known().await;
    let TwoBakers { bakery, second, .. } = &bakers;

    bakers.register(second, "consensus_key", ELSEWHERE);
    let labels = format!(r#"code="key_needed",cost="soon",topic="key_needed",delegate="{second}""#);
    wait_for_metric(
        &bakery.world,
        2,
        &format!("quorate_problem_severity{{{labels}}} 1"),
    )
    .await;
    assert_eq!(bakery.status(2, |_| true).await.not_baking, None);

    bakers
        .succeeds(1, &format!("key disable {second} --yes"))
        .await;
    bakery
        .chain
        .stub(&format!("{second}/denunciations"), json!([{}]));
    for (id, holders) in [(1, "n2 and n3"), (2, "on n3.")] {
        let output = bakers
            .succeeds(id, &format!("key delete {second} --yes"))
            .await;
        assert!(output.contains(holders), "{output}");
    }
    bakery.chain.wait_for_requests("denunciations", 6).await;
    let is_denounced = |status: &Status| severities(status, Code::Denounced) == [Severity::Stake];
    bakery.status(2, is_denounced).await;

    let output = bakers
        .succeeds(3, &format!("key delete {second} --yes"))
        .await;
    assert!(!output.contains("There is still"), "{output}");
    let is_forgotten = |status: &Status| {
        status.not_baking.is_none() && severities(status, Code::KeyDisabled).is_empty()
    };
    bakery.status(2, is_forgotten).await;
}

/// Neither key signs anything, so only the leader's tallies can tell that from an outage.
#[tokio::test]
#[ignore = "needs the previous release"]
async fn an_upgrade_pages_nobody_for_a_retired_key_or_a_baker_without_rights_r34() {
    let mut bakers = TwoBakers::start(previous_release()).await;
    bakers.bakery.set_participation(0, 0);
    let replacement = SecretKey::generate(Curve::Ed25519).unwrap();
    let key = replacement.public_key();
    for id in 1..=3 {
        store_keys(
            bakers.bakery.world.node(id),
            std::slice::from_ref(&replacement),
        );
        bakers.succeeds(id, "key reload").await;
    }
    bakers.register(&bakers.second, "consensus_key", &key.hash().to_string());
    let enroll = format!("key enroll {key} --role consensus --chain {CHAIN}=100 --yes");
    bakers.succeeds(1, &enroll).await;
    bakers.bakery.wait_for_text("no rights in this cycle").await;
    bakers
        .bakery
        .wait_for_text("not the baker's active key")
        .await;
    sleep(LONG_PAUSE).await;

    let world = &bakers.bakery.world;
    let order = [world.followers().await, vec![world.leader().await]].concat();
    for id in order {
        restart(&mut bakers.bakery.world, id, quorate().as_ref()).await;
        for _ in 0..40 {
            for id in 1..=3 {
                let status = bakers.bakery.status(id, |_| true).await;
                assert_eq!(severities(&status, Code::BakerSilent), [], "{status:#?}");
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
    bakers.bakery.wait_for_text("no rights in this cycle").await;
}
