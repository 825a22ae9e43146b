//! The automatic signature mode.

use std::fs;
use std::sync::atomic::{AtomicU32, Ordering};

use cli::dev::config::Plan;
use node::admin::{KeyPolicyReport, WatermarkReport};
use rules::state::SignatureMode;
use test_kit::wait_for;
use tezos::{Curve, PublicKey, SecretKey};

use super::migrate::import_new_key;
use crate::support::new_node::NewNode;
use crate::support::ops_port::wait_for_page;
use crate::support::world::{CHAIN, PATIENCE, World, attestation, level_round, plan};

#[tokio::test]
async fn enroll_and_apply_default_to_auto_even_after_a_node_fails() {
    let mut world = World::in_mode(&[Curve::Ed25519], "recorded").await;
    let existing = world.key(Curve::Ed25519);
    let enrolled = import_new_key(&world, Curve::P256).await;
    let applied = import_new_key(&world, Curve::Ed25519).await;

    world.kill(3);
    let message = attestation(&existing, level_round(1, 0), 0);
    world
        .sign_with_retry(&[1], &existing, &message)
        .await
        .signature();

    enroll(&world, &enrolled).await;
    let file = world.dir().join("keys.toml");
    let declare = |key| format!("[[key]]\npublic_key = \"{key}\"\nchains = {{ {CHAIN} = 7 }}\n");
    fs::write(
        &file,
        [&existing, &enrolled, &applied].map(declare).concat(),
    )
    .unwrap();
    world
        .quorate(2, &["key", "apply", file.to_str().unwrap(), "--yes"])
        .await;

    assert_eq!(
        report(&world, &existing).await.policy.signatures,
        SignatureMode::Recorded
    );
    for key in [&enrolled, &applied] {
        assert_eq!(
            report(&world, key).await.policy.signatures,
            SignatureMode::Auto
        );
        world
            .sign_with_retry(&[1], key, &attestation(key, level_round(7, 0), 0))
            .await
            .signature();
    }
}

#[tokio::test]
async fn a_recovered_key_stays_automatic_r39() {
    let mut world = World::in_mode(&[Curve::Ed25519], "auto").await;
    let backups = world.dir().join("backups");
    world
        .quorate(
            1,
            &["watermarks", "export", "--out", backups.to_str().unwrap()],
        )
        .await;
    let mut entries = fs::read_dir(backups).unwrap();
    let backup = entries.next().unwrap().unwrap().path();
    for id in 1..=3 {
        world.kill(id);
    }

    let new = NewNode::start(11, world.dir(), &world.node(1).data_dir().join("keys"), &[]).await;
    new.run_with_retry(&["cluster", "bootstrap", "--single", &new.member])
        .await;
    let first_level = format!("--first-level={CHAIN}=500");
    new.run_with_retry(&[
        "cluster",
        "recover",
        "--yes",
        &first_level,
        "--watermarks",
        backup.to_str().unwrap(),
    ])
    .await;

    let list = new.run_with_retry(&["key", "list", "--json"]).await;
    assert!(list.contains(r#""auto_signatures":"#), "{list}");
}

#[tokio::test]
async fn every_feature_is_available_while_the_version_of_a_voter_is_unknown_r36() {
    let mut world = World::in_mode(&[Curve::Ed25519], "recorded").await;
    let existing = world.key(Curve::Ed25519);
    let key = import_new_key(&world, Curve::P256).await;

    // Restarting node 1 makes it forget which version node 3 runs.
    world.kill(3);
    world.kill(1);
    world.start(1);
    let message = attestation(&existing, level_round(1, 0), 0);
    world
        .sign_with_retry(&[1], &existing, &message)
        .await
        .signature();

    enroll(&world, &key).await;
    assert_eq!(
        report(&world, &key).await.policy.signatures,
        SignatureMode::Auto
    );

    let hash = key.hash().to_string();
    let authorize = || {
        format!(
            "--authorized-key={}",
            SecretKey::generate(Curve::Ed25519).unwrap().public_key()
        )
    };
    let add_bakers = ["key", "edit", &hash, &authorize(), &authorize(), "--yes"];
    world.quorate(1, &add_bakers).await;
    wait_for_page(&world, 1, "/nodes", r#""active_log_format":4"#).await;
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn an_automatic_key_moves_into_a_token_without_an_edit_r31() {
    let plan = Plan {
        signatures: Some("auto"),
        tokens: vec![1, 2, 3],
        ..plan(&[Curve::Ed25519])
    };
    let mut world = World::create(plan, |_node| {}).await;

    let secret = SecretKey::generate(Curve::P256).unwrap();
    let key = secret.public_key();
    let file = world.dir().join("secret");
    fs::write(&file, &*secret.reveal()).unwrap();
    let import = |keystore| {
        [
            "key",
            "import",
            "--file",
            file.to_str().unwrap(),
            "--keystore",
            keystore,
        ]
    };
    for id in 1..=3 {
        world.quorate(id, &import("1")).await;
    }
    enroll(&world, key).await;

    let level = AtomicU32::new(1);
    sign_until(&world, key, &level, SignatureMode::Deterministic).await;

    // Move the key from its file into the token, one node at a time.
    for id in 1..=3 {
        world.quorate(id, &import("2")).await;
        let data_dir = world.node(id).data_dir();
        fs::remove_file(data_dir.join(format!("keys/{}.key", key.hash()))).unwrap();

        world.kill(id);
        world.start(id);
        world.ready().await;
        world
            .wait_until_can_sign(id, std::slice::from_ref(key))
            .await;
        sign_until(&world, key, &level, SignatureMode::Recorded).await;
    }

    assert_eq!(report(&world, key).await.generation, 1);
}

/// Signs new levels until one is granted in `mode`. Every node must return the same signature for
/// each.
async fn sign_until(world: &World, key: &PublicKey, level: &AtomicU32, mode: SignatureMode) {
    let sign = || async {
        let next_level = level.fetch_add(1, Ordering::Relaxed);
        let message = attestation(key, level_round(next_level, 0), 0);
        let signature = world.sign_with_retry(&[1], key, &message).await.signature();
        for id in [2, 3] {
            assert_eq!(
                world
                    .sign_with_retry(&[id], key, &message)
                    .await
                    .signature(),
                signature
            );
        }

        let watermarks = report(world, key).await.watermarks;
        let is_recorded = watermarks
            .iter()
            .any(WatermarkReport::has_recorded_signature);
        if is_recorded == (mode == SignatureMode::Recorded) {
            Ok(())
        } else {
            Err(format!("{watermarks:?}"))
        }
    };
    wait_for(&format!("a signature in mode {mode:?}"), PATIENCE, sign)
        .await
        .unwrap();
}

async fn enroll(world: &World, key: &PublicKey) {
    let key = key.to_string();
    let args = ["key", "enroll", &key, "--any-chain-from=0", "--yes"];
    world.quorate(1, &args).await;
}

async fn report(world: &World, key: &PublicKey) -> KeyPolicyReport {
    let reports = world.cluster.key_reports(1).await.unwrap();
    reports
        .into_iter()
        .find(|report| report.public_key == *key)
        .unwrap()
        .enrolled
        .unwrap()
}
