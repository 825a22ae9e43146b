//! The daily counts of signatures and misses, and the monitoring pings that stop when the baker
//! needs attention.

use std::fs;

use test_kit::octez_node::{CYCLE, DEFAULT_ACCESS_LIST, Fault};
use test_kit::wait_for;
use tezos::{Curve, Kind};

use crate::support::bakery::Bakery;
use crate::support::ops_port::wait_for_metric;
use crate::support::world::{CHAIN, World, attestation, level_round};

const DELEGATE: &str = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";

#[tokio::test]
#[ignore = "needs Chromium"]
async fn every_node_shows_what_was_due_signed_and_missed() {
    let first = 2 * CYCLE - 20;
    let mut bakery = Bakery::start(Curve::Bls12_381, first + 2, "").await;
    {
        let mut facts = bakery.chain.facts();
        facts.baker = Some((DELEGATE.parse().unwrap(), bakery.key.hash()));
        // Baking rights are only visible with the access list from the manual.
        facts.access_list = include_str!("../../../docs/reference/chain-monitor.md");
        facts.rights = vec![first + 3, first + 5, first + 6, first + 19];
        facts.baked = vec![first + 3, first + 6, 2 * CYCLE];
    }
    let chain = format!("{CHAIN}={first}");
    bakery
        .enroll(&["--chain", &chain, "--role", "consensus"])
        .await;

    for level in first + 2..first + 10 {
        bakery
            .bake(level, &[Kind::Attestation, Kind::Attestation])
            .await;
    }
    bakery
        .wait_for_text("today 8 attestations, 0 missed; 2 of 3 blocks")
        .await;

    bakery.chain.facts().missed = 3;
    let leader = bakery.world.leader().await;
    let missed = format!(
        "quorate_missed_attestations_total{{key=\"{}\"}} 3",
        bakery.hash
    );
    wait_for_metric(&bakery.world, leader, &missed).await;
    bakery
        .wait_for_text("today 8 attestations, 3 missed; 2 of 3 blocks")
        .await;

    // The new leader continues the count, and the old one catches up after its restart.
    bakery.world.kill(leader);
    bakery.bake(first + 10, &[Kind::Attestation]).await;
    bakery.world.start(leader);
    bakery.world.ready().await;
    bakery
        .wait_for_text("today 9 attestations, 3 missed; 2 of 3 blocks")
        .await;
    println!(
        "{}",
        crate::status::page::open(&bakery.world, leader, "today").await
    );

    // In the next cycle, the octez-node hides the rights.
    {
        let mut facts = bakery.chain.facts();
        facts.level = 2 * CYCLE;
        facts.missed = 0;
        facts.access_list = DEFAULT_ACCESS_LIST;
    }
    bakery.bake(2 * CYCLE, Kind::ALL).await;
    bakery.chain.facts().level += 2;
    bakery
        .wait_for_text("today 1 attestation, 0 missed; 1 block")
        .await;

    bakery.restart_all().await;
    bakery.wait_for_text("today at least ").await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_cluster_without_an_octez_node_counts_and_says_what_it_lacks() {
    let world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let message = attestation(&key, level_round(5, 0), 0);
    world
        .sign_with_retry(&[1], &key, &message)
        .await
        .signature();

    let poll = || async {
        let status = world.quorate(2, &["cluster", "status"]).await;
        let counts = status.contains(&format!("{}  today 1 attestation; 0 blocks", key.hash()));
        let lacks = status.contains("has no `octez_node` in node.toml");
        if counts && lacks { Ok(()) } else { Err(status) }
    };
    let shown = wait_for("the counts", crate::support::world::PATIENCE, poll);
    shown.await.unwrap();
}

impl Bakery {
    /// Waits until every node is healthy and a monitoring ping arrives.
    async fn wait_until_healthy(&self) {
        for id in 1..=3 {
            self.status(id, |status| status.not_baking.is_none()).await;
        }
        self.chain.wait_for_requests("secret", 1).await;
        assert_eq!(self.get(1, "/baking").await.status, 200);
    }

    /// Waits until a node reports `reason`, then checks that no ping arrives for two simulated
    /// minutes.
    async fn assert_pings_stop(&self, id: u64, reason: &str) {
        let has_reason = |status: &status::Status| {
            let text = status.not_baking.as_ref();
            text.is_some_and(|text| text.contains(reason))
        };
        self.status(id, has_reason).await;
        let answer = self.get(id, "/baking").await;
        assert_eq!(answer.status, 503, "{}", answer.body);

        // Let any ping in flight arrive first. Header requests serve as a clock, because every node
        // sends one per interval while the chain isn't advancing.
        self.chain.wait_for_requests("header", 12).await;
        let before = self.chain.requests("secret");
        let nodes = self.world.cluster.nodes().iter();
        let running = nodes.filter(|node| node.pid().is_some()).count();
        self.chain
            .wait_for_requests("header", 24 * u64::try_from(running).unwrap())
            .await;
        assert_eq!(self.chain.requests("secret"), before, "{reason}");
    }
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn monitoring_pings_stop_when_the_baker_needs_attention() {
    let url = "heartbeat_url = \"$URL/ping/secret?status=up&msg=OK\"";
    let mut bakery = Bakery::start(Curve::Ed25519, 100, url).await;
    let hash = bakery.key.hash();
    bakery.chain.facts().baker = Some((hash, hash));
    let leader = bakery.world.leader().await;
    bakery.assert_pings_stop(leader, "No key is enrolled").await;

    bakery.enroll(&["--chain", &format!("{CHAIN}=90")]).await;
    bakery.bake(100, Kind::ALL).await;
    bakery.wait_until_healthy().await;

    // A small baker has no rights for six minutes, and then misses an attestation. One miss is only
    // excused if the chain shows its level, which this mock does not.
    bakery.chain.wait_for_requests("secret", 6).await;
    bakery.chain.facts().missed = 1;
    bakery
        .assert_pings_stop(leader, "Check that your baker is running")
        .await;
    bakery
        .wait_for_text("the chain shows that it had rights")
        .await;
    bakery.bake(101, Kind::ALL).await;
    bakery.wait_until_healthy().await;

    bakery.chain.facts().denunciations = 1;
    bakery.assert_pings_stop(leader, "denounced").await;
    let denounced = format!("quorate_denunciations{{key=\"{hash}\"}} 1");
    wait_for_metric(&bakery.world, 2, &denounced).await;
    bakery.chain.facts().denunciations = 0;
    bakery.wait_until_healthy().await;

    // With a stuck octez-node, the baker sends no requests, yet the chain reports no misses.
    bakery.chain.facts().fault = Fault::Stuck;
    bakery
        .assert_pings_stop(leader, "has signed no attestations for")
        .await;
    bakery.wait_for_text("cannot detect other signers").await;
    bakery.chain.facts().fault = Fault::None;
    bakery.bake(102, Kind::ALL).await;
    bakery.wait_until_healthy().await;

    let leader = bakery.world.leader().await;
    for follower in bakery.world.followers().await {
        bakery.world.kill(follower);
    }
    bakery.assert_pings_stop(leader, "No quorum").await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_companion_key_alone_does_not_bake() {
    let bakery = Bakery::start(Curve::Bls12_381, 100, "").await;
    bakery
        .enroll(&["--chain", &format!("{CHAIN}=90"), "--role", "companion"])
        .await;
    bakery
        .wait_for_text("its consensus key is not enabled")
        .await;
    assert_eq!(bakery.get(1, "/baking").await.status, 503);
}

#[tokio::test]
async fn a_heartbeat_that_fails_or_is_missing_is_reported() {
    let url = "heartbeat_url = \"$URL/ping/refused\"";
    let mut bakery = Bakery::start(Curve::Ed25519, 100, url).await;
    bakery.enroll(&["--chain", &format!("{CHAIN}=90")]).await;
    let leader = bakery.world.leader().await;

    let failed = format!(
        "heartbeat_url is not working: {} responded with 404",
        bakery.chain.url
    );
    let status = bakery
        .status(leader, |status| status.warnings.concat().contains(&failed))
        .await;

    // The URL's path is a secret.
    let log = fs::read_to_string(bakery.world.node(leader).log()).unwrap();
    assert!(!format!("{status:?} {log}").contains("ping/"));

    let follower = bakery.world.followers().await[0];
    let config = bakery.world.node(follower).config();
    let text = fs::read_to_string(&config).unwrap();
    fs::write(config, text.replace("heartbeat_url", "# heartbeat_url")).unwrap();
    bakery.world.kill(follower);
    bakery.world.start(follower);
    bakery.world.ready().await;
    bakery
        .wait_for_text(&format!("heartbeat_url is missing on n{follower}"))
        .await;
}
