//! `quorate key enroll` defaults `--head` to the `octez_node` in node.toml.

use test_kit::octez_node::MockOctezNode;
use tezos::{Curve, PublicKey};

use super::migrate::import_new_key;
use crate::support::head_server::{block_header, start_octez_node};
use crate::support::terminal::Terminal;
use crate::support::world::{CHAIN, World, attestation, level_round};

#[tokio::test]
async fn enroll_starts_30_levels_above_the_configured_octez_node() {
    let configured = MockOctezNode::start(CHAIN, 500);
    let world = start(&configured.url).await;
    let key = import_new_key(&world, Curve::Ed25519).await;

    enroll(&world, &key, &[]).await.unwrap();
    assert_eq!(first_level(&world, &key).await, Some(530));

    let too_early = attestation(&key, level_round(529, 0), 0);
    world
        .sign_with_retry(&[1], &key, &too_early)
        .await
        .conflict();
}

#[tokio::test]
async fn enroll_options_override_the_configured_octez_node() {
    let configured = MockOctezNode::start(CHAIN, 500);
    let other = MockOctezNode::start(CHAIN, 510);
    let world = start(&configured.url).await;

    for (option, expected) in [
        (format!("--head={CHAIN}={}", other.url), 540),
        (format!("--head={}", other.url), 540),
        (format!("--chain={CHAIN}=505"), 505),
        ("--any-chain-from=506".to_owned(), 506),
        (format!("--watermarks={CHAIN}=490/0"), 490),
    ] {
        let key = import_new_key(&world, Curve::Ed25519).await;
        enroll(&world, &key, &[&option]).await.unwrap();
        assert_eq!(first_level(&world, &key).await, Some(expected), "{option}");
    }
}

#[tokio::test]
async fn enroll_fails_if_the_configured_octez_node_is_not_synced() {
    let world = start(&start_octez_node(block_header("now"), "unsynced")).await;
    let key = import_new_key(&world, Curve::Ed25519).await;

    let error = enroll(&world, &key, &[]).await.unwrap_err();
    assert!(error.contains("not synced"), "{error}");
    assert_eq!(first_level(&world, &key).await, None);
}

#[tokio::test]
async fn enroll_needs_a_first_level_if_no_octez_node_is_configured() {
    let world = World::of(&[Curve::Ed25519]).await;
    let key = import_new_key(&world, Curve::Ed25519).await;

    let error = enroll(&world, &key, &[]).await.unwrap_err();
    assert!(error.contains("no first level"), "{error}");
    assert_eq!(first_level(&world, &key).await, None);
}

#[tokio::test]
async fn enroll_without_a_first_level_leaves_a_disabled_key_alone() {
    let configured = MockOctezNode::start(CHAIN, 500);
    let world = start(&configured.url).await;
    let key = import_new_key(&world, Curve::Ed25519).await;
    let hash = key.hash().to_string();

    let chain = format!("--chain={CHAIN}=505");
    enroll(&world, &key, &[&chain]).await.unwrap();
    world.quorate(1, &["key", "disable", &hash, "--yes"]).await;

    let error = enroll(&world, &key, &[]).await.unwrap_err();
    assert!(error.contains("quorate key enable"), "{error}");
    assert_eq!(first_level(&world, &key).await, Some(505));
}

#[tokio::test]
async fn enroll_starts_the_observation_period_after_its_prompt() {
    let configured = MockOctezNode::start(CHAIN, 500);
    let world = start(&configured.url).await;
    let key = import_new_key(&world, Curve::Ed25519).await;

    let enroll = format!("key enroll {}", key.hash());
    let terminal = Terminal::on_node(&world, 1, &enroll).play("... continue:");

    configured.facts().level = 540;
    terminal.exits_with(0, "«yes» ...");
    assert_eq!(first_level(&world, &key).await, Some(570));
}

async fn start(octez_node_url: &str) -> World {
    let settings = format!("octez_node = \"{CHAIN}={octez_node_url}\"");
    World::with_later(&[Curve::Ed25519], &settings).await
}

async fn enroll(world: &World, key: &PublicKey, options: &[&str]) -> Result<(), String> {
    let hash = key.hash().to_string();
    let command = [&["key", "enroll", &hash, "--yes"], options].concat();
    let (succeeded, output) = world.run_command(1, &command).await;
    if succeeded { Ok(()) } else { Err(output) }
}

async fn first_level(world: &World, key: &PublicKey) -> Option<u32> {
    let reports = world
        .cluster
        .key_reports(world.leader().await)
        .await
        .unwrap();
    let report = reports
        .into_iter()
        .find(|report| report.public_key == *key)?;
    Some(report.enrolled?.policy.chains.first_level(CHAIN)?.get())
}
