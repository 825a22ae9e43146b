//! R24: a block that follows a gap is signed only after a finished, clean look-back.

use cli::dev::message::consensus;
use serde_json::json;
use status::{Code, Problem, Severity, Status};
use test_kit::octez_node::{DEFAULT_ACCESS_LIST, Fault};
use tezos::{Curve, Kind};

use super::{
    BLOCK_RPC, attest_elsewhere, move_head, resume, set_block, signing_cluster,
    wait_for_first_level,
};
use crate::support::baker::Baker;
use crate::support::bakery::Bakery;
use crate::support::builds::previous_release;
use crate::support::playbook::{MIGRATE, Playbook};
use crate::support::raw;
use crate::support::restart::restart;
use crate::support::world::{CHAIN, Outcome, level_round, post};

/// Returns a cluster that has taken its key over at level 100, but has yet to sign with it.
async fn migrated_cluster() -> Playbook {
    let playbook = Playbook {
        bakery: Bakery::start(Curve::Ed25519, 100, "").await,
    };
    playbook.bakery.chain.facts().has_empty_blocks = true;
    playbook.succeeds(1, MIGRATE).await;
    playbook
}

fn block(bakery: &Bakery, level: u32) -> Vec<u8> {
    let at = level_round(level, 0);
    consensus(bakery.key.curve(), Kind::Block, CHAIN, at, 0)
}

pub(super) async fn request_block(bakery: &Bakery, level: u32) -> Outcome {
    let message = block(bakery, level);
    let world = &bakery.world;
    world
        .sign_with_retry(&[1, 2, 3], &bakery.key, &message)
        .await
}

/// Requests a block through a follower, and checks that Octez would neither get nor retry it.
pub(super) async fn assert_withheld(bakery: &Bakery, level: u32, reason: &str) {
    let follower = bakery.world.followers().await[0];
    let request = post(&bakery.key, &block(bakery, level));
    let response = raw::exchange(bakery.world.port(follower), &request).await;
    assert_eq!(response.status, 500, "{}", response.body);
    assert!(response.body.contains(reason), "{}", response.body);
}

pub(super) fn is_withholding(status: &Status) -> bool {
    status
        .problems()
        .iter()
        .any(|problem| problem.code == Code::BlocksWithheld && problem.severity == Severity::Now)
}

#[tokio::test]
async fn a_block_that_ends_an_outage_is_refused_beside_another_signer_r24() {
    let mut playbook = signing_cluster(Curve::Ed25519).await;
    attest_elsewhere(&playbook, 101..=398);
    playbook.bakery.restart_all().await;

    let refusal = request_block(&playbook.bakery, 400).await.conflict();
    assert!(refusal.contains("at level 430"), "{refusal}");
    playbook.attest(400).await.conflict();
    let reason = "another signer attested level 398";
    playbook.bakery.wait_for_text(reason).await;
}

/// The other signer never appears in the mempool, as if the leader couldn't watch it.
#[tokio::test]
async fn no_block_is_signed_between_two_pauses_r24() {
    let mut playbook = signing_cluster(Curve::Ed25519).await;
    attest_elsewhere(&playbook, 390..=470);
    resume(&playbook, 400).await;
    wait_for_first_level(&playbook.bakery, 1, 430).await;

    // A block during the pause neither reads the chain nor prolongs the pause.
    move_head(&playbook.bakery, 419).await;
    let refusal = request_block(&playbook.bakery, 420).await.conflict();
    assert!(refusal.contains("at level 430"), "{refusal}");

    move_head(&playbook.bakery, 429).await;
    request_block(&playbook.bakery, 430).await.conflict();

    // The second pause contains no grant, and nothing in memory survives it.
    playbook.bakery.restart_all().await;
    move_head(&playbook.bakery, 459).await;
    request_block(&playbook.bakery, 460).await.conflict();

    move_head(&playbook.bakery, 489).await;
    request_block(&playbook.bakery, 490).await.signature();
}

#[tokio::test]
async fn a_key_that_has_never_attested_here_signs_no_block_beside_its_old_signer_r24() {
    let playbook = migrated_cluster().await;
    let bakery = &playbook.bakery;
    attest_elsewhere(&playbook, 100..=210);

    for level in [140, 170, 200] {
        move_head(bakery, level - 1).await;
        request_block(bakery, level).await.conflict();
        wait_for_first_level(bakery, 1, level + 30).await;
    }
}

#[tokio::test]
async fn blocks_are_withheld_until_octez_node_serves_the_lookup_r24() {
    let playbook = signing_cluster(Curve::Ed25519).await;
    let bakery = &playbook.bakery;
    let only_the_head = "GET /chains/*/blocks/*/header\nGET /chains/*/is_bootstrapped";

    let mut level = 100;
    for (fault, access_list, lag, reason) in [
        (Fault::Hangs, DEFAULT_ACCESS_LIST, 1, "in time"),
        (Fault::Restarts, DEFAULT_ACCESS_LIST, 1, "503"),
        (Fault::OtherChain, DEFAULT_ACCESS_LIST, 1, "is on chain"),
        (Fault::None, only_the_head, 1, "401"),
        (Fault::None, DEFAULT_ACCESS_LIST, 3, "does not have block"),
    ] {
        level += 50;
        move_head(bakery, level - lag).await;
        bakery.chain.facts().fault = fault;
        bakery.chain.facts().access_list = access_list;
        assert_withheld(bakery, level, reason).await;

        // Votes go on, and the lookup for the gap that they end is outstanding too.
        playbook.attest(level).await.signature();
        assert_withheld(bakery, level + 1, "withheld").await;
        // The leadership policy would react only to a key that the leader reports as unusable.
        for id in 1..=3 {
            let status = bakery.status(id, is_withholding).await;
            assert!(status.cluster_screen().contains("setup --octez-node"));
            assert!(
                status
                    .nodes
                    .iter()
                    .all(|node| node.can_sign.values().all(|can| *can))
            );
            assert_eq!(bakery.get(id, "/readyz").await.status, 200);
        }

        bakery.chain.facts().fault = Fault::None;
        bakery.chain.facts().access_list = DEFAULT_ACCESS_LIST;
        move_head(bakery, level + 1).await;
        let is_over = |status: &Status| {
            let is_refusing = |problem: &Problem| problem.code == Code::Refused;
            !is_withholding(status) && !status.problems().iter().any(is_refusing)
        };
        for id in 1..=3 {
            bakery.status(id, is_over).await;
        }
        request_block(bakery, level + 2).await.signature();
    }
}

#[tokio::test]
async fn a_lookup_that_keeps_failing_becomes_urgent_before_a_block_is_due_r24() {
    let playbook = signing_cluster(Curve::Ed25519).await;
    let bakery = &playbook.bakery;
    bakery.chain.facts().unstubbed_status = Some(403);
    resume(&playbook, 150).await;

    bakery.chain.wait_for_requests(BLOCK_RPC, 30).await;
    assert!(!is_withholding(&bakery.status(1, |_| true).await));
    bakery.status(1, is_withholding).await;

    bakery.chain.facts().unstubbed_status = None;
    bakery.status(1, |status| !is_withholding(status)).await;
}

#[tokio::test]
#[ignore = "needs the previous release"]
async fn a_follower_of_the_previous_release_relays_a_withheld_block_r34() {
    let mut playbook = signing_cluster(Curve::Ed25519).await;
    let world = &mut playbook.bakery.world;
    let follower = world.followers().await[0];
    restart(world, follower, &previous_release()).await;
    assert_eq!(world.followers().await[0], follower);

    let bakery = &playbook.bakery;
    bakery.chain.facts().unstubbed_status = Some(403);
    move_head(bakery, 149).await;
    assert_withheld(bakery, 150, "403").await;
}

#[tokio::test]
async fn a_failover_does_not_resolve_the_alert_r24() {
    let mut playbook = signing_cluster(Curve::Ed25519).await;
    let bakery = &playbook.bakery;
    bakery.chain.facts().unstubbed_status = Some(403);
    resume(&playbook, 150).await;
    assert_withheld(bakery, 151, "403").await;
    for id in 1..=3 {
        bakery.status(id, is_withholding).await;
    }
    bakery.wait_for_mempool_polls().await;

    let old_leader = bakery.world.leader().await;
    playbook.bakery.world.kill(old_leader);
    let bakery = &playbook.bakery;
    let is_replaced = |status: &Status| status.leader.is_some_and(|id| id.0 != old_leader);
    let status = bakery.status(old_leader % 3 + 1, is_replaced).await;
    let new_leader = status.leader.unwrap().0;
    let status = bakery.status(new_leader, is_replaced).await;
    let name = status.node_name(status.leader.unwrap());
    let advice = format!("running this on {name}");
    let is_its_own = |problem: &Problem| problem.fix.contains(&advice);
    assert!(status.problems().iter().any(is_its_own), "{status:#?}");
}

#[tokio::test]
async fn our_own_attestation_after_a_withheld_block_causes_no_pause_r24() {
    let playbook = signing_cluster(Curve::Ed25519).await;
    let bakery = &playbook.bakery;
    move_head(bakery, 149).await;
    bakery.chain.facts().unstubbed_status = Some(503);
    assert_withheld(bakery, 150, "503").await;

    playbook.attest(149).await.signature();
    playbook.attest_elsewhere(149, 0);
    bakery.chain.facts().unstubbed_status = None;
    bakery.status(1, |status| !is_withholding(status)).await;
    bakery.bake(151, Kind::ALL).await;
}

#[tokio::test]
async fn a_small_bakers_next_gap_does_not_displace_an_unfinished_lookup_r24() {
    let playbook = signing_cluster(Curve::Ed25519).await;
    let bakery = &playbook.bakery;
    bakery.chain.facts().unstubbed_status = Some(503);
    for level in [150, 190] {
        resume(&playbook, level).await;
        bakery.chain.wait_for_requests(BLOCK_RPC, 30).await;
    }
    move_head(bakery, 229).await;
    assert_withheld(bakery, 230, "503").await;

    let metadata = json!({ "consensus_key": bakery.hash });
    let attestation = json!({ "kind": "attestation", "metadata": metadata });
    set_block(bakery, 146, &attestation);
    bakery.chain.facts().unstubbed_status = None;
    let refusal = request_block(bakery, 230).await.conflict();
    assert!(refusal.contains("at level 260"), "{refusal}");
}

#[tokio::test]
async fn the_first_block_after_an_ordinary_gap_is_signed_r24() {
    let mut playbook = signing_cluster(Curve::Ed25519).await;

    // An outage, after which our octez-node is one block behind the baker's.
    playbook.bakery.restart_all().await;
    let bakery = &playbook.bakery;
    move_head(bakery, 398).await;
    let signature = request_block(bakery, 400).await.signature();

    // That block has settled the gap, even for a new leader that can't read the chain.
    bakery.chain.facts().fault = Fault::Restarts;
    playbook.attest(400).await.signature();
    playbook.bakery.restart_all().await;
    let bakery = &playbook.bakery;
    assert_eq!(request_block(bakery, 400).await.signature(), signature);
    request_block(bakery, 401).await.signature();
    bakery.chain.facts().fault = Fault::None;

    // The smallest baker, whose leader fails between its attestation and its block.
    resume(&playbook, 550).await;
    playbook.attest_elsewhere(550, 0);
    move_head(bakery, 599).await;
    let leader = bakery.world.leader().await;
    playbook.bakery.world.kill(leader);
    request_block(&playbook.bakery, 600).await.signature();
}

#[tokio::test]
async fn the_observation_period_of_a_new_key_is_a_gap_r24() {
    for (old_signer_until, is_signed) in [(110, true), (125, false)] {
        let bakery = Bakery::start(Curve::Ed25519, 100, "").await;
        bakery.chain.facts().has_empty_blocks = true;
        let playbook = Playbook { bakery };
        playbook.succeeds(1, "key enroll $KEY").await;
        attest_elsewhere(&playbook, 100..=old_signer_until);

        move_head(&playbook.bakery, 130).await;
        let outcome = request_block(&playbook.bakery, 131).await;
        assert_eq!(
            matches!(outcome, Outcome::Signed(_)),
            is_signed,
            "{outcome:?}"
        );
    }
}

#[tokio::test]
async fn the_first_block_after_a_handover_is_signed_r24() {
    let playbook = signing_cluster(Curve::Ed25519).await;
    let bakery = &playbook.bakery;
    playbook.succeeds(1, "key disable $KEY").await;
    attest_elsewhere(&playbook, 101..=600);
    bakery.chain.facts().level = 611;
    playbook
        .succeeds(1, "key enroll $KEY --watermarks $CHAIN=600")
        .await;

    request_block(bakery, 612).await.signature();
}

#[tokio::test]
async fn one_of_two_redundant_bakers_gets_the_block_that_ends_a_gap_r24() {
    let playbook = signing_cluster(Curve::Ed25519).await;
    let bakery = &playbook.bakery;
    let [first, second] = Baker::pair_for(&bakery.world, &bakery.key);
    Baker::authorize(&bakery.world, &[&first, &second]).await;
    move_head(bakery, 149).await;

    let outcomes = tokio::join!(
        first.sign(Kind::Block, (150, 0), 1),
        second.sign(Kind::Block, (150, 0), 2)
    );
    std::assert_matches!(
        outcomes,
        (Outcome::Signed(_), Outcome::Refused(409, _))
            | (Outcome::Refused(409, _), Outcome::Signed(_))
    );
}
