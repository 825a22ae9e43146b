//! P5: a node whose data cannot be trusted stops. It never assumes that nothing was signed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use cli::dev::ports::Ports;
use rules::NodeId;
use status::NodeReport;
use test_kit::wait_for;
use tezos::{Curve, Kind, LevelRound, PublicKey};

use crate::support::world::{Outcome, PATIENCE, World, attestation, quorate};

fn run_until_exit(world: &World, id: u64) -> Output {
    let mut command = Command::new(quorate());
    let command = command.args(["node", "--config"]);
    command.arg(world.node(id).config()).output().unwrap()
}

fn data_dir(world: &World, id: u64) -> PathBuf {
    world.node(id).data_dir()
}

/// Asserts that a node exits with `code` and an error that names its directory. Returns the error.
fn assert_start_fails(world: &World, id: u64, code: i32) -> String {
    let output = run_until_exit(world, id);

    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{stderr}");
    let directory = data_dir(world, id);
    assert!(
        stderr.contains(&directory.display().to_string()),
        "{stderr}"
    );
    stderr
}

/// Signs a message, and waits until these nodes have its watermark.
/// Returns the level and round, and the message.
async fn sign_and_replicate(
    world: &mut World,
    key: &PublicKey,
    ids: &[u64],
) -> (LevelRound, Vec<u8>) {
    let level_round = world.next_level_round();
    let message = attestation(key, level_round, 0);
    world.sign_with_retry(ids, key, &message).await.signature();

    for id in ids {
        world
            .wait_for_watermark(*id, key, Kind::Attestation, level_round)
            .await;
    }
    (level_round, message)
}

/// R9, R40. The data directory is missing, empty, incomplete or in use.
#[tokio::test]
async fn a_node_needs_its_own_data_directory() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let directory = data_dir(&world, 3);
    assert_second_process_fails(&world, 3);

    world.kill(3);
    let moved = world.dir().join("away");
    fs::rename(&directory, &moved).unwrap();
    let stderr = assert_start_fails(&world, 3, 66);
    assert!(
        stderr.contains("quorate init"),
        "the error doesn't suggest `quorate init`: {stderr}"
    );
    assert!(!directory.exists(), "the failed start created a directory");

    fs::create_dir(&directory).unwrap();
    assert_start_fails(&world, 3, 66);
    assert_eq!(
        fs::read_dir(&directory).unwrap().count(),
        0,
        "the failed start wrote files"
    );

    fs::remove_dir(&directory).unwrap();
    fs::rename(&moved, &directory).unwrap();
    world.start(3);
    world.ready().await;
}

/// Starts a second process on the data directory of a running node, with other ports.
fn assert_second_process_fails(world: &World, id: u64) {
    let node = world.node(id);
    let ports = node.ports();
    let free = *Ports::plan(0, 1).unwrap().first().unwrap();
    let mut second = fs::read_to_string(node.config()).unwrap();
    for (taken, other) in [
        (ports.signer, free.signer),
        (ports.peers, free.peers),
        (ports.ops, free.ops),
    ] {
        second = second.replace(&format!(":{taken}\""), &format!(":{other}\""));
    }
    let file = node.config().with_file_name("second.toml");
    fs::write(&file, second).unwrap();

    let mut command = Command::new(quorate());
    let output = command
        .args(["node", "--config"])
        .arg(&file)
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();

    // Not 66: the directory is valid, and another process may release it soon.
    assert_eq!(output.status.code(), Some(74), "{stderr}");
    assert!(
        stderr.contains(&node.data_dir().display().to_string()),
        "{stderr}"
    );
}

/// R8. A bit in the write-ahead log was flipped.
#[tokio::test]
async fn a_node_with_a_damaged_log_exits_65_and_names_the_file_r8() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    for _ in 0..20 {
        sign_and_replicate(&mut world, &key, &[1, 2, 3]).await;
    }

    world.kill(2);
    let directory = data_dir(&world, 2);
    let log = largest_log(&directory);
    let mut bytes = fs::read(&log).unwrap();

    // The rollback guard may not cover the last 250 ms before the kill, so damage an older part.
    let early = test_kit::wal::records(&log).len() / 16;
    bytes[early] ^= 0x10;
    fs::write(&log, &bytes).unwrap();

    let stderr = assert_start_fails(&world, 2, 65);
    assert!(stderr.contains(&log.display().to_string()), "{stderr}");

    // With the bit restored, the node starts again.
    bytes[early] ^= 0x10;
    fs::write(&log, &bytes).unwrap();
    world.start(2);
    world.ready().await;
}

/// Returns the largest write-ahead log of RocksDB in a directory, which is the current one.
fn largest_log(directory: &Path) -> PathBuf {
    let mut directories = vec![directory.to_owned()];
    let mut logs = Vec::new();
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "log") {
                logs.push(path);
            }
        }
    }

    logs.sort_by_key(|log| fs::metadata(log).unwrap().len());
    logs.pop().unwrap()
}

/// R10, R22. One node is behind. Of the two nodes with the watermark, one stops and the other loses
/// its disk. If nodes did not check the identity of their disks, the remaining two would elect a
/// leader and sign a second message for the same level and round.
#[tokio::test]
async fn a_wiped_node_cannot_change_a_decision_r10() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let followers = world.followers().await;
    let [lagging, wiped] = *followers.as_slice() else {
        panic!("expected two followers")
    };
    let stopped = 6 - lagging - wiped;

    world.kill(lagging);
    let (level_round, message) = sign_and_replicate(&mut world, &key, &[stopped, wiped]).await;
    world.kill(stopped);
    world.kill(wiped);

    let keys = data_dir(&world, wiped).join("keys");
    let kept = world.dir().join("kept");
    fs::rename(&keys, &kept).unwrap();
    fs::remove_dir_all(data_dir(&world, wiped)).unwrap();
    world.quorate(wiped, &["init"]).await;
    fs::remove_dir_all(&keys).unwrap();
    fs::rename(&kept, &keys).unwrap();

    world.start(wiped);
    world.start(lagging);
    let conflicting = attestation(&key, level_round, 1);
    for id in [lagging, wiped, lagging, wiped] {
        let outcome = world.try_sign(&[id], &key, &conflicting).await;
        assert!(
            !matches!(outcome, Outcome::Signed(_)),
            "node {id}: {outcome:?}"
        );
    }

    // The stopped node has the watermark, and forms a quorum with the lagging node.
    world.start(stopped);
    let both = [stopped, lagging];
    std::assert_matches!(
        world.sign_with_retry(&both, &key, &conflicting).await,
        Outcome::Refused(409, _)
    );
    world
        .sign_with_retry(&both, &key, &message)
        .await
        .signature();
}

/// R11. A node starts with an older copy of its data directory. Its peers notice that.
#[tokio::test]
async fn peers_reject_a_restored_data_directory_r11() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let followers = world.followers().await;
    let [restored, other] = *followers.as_slice() else {
        panic!("expected two followers")
    };
    let leader = 6 - restored - other;
    sign_and_replicate(&mut world, &key, &[1, 2, 3]).await;

    world.kill(restored);
    let copy = world.dir().join("copy");
    test_kit::copy(&data_dir(&world, restored), &copy);
    world.start(restored);
    world.ready().await;

    // Peers can detect the rollback only if they have seen and trusted the boot that it erases.
    for observer in [leader, other] {
        wait_for_report(&world, observer, restored, |report| {
            report.boot == Some(2) && report.untrusted_because.is_none()
        })
        .await;
    }
    let (level_round, _) = sign_and_replicate(&mut world, &key, &[1, 2, 3]).await;

    world.kill(restored);
    fs::remove_dir_all(data_dir(&world, restored)).unwrap();
    fs::rename(&copy, data_dir(&world, restored)).unwrap();
    world.start(restored);

    // The first peer that notices it makes the node stop, so the other peer may never notice.
    let refused = |report: &NodeReport| {
        let reason = report.untrusted_because.as_deref().unwrap_or_default();
        reason.contains("two processes have boot counter") || reason.contains("was restored")
    };
    tokio::select! {
        () = wait_for_report(&world, leader, restored, refused) => {}
        () = wait_for_report(&world, other, restored, refused) => {}
    }

    // Two nodes remain, but one of them is not trusted, so they must not sign.
    world.kill(other);
    let next = world.next_level_round();
    for (level_round, variant) in [(level_round, 1), (next, 0)] {
        let outcome = world
            .try_sign(&[leader], &key, &attestation(&key, level_round, variant))
            .await;
        assert!(
            !matches!(outcome, Outcome::Signed(_)),
            "{level_round}: {outcome:?}"
        );
    }

    world.start(other);
    world
        .sign_with_retry(&[leader, other], &key, &attestation(&key, next, 0))
        .await
        .signature();
}

/// Waits until `observer`'s report about `subject` meets a condition.
async fn wait_for_report(
    world: &World,
    observer: u64,
    subject: u64,
    condition: impl Fn(&NodeReport) -> bool,
) {
    let check = || async {
        let status = world
            .cluster
            .status(observer)
            .await
            .map_err(|error| error.to_string())?;
        let report = status
            .facts
            .nodes
            .into_iter()
            .find(|node| node.id == NodeId(subject))
            .unwrap();
        if condition(&report) {
            Ok(())
        } else {
            Err(format!("node {observer} sees {report:?}"))
        }
    };

    wait_for("the expected node report", PATIENCE, check)
        .await
        .unwrap();
}
