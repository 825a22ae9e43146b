//! Tests the cluster with Taquito's remote signer client, and checks that the test vectors that
//! Taquito generates for the `tezos` and `checker` crates are up to date.

use std::fs::{self, File};
use std::io::{Seek as _, Write as _};
use std::path::Path;
use std::process::Command;

use serde::Deserialize;
use tempfile::TempDir;
use tezos::{Curve, Digest, SecretKey, Signature};

use crate::support::world::{World, attestation};

const PACKAGES: [&str; 2] = ["package.json", "package-lock.json"];
const SCRIPTS: [&str; 4] = ["sign.mjs", "cases.mjs", "octez.mjs", "chains.json"];

#[derive(Deserialize)]
struct Signed {
    message: String,
    signature: String,
}

/// For each of tz1, tz2 and tz3, taquito requests signatures for an attestation and a transaction
/// from all nodes in turn, and verifies them. A conflicting attestation must be refused.
#[tokio::test]
#[ignore = "needs Node.js and packages from npm"]
async fn taquito_signs_and_verifies_with_the_cluster() {
    let curves = [Curve::Ed25519, Curve::Secp256k1, Curve::P256];
    let directory = tokio::task::spawn_blocking(install).await.unwrap();
    let mut world = World::of(&curves).await;
    let level_round = world.next_level_round();

    let mut keys = Vec::new();
    for key in curves.map(|curve| world.key(curve)) {
        let hash = key.hash().to_string();
        let edit = ["key", "edit", &hash, "--operation", "transaction", "--yes"];
        world.quorate(1, &edit).await;
        keys.push(serde_json::json!({
            "public_key_hash": hash,
            "message": hex::encode(attestation(&key, level_round, 0)),
            "rival": hex::encode(attestation(&key, level_round, 1)),
        }));
    }

    let unknown_key = SecretKey::generate(Curve::Ed25519).unwrap();
    let urls: Vec<String> = world
        .cluster
        .nodes()
        .iter()
        .map(|node| node.signer_url())
        .collect();
    let input = serde_json::json!({
        "urls": urls, "keys": keys, "unknown": unknown_key.public_key().hash(),
    });

    let output = tokio::task::spawn_blocking(move || {
        run(
            directory.path(),
            "60",
            &["node", "sign.mjs"],
            &input.to_string(),
        )
    })
    .await
    .unwrap();

    let signed: Vec<Signed> = serde_json::from_str(&output).unwrap();
    assert_eq!(signed.len(), 6);
    for (pair, curve) in signed.chunks(2).zip(curves) {
        let key = world.key(curve);
        for entry in pair {
            let message = hex::decode(&entry.message).unwrap();
            let signature = Signature::parse(curve, &entry.signature).unwrap();
            assert!(key.verify(&message, &signature).is_ok());
        }

        let [vote, _] = pair else {
            panic!("expected an attestation and a transaction")
        };
        let message = hex::decode(&vote.message).unwrap();
        let again = world
            .sign_with_retry(&[1], &key, &message)
            .await
            .signature();
        assert_eq!(again.to_string(), vote.signature);
    }
}

#[test]
#[ignore = "needs Node.js and packages from npm"]
fn taquito_makes_the_committed_cases() {
    let generated = run(install().path(), "120", &["node", "cases.mjs"], "");
    assert!(
        generated == include_str!("../taquito/cases.json"),
        "cases.json is out of date; see tests/taquito/README.md to regenerate it"
    );
}

/// Returns a new directory with the scripts. Node.js finds the npm packages in its parent, where
/// they are installed once for each lock file.
fn install() -> TempDir {
    let version_check = [
        "-e",
        "process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)",
    ];
    let status = test_kit::command("node").args(version_check).status();
    test_kit::require("Node.js 26 or later", status.unwrap().success());

    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/taquito");
    let version = Digest::of(include_bytes!("../taquito/package-lock.json"));
    let packages = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("taquito-{version}"));
    fs::create_dir_all(&packages).unwrap();

    // Tests in other processes block here. The download's timeout bounds their wait.
    let lock = File::create(packages.join("lock")).unwrap();
    lock.lock().unwrap();
    let done = packages.join("installed");
    if !done.exists() {
        for file in PACKAGES {
            fs::copy(source.join(file), packages.join(file)).unwrap();
        }
        let mut npm = test_kit::command("npm");
        npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]);
        test_kit::download("taquito from npm", npm.current_dir(&packages));
        File::create(done).unwrap();
    }

    let directory = TempDir::new_in(&packages).unwrap();
    for file in SCRIPTS {
        fs::copy(source.join(file), directory.path().join(file)).unwrap();
    }
    directory
}

/// Runs a command for at most `seconds`, and returns its output.
fn run(directory: &Path, seconds: &str, command: &[&str], input: &str) -> String {
    let mut stdin = tempfile::tempfile().unwrap();
    stdin.write_all(input.as_bytes()).unwrap();
    stdin.rewind().unwrap();

    // `--foreground` keeps the command in the test's process group, so both are killed together.
    let output = Command::new("timeout")
        .args(["--foreground", "--verbose", "--kill-after=5", seconds])
        .args(command)
        .current_dir(directory)
        .stdin(stdin)
        .output()
        .unwrap();

    assert!(
        output.status.success(),
        "{command:?} failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}
