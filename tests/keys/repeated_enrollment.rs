//! A script can repeat `quorate key enroll`, however it sets the first level.

use node::admin::KeyPolicyReport;
use test_kit::octez_node::{Fault, MockOctezNode};
use tezos::{Curve, PublicKey};

use super::migrate::import_new_key;
use crate::support::world::{CHAIN, World};

#[tokio::test]
async fn a_repeated_enrollment_succeeds_and_changes_nothing() {
    let (world, octez_node) = start().await;

    for first_level in [
        String::new(),
        format!("--head {}", octez_node.head()),
        format!("--chain {CHAIN}=505"),
        "--any-chain-from 505".to_owned(),
        format!("--watermarks {CHAIN}=490/0"),
        format!("--watermarks {CHAIN}=490 --head {}", octez_node.head()),
    ] {
        let key = import_new_key(&world, Curve::Ed25519).await;
        let enroll = format!("enroll {key} --operation failing_noop --ballot none {first_level}");
        run(&world, &enroll).await.unwrap();
        assert_changes_nothing(&world, &key, &enroll).await;

        // The advice to allow votes changes the policy, and resuming the key raises its first level.
        let hash = key.hash();
        let allow_votes = format!("edit {hash} --add-operation ballot --add-ballot yay");
        run(&world, &allow_votes).await.unwrap();
        run(&world, &format!("disable {hash}")).await.unwrap();
        let error = run(&world, &enroll).await.unwrap_err();
        assert!(error.contains("quorate key enable"), "{enroll}: {error}");
        octez_node.facts().level += 1;
        run(&world, &format!("enable {hash}")).await.unwrap();

        octez_node.facts().fault = Fault::Restarts;
        assert_changes_nothing(&world, &key, &enroll).await;
        octez_node.facts().fault = Fault::None;
    }
}

#[tokio::test]
async fn an_enrollment_that_asks_for_something_else_is_not_a_repetition() {
    let (world, _octez_node) = start().await;
    let key = import_new_key(&world, Curve::Ed25519).await;
    let hash = key.hash();
    run(&world, &format!("enroll {key}")).await.unwrap();

    // Nothing can have raised the first level yet, so a lower one corrects a mistake.
    assert_is_refused(&world, &key, &format!("--chain {CHAIN}=529"), "530 ->").await;

    let allow_transfers = format!("edit {hash} --add-operation transaction");
    run(&world, &allow_transfers).await.unwrap();
    for (options, difference) in [
        ("--kind attestation".to_owned(), "kinds:"),
        ("--operation failing_noop".to_owned(), "transaction ->"),
        (format!("--authorized-key {key}"), "authorized keys:"),
        (format!("--chain {CHAIN}=531"), "level 531"),
        ("--chain mainnet=1".to_owned(), "chains:"),
        ("--any-chain-from 1".to_owned(), "chains:"),
        ("--head mainnet=127.0.0.1:9".to_owned(), "but not on"),
        (format!("--watermarks {CHAIN}=540"), "key disable"),
        ("--generation 0".to_owned(), "generation 2 instead of 0"),
    ] {
        assert_is_refused(&world, &key, &options, difference).await;
    }
}

#[tokio::test]
async fn a_repeated_enrollment_adds_the_keys_that_an_interrupted_one_missed() {
    let (world, octez_node) = start().await;
    let consensus = import_new_key(&world, Curve::Bls12_381).await;
    let companion = import_new_key(&world, Curve::Bls12_381).await;
    run(&world, &format!("enroll {consensus}")).await.unwrap();
    let before = enrolled(&world, &consensus).await;

    octez_node.facts().level = 510;
    let enroll = format!("enroll {consensus} --companion {companion}");
    run(&world, &enroll).await.unwrap();

    assert_eq!(enrolled(&world, &consensus).await, before);
    let chains = enrolled(&world, &companion).await.policy.chains;
    assert_eq!(chains.first_level(CHAIN).unwrap().get(), 540);
    assert_changes_nothing(&world, &companion, &enroll).await;
}

async fn start() -> (World, MockOctezNode) {
    let octez_node = MockOctezNode::start(CHAIN, 500);
    let settings = format!("octez_node = \"{}\"", octez_node.head());
    let world = World::with_later(&[Curve::Ed25519], &settings).await;
    (world, octez_node)
}

/// Runs `quorate key` on the leader, whose keys are never out of date.
async fn run(world: &World, line: &str) -> Result<String, String> {
    let line = format!("key {line} --yes");
    let args = Vec::from_iter(line.split_whitespace());
    let (succeeded, output) = world.run_command(world.leader().await, &args).await;
    if succeeded { Ok(output) } else { Err(output) }
}

async fn assert_changes_nothing(world: &World, key: &PublicKey, command: &str) {
    let before = enrolled(world, key).await;
    let output = run(world, command).await.unwrap();

    assert!(output.contains("nothing to change"), "{command}: {output}");
    assert!(!output.contains("observation"), "{command}: {output}");
    assert_eq!(enrolled(world, key).await, before, "{command}");
}

async fn assert_is_refused(world: &World, key: &PublicKey, options: &str, difference: &str) {
    let before = enrolled(world, key).await;
    let command = format!("enroll {key} {options}");
    let error = run(world, &command).await.unwrap_err();

    assert!(error.contains(difference), "{options}: {error}");
    assert!(!error.contains("observation"), "{options}: {error}");
    assert_eq!(enrolled(world, key).await, before, "{options}");
}

async fn enrolled(world: &World, key: &PublicKey) -> KeyPolicyReport {
    let leader = world.leader().await;
    let reports = world.cluster.key_reports(leader).await.unwrap();
    let report = reports.into_iter().find(|report| report.public_key == *key);
    report.unwrap().enrolled.unwrap()
}
