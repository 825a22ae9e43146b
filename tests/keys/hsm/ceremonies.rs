//! Copies, imports and seals keys with three SoftHSM tokens.

use std::fs;
use std::path::{Path, PathBuf};

use cli::dev::message::consensus;
use rules::NodeId;
use test_kit::wait_for;
use tezos::{Curve, Kind, PublicKey};
use tokio::process::Command;

use crate::support::ceremony::{Ceremony, PASSWORD, PIN};
use crate::support::registration::assert_proves_registration;
use crate::support::stopped_node::softhsm;
use crate::support::world::{CHAIN, Outcome, PATIENCE, World, quorate};

async fn sign_via_each_node(world: &mut World, key: &PublicKey) {
    for id in 1..=3 {
        let level_round = world.next_level_round();
        let message = consensus(key.curve(), Kind::Attestation, CHAIN, level_round, 0);
        world
            .sign_with_retry(&[id], key, &message)
            .await
            .signature();
    }
}

fn collect_files(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect_files(&path, files);
        } else {
            files.push(path);
        }
    }
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn copied_imported_and_sealed_keys_sign_on_three_hsms() {
    let module = softhsm();
    let mut world = World::of(&[Curve::Ed25519]).await;
    let ceremony = Ceremony::new(&world);
    ceremony.run(&mut world, &module).await;

    let copied = fs::read_to_string(ceremony.dir.join("key")).unwrap();
    let reports = world.cluster.key_reports(1).await.unwrap();
    let copied = reports
        .into_iter()
        .find(|report| report.public_key_hash.to_string() == copied.trim())
        .unwrap()
        .public_key;
    assert_eq!(copied.curve(), Curve::P256);

    let companion = ceremony.companion.public_key().clone();
    let keys = [
        copied,
        companion.clone(),
        ceremony.offline.public_key().clone(),
        ceremony.consensus.public_key().clone(),
    ];
    for key in &keys {
        sign_via_each_node(&mut world, key).await;
        assert_proves_registration(&world, 2, key).await;
    }

    let hash = ceremony.consensus.public_key().hash().to_string();
    let proof = world.quorate(2, &["key", "prove-possession", &hash]).await;
    assert!(proof.starts_with("BLsig"), "{proof}");

    // Secret keys are in locked memory.
    let pid = world.cluster.nodes()[0].pid().unwrap();
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let locked = status.lines().find(|line| line.starts_with("VmLck:"));
    assert!(!locked.unwrap().ends_with("\t       0 kB"), "{status}");

    // A companion key signs attestations only.
    let level_round = world.next_level_round();
    let block = consensus(Curve::Bls12_381, Kind::Block, CHAIN, level_round, 0);
    let refused = world.sign_with_retry(&[1], &companion, &block).await;
    std::assert_matches!(refused, Outcome::Refused(403, _));

    assert_no_secret_leaked(&world, &ceremony);
    replace_a_sealed_file(&mut world, &keys, &companion).await;
    start_before_the_token(&mut world, &keys).await;
}

/// Checks that no PIN and no secret was printed, and that no secret is on the disk (R32).
fn assert_no_secret_leaked(world: &World, ceremony: &Ceremony) {
    let output = ceremony.output();
    assert!(
        !output.contains(PASSWORD) && !output.contains(PIN),
        "{output}"
    );

    let mut files = Vec::new();
    collect_files(world.dir(), &mut files);
    for path in files {
        let bytes = fs::read(&path).unwrap_or_default();
        for (name, secret) in ceremony.secrets() {
            let encoded = secret.reveal();
            let raw = secret.to_raw();
            let contains = |part: &[u8]| test_kit::contains(&bytes, part);
            assert!(
                !contains(encoded.as_bytes()) && !contains(raw.as_slice()),
                "{} holds the secret {name}",
                path.display()
            );
        }
    }
}

/// Checks that a node can't open another node's sealed file, but still signs with its other keys
/// (R41).
async fn replace_a_sealed_file(world: &mut World, keys: &[PublicKey], companion: &PublicKey) {
    let sealed = |id: u64| {
        let config = world.node(id).config();
        let name = format!("{}.sealed", companion.hash());
        config.parent().unwrap().join("hsm/sealed").join(name)
    };
    fs::copy(sealed(3), sealed(2)).unwrap();
    world.kill(2);
    world.start(2);
    wait_for_usable_keys(world, 2, keys, [true, false, true, true]).await;

    let check = Command::new(quorate())
        .args(["key", "check", "--config"])
        .arg(world.node(2).config())
        .output()
        .await
        .unwrap();
    let rows = String::from_utf8_lossy(&check.stdout);
    assert!(
        !check.status.success() && rows.contains("n2  cannot sign"),
        "{rows}"
    );

    // The other nodes report the reason too.
    let reason = format!("{}.sealed: decryption", companion.hash());
    let reports_reason = || async {
        let (_, output) = world.run_command(1, &["key", "check"]).await;
        if output.contains("  n2: ") && output.contains(&reason) {
            Ok(())
        } else {
            Err(output)
        }
    };
    wait_for(
        "node 2 to report why it cannot sign",
        PATIENCE,
        reports_reason,
    )
    .await
    .unwrap();
}

/// Checks that a node opens the sealed keys when its HSM starts late (R28).
async fn start_before_the_token(world: &mut World, keys: &[PublicKey]) {
    let config = world.node(3).config();
    let tokens = config.parent().unwrap().join("hsm/tokens");
    let hidden = tokens.with_file_name("away");
    world.kill(3);
    fs::rename(&tokens, &hidden).unwrap();
    world.start(3);

    let log = world.node(3).log();
    let tried = || async {
        let text = fs::read_to_string(&log).unwrap_or_default();
        text.contains("cannot open the sealed keys; trying again")
    };
    wait_for(
        "the first attempt to open the sealed files",
        PATIENCE,
        tried,
    )
    .await
    .unwrap();
    wait_for_usable_keys(world, 3, keys, [false; 4]).await;

    fs::rename(&hidden, &tokens).unwrap();
    wait_for_usable_keys(world, 3, keys, [true; 4]).await;
}

/// Waits until a node's ability to sign with each of `keys` matches `expected`.
async fn wait_for_usable_keys(world: &World, id: u64, keys: &[PublicKey], expected: [bool; 4]) {
    let poll = || async {
        let status = world
            .cluster
            .status(id)
            .await
            .map_err(|error| error.to_string())?;
        let own = status
            .nodes
            .iter()
            .find(|node| node.id == NodeId(id))
            .unwrap();
        let can_sign: Vec<bool> = keys
            .iter()
            .map(|key| own.can_sign.get(&key.hash()).copied().unwrap_or_default())
            .collect();

        // A node that has not opened its state reports no keys.
        if can_sign == expected && own.can_sign.len() == 5 {
            Ok(())
        } else {
            Err(format!("node {id} can sign: {can_sign:?}"))
        }
    };
    wait_for("the keys of the node", PATIENCE, poll)
        .await
        .unwrap();
}
