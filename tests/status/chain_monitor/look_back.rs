//! R24: a key that attests after a long gap pauses if the chain shows that someone else used it.

mod blocks;
mod evidence;

use std::fs;
use std::ops::RangeInclusive;

use cli::dev::message::consensus;
use serde_json::{Value, json};
use test_kit::octez_node::Fault;
use test_kit::wait_for;
use tezos::{Curve, Kind, Level};

use crate::support::baker::Baker;
use crate::support::bakery::{BLOCK_RPC, Bakery};
use crate::support::ops_port::wait_for_metric;
use crate::support::playbook::{APPLY, MIGRATE, Playbook};
use crate::support::world::{CHAIN, PATIENCE, level_round, sign_with_retry};

/// Returns a cluster whose last attestation was at level 100.
async fn signing_cluster(curve: Curve) -> Playbook {
    signing_cluster_with(curve, "").await
}

async fn signing_cluster_with(curve: Curve, settings: &str) -> Playbook {
    take_over(Bakery::start(curve, 100, settings).await).await
}

async fn take_over(bakery: Bakery) -> Playbook {
    let playbook = Playbook { bakery };
    let bakery = &playbook.bakery;
    // With a known delegate, nothing but the look-back reads blocks.
    bakery.chain.facts().baker = Some((bakery.key.hash(), bakery.key.hash()));
    bakery.chain.facts().has_empty_blocks = true;

    playbook.declare("");
    playbook.succeeds(1, MIGRATE).await;
    playbook.attest_elsewhere(99, 0);
    bakery.bake(100, Kind::ALL).await;
    playbook
}

fn attest_elsewhere(playbook: &Playbook, levels: RangeInclusive<u32>) {
    for level in levels {
        playbook.attest_elsewhere(level, 0);
    }
}

fn set_block(bakery: &Bakery, level: u32, content: &Value) {
    let path = format!("blocks/{level}/operations/0");
    bakery.chain.stub(&path, json!([{ "contents": [content] }]));
}

/// Moves the chain to `level`, and waits until the nodes have noticed the jump.
async fn move_head(bakery: &Bakery, level: u32) {
    bakery.chain.facts().level = level;
    let head = format!("quorate_chain_head_level {level}");
    for id in 1..=3 {
        wait_for_metric(&bakery.world, id, &head).await;
    }
}

/// Moves the chain to `level`, and attests it.
async fn resume(playbook: &Playbook, level: u32) {
    let bakery = &playbook.bakery;
    move_head(bakery, level).await;
    bakery
        .bake(level, &[Kind::Preattestation, Kind::Attestation])
        .await;
}

/// Waits until node `id` has applied the edit that starts an observation period.
async fn wait_for_first_level(bakery: &Bakery, id: u64, level: u32) {
    let is_raised = || async {
        let mut reports = bakery.world.cluster.key_reports(id).await.unwrap();
        let chains = reports.remove(0).enrolled.unwrap().policy.chains;
        if chains.first_level(CHAIN) != Level::new(level) {
            return Err(format!("{chains:?}"));
        }
        Ok(())
    };
    wait_for("the observation period", PATIENCE, is_raised)
        .await
        .unwrap();
}

/// Resumes at `level`, and checks that the leader reads this many blocks and keeps signing.
async fn assert_loses_nothing(playbook: &Playbook, level: u32, blocks: u64) {
    let bakery = &playbook.bakery;
    let generation = bakery.policy().await.generation;
    let term = async || bakery.status(1, |_| true).await.term;
    let first_term = term().await;
    bakery.wait_for_mempool_polls().await;
    let expected = bakery.chain.requests(BLOCK_RPC) + blocks;

    resume(playbook, level).await;
    let has_read = || async { bakery.chain.requests(BLOCK_RPC) >= expected };
    wait_for("the lookup", PATIENCE, has_read).await.unwrap();
    bakery.wait_for_mempool_polls().await;

    // On a busy machine, a new leader may have repeated the lookup.
    let read = bakery.chain.requests(BLOCK_RPC);
    assert!(
        read == expected || term().await > first_term,
        "{level}: {read} of {expected}"
    );
    assert_eq!(bakery.policy().await.generation, generation, "{level}");
    bakery.bake(level + 1, Kind::ALL).await;
}

#[tokio::test]
async fn a_cluster_that_returns_beside_another_signer_disables_its_key_r24() {
    let mut playbook = signing_cluster(Curve::Ed25519).await;
    attest_elsewhere(&playbook, 101..=399);
    playbook.bakery.restart_all().await;
    resume(&playbook, 400).await;

    let bakery = &playbook.bakery;
    wait_for_first_level(bakery, 1, 430).await;
    let refusal = playbook.attest(401).await.conflict();
    assert!(refusal.contains("at level 430"), "{refusal}");
    bakery
        .wait_for_text("another signer attested level 399")
        .await;

    let logs = bakery.world.cluster.nodes().iter();
    let logs: String = logs
        .map(|node| fs::read_to_string(node.dir.join("node.log")).unwrap())
        .collect();
    assert!(
        logs.contains("stop that signer") && logs.contains("attested_level=399"),
        "{logs}"
    );

    // The next leader starts no second period, and still finds the proof.
    let generation = bakery.policy().await.generation;
    let leader = bakery.world.leader().await;
    playbook.bakery.world.kill(leader);
    playbook.bakery.world.start(leader);
    playbook.bakery.world.ready().await;
    playbook.bakery.wait_for_mempool_polls().await;
    assert_eq!(playbook.bakery.policy().await.generation, generation);

    playbook.detect_other_signer(404).await;
    assert!(!playbook.bakery.policy().await.enabled);
}

#[tokio::test]
async fn an_aggregate_after_a_lost_uplink_pauses_the_key_but_never_disables_it_r24() {
    let playbook = signing_cluster(Curve::Bls12_381).await;
    let bakery = &playbook.bakery;
    let aggregate = json!({
        "kind": "attestations_aggregate",
        "consensus_content": { "level": 120, "round": 0 },
        "metadata": { "committee": [{ "consensus_pkh": bakery.hash }] },
    });
    // This is the oldest block that is read after the shortest gap.
    set_block(bakery, 121, &aggregate);
    resume(&playbook, 130).await;
    wait_for_first_level(bakery, 1, 160).await;

    playbook.succeeds(1, APPLY).await;
    playbook.attest(159).await.conflict();
    assert_loses_nothing(&playbook, 160, 10).await;
}

/// The other signer never appears in the mempool, as if the leader couldn't watch it.
#[tokio::test]
async fn a_key_pauses_again_for_as_long_as_the_blocks_show_another_signer_r24() {
    let playbook = signing_cluster(Curve::Ed25519).await;
    let bakery = &playbook.bakery;
    attest_elsewhere(&playbook, 390..=470);

    for level in [400, 430, 460] {
        resume(&playbook, level).await;
        wait_for_first_level(bakery, 1, level + 30).await;
        playbook.attest(level + 1).await.conflict();
        let reason = format!("another signer attested level {}", level - 1);
        bakery.wait_for_text(&reason).await;
    }

    assert!(bakery.policy().await.enabled);
    assert_loses_nothing(&playbook, 490, 10).await;
}

#[tokio::test]
async fn a_lookup_delays_no_vote_and_survives_a_failed_leader_r24() {
    let mut playbook = signing_cluster(Curve::Ed25519).await;
    playbook.bakery.chain.facts().fault = Fault::Hangs;
    attest_elsewhere(&playbook, 140..=149);

    let bakery = &mut playbook.bakery;
    for level in 150..=152 {
        bakery
            .bake(level, &[Kind::Preattestation, Kind::Attestation])
            .await;
    }
    let leader = bakery.world.leader().await;
    bakery.world.kill(leader);

    // The period is counted from our own last grant, whatever head octez-node reports.
    bakery.chain.facts().level = 1_000_000;
    bakery.chain.facts().fault = Fault::None;
    wait_for_first_level(bakery, leader % 3 + 1, 182).await;
}

#[tokio::test]
async fn a_failed_lookup_is_retried_even_after_another_power_cut_r24() {
    let mut playbook = signing_cluster(Curve::Ed25519).await;
    playbook.bakery.chain.facts().unstubbed_status = Some(503);
    resume(&playbook, 150).await;
    playbook.bakery.chain.wait_for_requests(BLOCK_RPC, 30).await;
    resume(&playbook, 151).await;

    playbook.bakery.restart_all().await;
    playbook.succeeds(1, "key edit $KEY --ballot yay").await;
    // Octez-node is still catching up, and serves only this one block.
    playbook.attest_elsewhere(145, 0);
    wait_for_first_level(&playbook.bakery, 1, 181).await;
}

#[tokio::test]
async fn outages_rare_rights_and_a_handover_lose_no_level_r24() {
    // The cluster starts with a gapless migration.
    let mut playbook = signing_cluster(Curve::Ed25519).await;
    assert_loses_nothing(&playbook, 101, 0).await;

    // After an outage, a reproposed block contains our own preattestation.
    playbook.bakery.restart_all().await;
    let metadata = json!({ "consensus_key": playbook.bakery.hash });
    set_block(
        &playbook.bakery,
        400,
        &json!({ "kind": "preattestation", "metadata": metadata }),
    );
    assert_loses_nothing(&playbook, 400, 10).await;

    // A small baker's own attestations are on both sides of each gap.
    attest_elsewhere(&playbook, 400..=401);
    attest_elsewhere(&playbook, 450..=450);
    assert_loses_nothing(&playbook, 450, 10).await;

    playbook.succeeds(1, "key disable $KEY").await;
    attest_elsewhere(&playbook, 452..=600);
    playbook.bakery.chain.facts().level = 611;
    playbook
        .succeeds(1, "key enroll $KEY --watermarks $CHAIN=600")
        .await;
    assert_loses_nothing(&playbook, 611, 0).await;

    // The operator stops a temporary signer, and closes its levels.
    attest_elsewhere(&playbook, 613..=700);
    playbook
        .succeeds(1, "watermarks raise $KEY --chain $CHAIN --level 700")
        .await;
    assert_loses_nothing(&playbook, 701, 0).await;
}

#[tokio::test]
async fn redundant_bakers_lose_no_level_when_they_return_at_different_times_r24() {
    let playbook = signing_cluster(Curve::Ed25519).await;
    let bakery = &playbook.bakery;
    let [first, second] = Baker::pair_for(&bakery.world, &bakery.key);
    Baker::authorize(&bakery.world, &[&first, &second]).await;

    let generation = bakery.policy().await.generation;
    let expected = bakery.chain.requests(BLOCK_RPC) + 10;

    // The second baker's own gap ends with the first baker's attestations.
    for (baker, level) in [(&first, 150), (&first, 151), (&second, 152), (&second, 153)] {
        bakery.chain.facts().level = level;
        baker
            .sign(Kind::Attestation, (level, 0), 0)
            .await
            .signature();
        playbook.attest_elsewhere(level, 0);
        bakery.wait_for_mempool_polls().await;
    }

    let has_read = || async { bakery.chain.requests(BLOCK_RPC) >= expected };
    wait_for("the lookup", PATIENCE, has_read).await.unwrap();
    bakery.wait_for_mempool_polls().await;
    assert_eq!(bakery.policy().await.generation, generation);
}

#[tokio::test]
async fn a_recovered_cluster_loses_no_level_to_its_predecessors_attestations_r24() {
    let mut playbook = signing_cluster(Curve::Ed25519).await;
    // A recovery refuses to start beside a recent attestation.
    playbook.bakery.chain.stub("blocks/100/operations/0", "[]");
    let new = super::recover(&mut playbook.bakery).await;
    // The predecessor stops before the end of the observation period, which is a gap.
    attest_elsewhere(&playbook, 101..=190);
    playbook.bakery.chain.facts().level = 200;

    let bakery = &playbook.bakery;
    for level in [201, 202] {
        bakery.chain.wait_for_requests("header", 3).await;
        bakery.wait_for_mempool_polls().await;
        for kind in [Kind::Block, Kind::Attestation] {
            let message = consensus(Curve::Ed25519, kind, CHAIN, level_round(level, 0), 0);
            sign_with_retry(&new.client(), &bakery.world.checker, &bakery.key, &message)
                .await
                .signature();
        }
    }
}
