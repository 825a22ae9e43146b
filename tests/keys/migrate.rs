//! Migration from and to other signers: watermark import and export, and the checks that keep a key
//! from being enrolled unsafely (R42).

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, SystemTime};

use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use node::admin::WatermarkExport;
use serde_json::{Value, json};
use tezos::{Curve, PublicKey};
use tokio::net::TcpListener;

use crate::support::head_server::{block_header, serve, start_https_redirect, start_octez_node};
use crate::support::world::{CHAIN, Outcome, World, attestation, level_round};

/// Imports a new key on every node.
pub(crate) async fn import_new_key(world: &World, curve: Curve) -> PublicKey {
    let secret = tezos::SecretKey::generate(curve).unwrap();
    let file = world.dir().join("secret");
    fs::write(&file, &*secret.reveal()).unwrap();

    for id in 1..=3 {
        world
            .quorate(id, &["key", "import", "--file", file.to_str().unwrap()])
            .await;
    }
    secret.public_key().clone()
}

/// Makes the files older than a minute, because an import refuses newer ones.
pub(crate) fn backdate_files(dir: &Path) {
    for file in fs::read_dir(dir).unwrap() {
        let file = File::options().write(true).open(file.unwrap().path());
        let before = SystemTime::now() - Duration::from_mins(2);
        file.unwrap().set_modified(before).unwrap();
    }
}

async fn attest(world: &World, key: &PublicKey, level: u32, round: u32) -> Outcome {
    let message = attestation(key, level_round(level, round), 0);
    world.sign_with_retry(&[2], key, &message).await
}

/// Returns the watermark of the key from a file of octez-signer.
fn octez_watermark(directory: &Path, name: &str, key: &PublicKey) -> Value {
    let text = fs::read_to_string(directory.join(name)).unwrap();
    let file: Value = serde_json::from_str(&text).unwrap();
    let watermark = file.pointer(&format!("/{CHAIN}/{}", key.hash()));
    watermark.unwrap().clone()
}

/// Runs a command that must fail on the first node. Returns its error message.
async fn run_failing(world: &World, args: &[&str]) -> String {
    let output = world.node(1).run(args).await;
    output.unwrap_err().to_string()
}

/// Imports octez-signer's watermarks, signs, exports, and imports the export again. Also covers
/// R25.
#[tokio::test]
async fn watermarks_move_from_octez_signer_and_back_r42() {
    round_trip_watermarks(false).await;
}

#[tokio::test]
async fn a_recorded_signature_moves_back_to_octez_signer_r42() {
    round_trip_watermarks(true).await;
}

async fn round_trip_watermarks(is_recorded: bool) {
    let world = World::of(&[Curve::Ed25519]).await;
    let key = import_new_key(&world, Curve::Ed25519).await;
    let hash = key.hash().to_string();

    let old_signer_dir = crate::support::world::directory();
    let old = old_signer_dir.path();
    for kind in ["block", "preattestation", "attestation"] {
        let watermark = json!({ "level": 500, "round": 1, "hash": "24".repeat(32) });
        let file = json!({ CHAIN.to_string(): { &hash: watermark } });
        fs::write(
            old.join(format!("{kind}_high_watermarks")),
            file.to_string(),
        )
        .unwrap();
    }

    let public_key = key.to_string();
    let files = format!("octez:{}", old.display());
    let mut enroll = vec![
        "key",
        "enroll",
        &public_key,
        "--watermarks",
        &files,
        "--yes",
    ];
    if is_recorded {
        enroll.push("--signatures=recorded");
    }

    // Each of the three watermark files was modified too recently.
    let output = run_failing(&world, &enroll).await;
    assert_eq!(
        output
            .matches("the old signer may still be running")
            .count(),
        3
    );

    backdate_files(old);
    world.quorate(1, &enroll).await;
    let output = world.quorate(1, &enroll).await;
    assert!(output.contains("nothing to change"));

    attest(&world, &key, 500, 1).await.conflict();
    attest(&world, &key, 500, 2).await.signature();
    let last = attest(&world, &key, 501, 0).await.signature();

    world.quorate(1, &["key", "disable", &hash, "--yes"]).await;
    let out = old.to_str().unwrap();
    let export = [
        "watermarks",
        "export",
        &hash,
        "--format=octez",
        "--out",
        out,
    ];
    world.quorate(1, &export).await;

    let vote = octez_watermark(old, "attestation_high_watermarks", &key);
    assert_eq!((&vote["level"], &vote["round"]), (&501.into(), &0.into()));
    assert_eq!(vote["signature"], json!(last));
    let block = octez_watermark(old, "block_high_watermarks", &key);
    assert_eq!((&block["level"], &block["round"]), (&500.into(), &1.into()));

    // A new cluster that imports the export has the same watermarks, but can't serve retries.
    let watermarks = async |world: World| {
        let mut reports = world.cluster.key_reports(1).await.unwrap().into_iter();
        let report = reports.find(|report| report.public_key == key).unwrap();
        report.enrolled.unwrap().watermarks
    };
    let mut expected = watermarks(world).await;
    for watermark in &mut expected {
        watermark.closed = true;
        watermark.digest = None;
        watermark.signature = None;
        watermark.signature_remembered = false;
    }

    let world = World::of(&[Curve::Ed25519]).await;
    backdate_files(old);
    world.quorate(1, &enroll).await;
    assert_eq!(watermarks(world).await, expected);
}

#[tokio::test]
async fn a_key_is_not_enrolled_while_its_old_signer_may_run_r42() {
    let world = World::of(&[Curve::Ed25519]).await;
    let key = import_new_key(&world, Curve::Ed25519).await;
    let hash = key.hash().to_string();
    let chain = format!("{CHAIN}=7");

    let response = Json(json!({ "public_key": key }));
    let serving = serve(Router::new().route(&format!("/a/keys/{hash}"), get(response))).await;
    let unauthorized = serve(Router::new().fallback(StatusCode::UNAUTHORIZED)).await;
    let hanging = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let enroll = async |old: &str| {
        let args = [
            "key",
            "enroll",
            &hash,
            "--chain",
            &chain,
            "--yes",
            "--override-stop",
            "--old-signer",
            old,
        ];
        world.run_command(1, &args).await
    };

    for (old, expected) in [
        (format!("{serving}/a"), "still serving"),
        (format!("{serving}/a/{hash}"), "still serving"),
        (
            format!("{serving}/a/").replace("//", "//me:hunter2@"),
            "still serving",
        ),
        (unauthorized, "did not report which keys"),
        (hanging.local_addr().unwrap().to_string(), "cannot tell"),
    ] {
        let (succeeded, output) = enroll(&old).await;
        assert!(!succeeded && output.contains(expected), "{old}: {output}");
        assert!(!output.contains("hunter2"), "{output}");
    }

    // A signer that doesn't serve the key can keep running, and this cluster can reuse the old
    // port.
    for old in [serving, format!("http://127.0.0.1:{}", world.port(1))] {
        let (succeeded, output) = enroll(&old).await;
        assert!(succeeded, "{output}");
        world.quorate(1, &["key", "disable", &hash, "--yes"]).await;
    }
}

#[tokio::test]
async fn a_key_without_watermarks_starts_above_the_head() {
    let synced = start_octez_node(block_header("now"), "synced");
    let settings = format!("octez_node = '{CHAIN}={synced}'");
    let world = World::with_later(&[Curve::Ed25519], &settings).await;
    let key = import_new_key(&world, Curve::Ed25519).await;
    let hash = key.hash().to_string();

    let behind = start_octez_node(block_header("now"), "unsynced");
    let old = start_octez_node(block_header("2 minutes ago"), "synced");
    let ahead = start_octez_node(block_header("next year"), "synced");
    let mut oversized = block_header("now");
    oversized["context"] = "0".repeat(1 << 20).into();
    let oversized = start_octez_node(oversized, "synced");
    let no_node = format!("http://127.0.0.1:{}", world.port(1));

    for (head, expected) in [
        (format!("mainnet={synced}"), "is on chain"),
        (format!("{CHAIN}={behind}"), "is not synced"),
        (format!("{CHAIN}={old}"), "this machine's clock"),
        (format!("{CHAIN}={ahead}"), "this machine's clock"),
        (format!("{CHAIN}={oversized}"), "length limit exceeded"),
        (format!("{CHAIN}={no_node}"), "unexpected response"),
        ("http://127.0.0.1:1".to_owned(), "cannot reach octez-node"),
        (start_https_redirect().await, "use https://127.0.0.1:1"),
    ] {
        let output = run_failing(&world, &["key", "enroll", &hash, "--head", &head, "--yes"]).await;
        assert!(output.contains(expected), "{output}");
    }

    let head = format!("{CHAIN}={synced}");
    world
        .quorate(1, &["key", "enroll", &hash, "--head", &head, "--yes"])
        .await;
    let refusal = attest(&world, &key, 529, 0).await.conflict();
    assert!(refusal.contains("530"), "{refusal}");
    attest(&world, &key, 530, 0).await.signature();
}

/// An export from a follower contains everything that the leader has committed. Exporting for
/// octez-signer is refused while a key is enabled, because both signers could then sign with it.
#[tokio::test]
async fn an_export_is_confirmed_and_has_no_enabled_key_r42() {
    let mut world = World::in_mode(&[Curve::P256], "recorded").await;
    let key = world.key(Curve::P256);

    for _ in 0..5 {
        let at = world.next_level_round();
        let signature = world
            .sign_with_retry(&[1], &key, &attestation(&key, at, 0))
            .await
            .signature();

        for id in 1..=3 {
            let text = world.quorate(id, &["watermarks", "export"]).await;
            let watermarks: WatermarkExport = serde_json::from_str(&text).unwrap();
            assert!(watermarks.confirmed);

            let [exported] = &watermarks.keys[..] else {
                panic!("{text}")
            };
            let [watermark] = &exported.enrolled.watermarks[..] else {
                panic!("{text}")
            };
            assert_eq!(
                (watermark.level, watermark.round),
                (at.level, at.round),
                "node {id}"
            );
            assert_eq!(watermark.signature.as_ref(), Some(&signature), "node {id}");
        }
    }

    let out = world.dir().join("out").display().to_string();
    let octez = ["watermarks", "export", "--format", "octez", "--out", &out];
    let output = run_failing(&world, &octez).await;
    assert!(output.contains("still enabled"), "{output}");
    assert!(!Path::new(&out).exists());

    world
        .quorate(1, &["key", "disable", &key.hash().to_string(), "--yes"])
        .await;
    world.quorate(3, &octez).await;
    let vote = octez_watermark(Path::new(&out), "attestation_high_watermarks", &key);
    assert_eq!(vote["level"], 5);
    assert!(vote["signature"].as_str().unwrap().starts_with("p2sig"));
}
