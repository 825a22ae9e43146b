//! Tests that a node with an octez-node configured refuses levels far above the chain head.

use test_kit::wait_for;
use tezos::Curve;

use crate::support::head_server::{block_header, start_https_redirect, start_octez_node};
use crate::support::ops_port::wait_for_metric;
use crate::support::raw;
use crate::support::world::{CHAIN, PATIENCE, World, attestation, level_round};

#[tokio::test]
async fn a_level_far_above_the_head_is_refused() {
    let url = start_octez_node(block_header("now"), "synced");
    let settings = format!("octez_node = \"{CHAIN}={url}\"");
    let world = World::with_later(&[Curve::Ed25519], &settings).await;
    for id in 1..=3 {
        wait_for_metric(&world, id, "quorate_chain_head_level 500").await;
    }

    let key = world.key(Curve::Ed25519);
    let message = |level| attestation(&key, level_round(level, 0), 0);
    let refused = world.try_sign(&[2], &key, &message(601)).await.conflict();
    assert!(refused.contains("far above the head"), "{refused}");

    world.try_sign(&[2], &key, &message(600)).await.signature();
}

/// A head that might be stale must not affect what is signed.
#[tokio::test]
async fn a_node_signs_as_before_if_its_octez_node_is_behind() {
    let url = start_octez_node(block_header("now"), "unsynced");
    let settings = format!("octez_node = \"{CHAIN}={url}\"");
    let world = World::with_later(&[Curve::Ed25519], &settings).await;
    let key = world.key(Curve::Ed25519);
    let message = attestation(&key, level_round(601, 0), 0);

    world.try_sign(&[1], &key, &message).await.signature();
    wait_for_metric(&world, 1, "quorate_chain_head_level 0").await;
}

#[tokio::test]
async fn settings_that_never_worked_are_reported() {
    let url = start_https_redirect().await;
    let settings =
        format!("octez_node = \"{url}\"\npower = {{ file = \"gone\" }}\nlog.level = \"verbose\"");
    let world = World::with_later(&[Curve::Ed25519], &settings).await;

    let reported = async || {
        let log = std::fs::read_to_string(world.node(1).log()).unwrap();
        let (_, status) = world.run_command(1, &["cluster", "status"]).await;
        let page = raw::exchange(world.node(1).ports().ops, &raw::get("/")).await;
        let parts = [
            "octez-node is unavailable",
            "use https://",
            "setting power",
            "setting log.level",
        ];
        for text in [log, status, page.body] {
            if !parts.iter().all(|part| text.contains(part)) {
                return Err(text);
            }
        }
        Ok(())
    };
    wait_for("the warnings", PATIENCE, reported).await.unwrap();

    let (valid, output) = world.run_command(1, &["config", "check"]).await;
    assert!(!valid && output.contains("is not a log level"), "{output}");
}
