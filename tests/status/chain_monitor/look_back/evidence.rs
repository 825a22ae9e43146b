//! R24: the cluster remembers what is unread, replaces what is lost, and is led by a node that can read.

use std::fs;

use cli::dev::message::consensus;
use serde_json::json;
use status::{Code, Severity, Status};
use test_kit::octez_node::{Fault, MockOctezNode};
use tezos::{Curve, Kind};

use super::blocks::{assert_withheld, is_withholding, request_block};
use super::{
    BLOCK_RPC, attest_elsewhere, move_head, resume, set_block, signing_cluster,
    signing_cluster_with, take_over, wait_for_first_level,
};
use crate::support::bakery::Bakery;
use crate::support::builds::previous_release;
use crate::support::playbook::Playbook;
use crate::support::restart::{restart, shut_down};
use crate::support::world::{CHAIN, quorate, rounds};

/// Returns a cluster with short logs, whose octez-node refused to serve the gap before level 150.
async fn cluster_with_unread_gap() -> Playbook {
    let playbook = signing_cluster_with(Curve::Ed25519, "snapshots.every_entries = 100").await;
    playbook.bakery.chain.facts().unstubbed_status = Some(403);
    resume(&playbook, 150).await;
    playbook
}

/// Adds so many entries that all earlier ones remain only in snapshots.
async fn purge_log(bakery: &Bakery, nodes: &[u64]) {
    for at in rounds(151).take(350) {
        let message = consensus(Curve::Ed25519, Kind::Preattestation, CHAIN, at, 0);
        let outcome = bakery.world.sign_with_retry(nodes, &bakery.key, &message);
        outcome.await.signature();
    }
}

/// Restarts a node with another line in the place of its `octez_node` setting.
async fn replace_setting(bakery: &mut Bakery, id: u64, line: &str) {
    shut_down(&mut bakery.world, id).await;
    let file = bakery.world.node(id).config();
    let old = format!("octez_node = \"{}\"", bakery.chain.head());
    let text = fs::read_to_string(&file).unwrap().replace(&old, line);
    raft_store::disk::write_atomically(&file, &[text.as_bytes()]).unwrap();
    bakery.world.start(id);
    bakery.world.ready().await;
}

#[tokio::test]
async fn an_unread_gap_survives_a_snapshot_and_a_restart_r24() {
    let mut playbook = cluster_with_unread_gap().await;
    purge_log(&playbook.bakery, &[1, 2, 3]).await;
    playbook.bakery.restart_all().await;

    let bakery = &playbook.bakery;
    assert_withheld(bakery, 151, "403").await;
    attest_elsewhere(&playbook, 141..=141);
    wait_for_first_level(bakery, 1, 181).await;
}

#[tokio::test]
#[ignore = "needs the previous release"]
async fn the_previous_release_opens_and_installs_a_snapshot_with_gaps_r34() {
    let mut playbook = cluster_with_unread_gap().await;
    let bakery = &mut playbook.bakery;
    shut_down(&mut bakery.world, 3).await;
    purge_log(bakery, &[1, 2]).await;

    bakery.world.cluster.node(3).unwrap().program = previous_release();
    bakery.world.start(3);
    bakery.world.ready().await;
    restart(&mut bakery.world, 2, &previous_release()).await;

    // The two nodes that can't see the gap now form the quorum.
    shut_down(&mut bakery.world, 1).await;
    bakery.bake(152, &[Kind::Attestation]).await;
}

#[tokio::test]
#[ignore = "needs the previous release"]
async fn an_upgrade_does_not_read_the_gaps_that_the_previous_release_stored_r34() {
    let bakery = Bakery::start_with(previous_release(), Curve::Ed25519, 100, "").await;
    let mut playbook = take_over(bakery).await;
    resume(&playbook, 150).await;
    playbook.bakery.bake(151, &[Kind::Attestation]).await;
    move_head(&playbook.bakery, 165).await;
    playbook.bakery.chain.facts().oldest_block = 150;

    for id in 1..=3 {
        restart(&mut playbook.bakery.world, id, quorate().as_ref()).await;
    }
    playbook.bakery.restart_all().await;
    request_block(&playbook.bakery, 166).await.signature();

    // A gap that ends after the upgrade counts, even after another restart.
    playbook.bakery.chain.facts().unstubbed_status = Some(403);
    resume(&playbook, 200).await;
    playbook.bakery.restart_all().await;
    assert_withheld(&playbook.bakery, 201, "403").await;
}

#[tokio::test]
async fn a_failover_after_the_blocks_of_a_clean_gap_were_pruned_costs_nothing_r24() {
    let mut playbook = signing_cluster(Curve::Ed25519).await;
    let bakery = &playbook.bakery;
    let blocks_read = bakery.chain.requests(BLOCK_RPC);
    resume(&playbook, 150).await;
    bakery.wait_for_look_back(blocks_read).await;

    bakery.chain.facts().oldest_block = 150;
    playbook.bakery.restart_all().await;
    request_block(&playbook.bakery, 151).await.signature();
}

#[tokio::test]
async fn lost_evidence_costs_one_pause_once_the_newest_blocks_are_served_r24() {
    let playbook = signing_cluster(Curve::Ed25519).await;
    let bakery = &playbook.bakery;
    let generation = bakery.policy().await.generation;

    // A snapshot import leaves some blocks missing, and others without metadata.
    bakery.chain.facts().oldest_block = 145;
    set_block(bakery, 145, &json!({ "kind": "attestation" }));
    resume(&playbook, 150).await;
    assert_withheld(bakery, 151, "or its metadata").await;
    bakery.chain.wait_for_requests(BLOCK_RPC, 150).await;
    assert_eq!(bakery.policy().await.generation, generation);

    move_head(bakery, 160).await;
    wait_for_first_level(bakery, 1, 181).await;
    bakery.wait_for_text("are no longer available").await;
    let status = bakery.status(1, |status| !is_withholding(status)).await;
    assert!(!status.cluster_screen().contains("another signer attested"));

    move_head(bakery, 180).await;
    request_block(bakery, 181).await.signature();
}

#[tokio::test]
async fn leadership_moves_to_the_node_whose_octez_node_works_r24() {
    let mut playbook = signing_cluster(Curve::Ed25519).await;
    let bakery = &mut playbook.bakery;
    let second = MockOctezNode::start(CHAIN, 150);
    second.facts().has_empty_blocks = true;
    let follower = bakery.world.followers().await[0];
    let setting = format!("octez_node = \"{}\"", second.head());
    replace_setting(bakery, follower, &setting).await;

    bakery.chain.facts().fault = Fault::Restarts;
    let is_leading = |status: &Status| status.leader.is_some_and(|id| id.0 == follower);
    bakery.status(follower, is_leading).await;
    request_block(bakery, 151).await.signature();
}

#[tokio::test]
async fn a_node_with_keys_but_without_the_setting_is_reported_and_does_not_stay_leader_r24() {
    let mut playbook = signing_cluster(Curve::Ed25519).await;
    let bakery = &mut playbook.bakery;
    for id in [1, 2] {
        replace_setting(bakery, id, "").await;
    }

    let is_reported = |status: &Status| {
        let problems = status.problems();
        let difference = problems
            .iter()
            .find(|problem| problem.code == Code::SettingsDiffer);
        difference.is_some_and(|problem| problem.severity == Severity::Soon)
    };
    bakery.status(1, is_reported).await;

    restart(&mut bakery.world, 3, quorate().as_ref()).await;
    let is_leading = |status: &Status| status.leader.is_some_and(|id| id.0 == 3);
    bakery.status(3, is_leading).await;
}
