//! R49: an import lifts a stop only with evidence that another signer had the key.

use std::fs;

use serde_json::json;
use test_kit::octez_node::Fault;
use tezos::{Curve, SecretKey};

use crate::support::bakery::Bakery;
use crate::support::playbook::Playbook;

const IMPORT: &str = "key enroll $KEY --watermarks $CHAIN=150";
const UNCONFIRMED: &str = "has not confirmed";

#[tokio::test]
async fn newer_watermarks_alone_lift_no_stop_r49() {
    let playbook = Playbook::start().await;
    let chain = &playbook.bakery.chain;
    playbook.succeeds(1, "key disable $KEY").await;
    chain.facts().level = 200;
    playbook.is_refused(1, IMPORT, UNCONFIRMED).await;

    playbook.attest_elsewhere(148, 0);
    chain.facts().level = 200;
    chain.facts().fault = Fault::Restarts;
    playbook.is_refused(2, IMPORT, UNCONFIRMED).await;

    // Without the recent blocks, the other signer could still be running.
    chain.facts().fault = Fault::None;
    chain.stub("blocks/195/operations/0", "<html>");
    playbook.is_refused(2, IMPORT, UNCONFIRMED).await;

    chain.facts().level = 300;
    playbook.succeeds(2, "key disable $KEY").await;
    playbook.succeeds(3, IMPORT).await;
    playbook.attest(300).await.signature();
}

#[tokio::test]
async fn losing_the_side_files_neither_weakens_a_stop_nor_reopens_its_level_r49() {
    let mut playbook = Playbook::start().await;
    playbook.detect_other_signer(110).await;

    let world = &mut playbook.bakery.world;
    for id in 1..=3 {
        world.kill(id);
    }
    for id in 1..=3 {
        for name in ["stops.json", "other-signers.json"] {
            fs::remove_file(world.node(id).data_dir().join(name)).ok();
        }
        world.start(id);
    }
    world.ready().await;

    playbook.succeeds(1, "key disable $KEY").await;
    playbook.attest_elsewhere(150, 0);
    playbook.bakery.chain.facts().level = 200;
    playbook.is_refused(2, IMPORT, "reason is unknown").await;

    playbook.wait_for_watermarks(110).await;
}

#[tokio::test]
async fn a_companion_key_follows_its_own_consensus_key_r49() {
    let playbook = Playbook {
        bakery: Bakery::start(Curve::Bls12_381, 100, "").await,
    };
    let chain = &playbook.bakery.chain;
    let [companion, unrelated] = [(); 2].map(|()| {
        SecretKey::generate(Curve::Bls12_381)
            .unwrap()
            .public_key()
            .clone()
    });
    let both = format!("$KEY --companion {companion}");
    let alone = format!("{companion} --role companion");
    let import = |keys: &str, level: u32| format!("key enroll {keys} --watermarks $CHAIN={level}");
    let disable_both = async || {
        playbook.succeeds(1, "key disable $KEY").await;
        playbook
            .succeeds(1, &format!("key disable {}", companion.hash()))
            .await;
    };
    playbook.succeeds(1, &import(&both, 99)).await;

    for (level, commands) in [
        (200, vec![both.as_str()]),
        (300, vec!["$KEY", &alone]),
        (400, vec![&alone, "$KEY"]),
    ] {
        disable_both().await;
        chain.facts().level = level + 20;
        playbook
            .is_refused(1, &import(&alone, level), UNCONFIRMED)
            .await;

        playbook.attest_elsewhere(level, 0);
        chain.facts().level = level + 20;
        for keys in commands {
            playbook.succeeds(1, &import(keys, level)).await;
        }
    }

    // With a second consensus key in the cluster, the chain must say whose companion this is.
    playbook
        .succeeds(1, &import(&unrelated.to_string(), 420))
        .await;
    disable_both().await;
    playbook.attest_elsewhere(500, 0);
    chain.facts().level = 520;
    chain.stub(
        "consensus_key",
        json!({ "active": { "pkh": playbook.bakery.hash } }),
    );
    chain.stub("companion_key", json!({ "active": null }));
    playbook
        .is_refused(1, &import(&alone, 500), UNCONFIRMED)
        .await;

    chain.stub(
        "companion_key",
        json!({ "active": { "pkh": companion.hash() } }),
    );
    playbook.succeeds(1, &import(&both, 500)).await;

    // The cluster's own attestation is no evidence.
    playbook
        .succeeds(1, &format!("key disable {}", companion.hash()))
        .await;
    playbook.attest(520).await.signature();
    playbook.attest_elsewhere(520, 0);
    chain.facts().level = 540;
    playbook
        .is_refused(1, &import(&alone, 520), UNCONFIRMED)
        .await;
}
