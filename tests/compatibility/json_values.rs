//! The JSON values that scripts for earlier releases read, with the default settings.

use cli::dev::message::consensus;
use serde_json::{Value, json};
use test_kit::wait_for;
use tezos::{Curve, Kind};

use crate::support::world::{CHAIN, PATIENCE, World, attestation};

/// Each command that prints watermarks, and where its JSON describes the first key.
const LISTINGS: [(&[&str], &str); 2] = [
    (&["key", "list", "--json"], "/keys/0/enrolled"),
    (&["watermarks", "export"], "/keys/0"),
];

/// Waits until every listing on a node shows `expected` as the signature for `kind`.
async fn assert_listed(world: &World, node: u64, kind: Kind, expected: Value) {
    for (command, pointer) in LISTINGS {
        let is_listed = async || {
            let output: Value = serde_json::from_str(&world.quorate(node, command).await).unwrap();
            let key = output.pointer(pointer).unwrap();
            assert_eq!(key["signatures"], "recorded");

            let mut watermarks = key["watermarks"].as_array().unwrap().iter();
            let watermark = watermarks.find(|watermark| watermark["kind"] == json!(kind));
            watermark.is_some_and(|watermark| watermark["signature"] == expected)
        };
        let what = format!("{command:?} on node {node} to show {expected} for {kind}");
        wait_for(&what, PATIENCE, is_listed).await.unwrap();
    }
}

#[tokio::test]
async fn a_default_key_lists_its_latest_signatures() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let at = world.next_level_round();

    let mut signatures = Vec::new();
    for kind in [Kind::Block, Kind::Preattestation, Kind::Attestation] {
        let message = consensus(key.curve(), kind, CHAIN, at, 0);
        let outcome = world.sign_with_retry(&[1], &key, &message).await;
        signatures.push((kind, outcome.signature()));
    }
    for (kind, signature) in signatures {
        assert_listed(&world, 1, kind, json!(signature)).await;
    }

    // The latest attestation also reaches the nodes that didn't handle it.
    let message = attestation(&key, world.next_level_round(), 0);
    let leader = world.leader().await;
    let signature = world
        .sign_with_retry(&[leader], &key, &message)
        .await
        .signature();
    for node in 1..=3 {
        assert_listed(&world, node, Kind::Attestation, json!(signature)).await;
    }
}
