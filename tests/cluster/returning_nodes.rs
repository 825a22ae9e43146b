//! Tests that the nodes of a lost cluster are fenced if they return after a recovery (R39).

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use cli::dev::config::Plan;
use cli::dev::ports::Ports;
use node::cluster::fetch_announcement;
use node::peers::probe::call_anonymously;
use node::peers::transport::RequestKind;
use raft_store::codec;
use rules::ClusterId;
use rules::member::Fingerprint;
use status::Status;
use test_kit::wait_for;
use tezos::Curve;
use tokio::time::sleep;

use crate::support::builds::previous_release;
use crate::support::new_node::{NewNode, configure};
use crate::support::world::{
    Outcome, PATIENCE, World, attestation, level_round, plan, quorate, sign_with_retry,
};

/// The last level that the lost cluster signs. No backup contains it.
const LAST_SIGNED_LEVEL: u32 = 150;

/// Takes a backup, signs [`LAST_SIGNED_LEVEL`] and kills all nodes. Returns the backup's path.
async fn lose_cluster(world: &mut World) -> String {
    let key = world.key(Curve::Ed25519);
    let first = attestation(&key, level_round(10, 0), 0);
    world
        .sign_with_retry(&[1, 2, 3], &key, &first)
        .await
        .signature();

    let out = world.dir().join("backup");
    let to = out.display().to_string();
    world
        .quorate(2, &["watermarks", "export", "--out", &to])
        .await;

    let last = attestation(&key, level_round(LAST_SIGNED_LEVEL, 0), 0);
    world
        .sign_with_retry(&[1, 2, 3], &key, &last)
        .await
        .signature();
    for id in 1..=3 {
        world.kill(id);
    }

    let mut files = fs::read_dir(out).unwrap();
    files.next().unwrap().unwrap().path().display().to_string()
}

/// Recovers the keys on a new node, from level 101 on.
async fn recover(new: &NewNode, backup: &str) -> String {
    new.run_with_retry(&["cluster", "bootstrap", "--single", &new.member])
        .await;

    let first = "NetXdQprcVkpaWU=1";
    let recover = ["cluster", "recover", "--yes", "--first-level", first];
    new.run_with_retry(&[&recover[..], &["--watermarks", backup]].concat())
        .await
}

async fn status(new: &NewNode) -> Status {
    let json = new.run_with_retry(&["cluster", "status", "--json"]).await;
    serde_json::from_str(&json).unwrap()
}

/// Waits until exactly `count` nodes of the lost cluster are reported as possibly still signing.
async fn wait_for_old_nodes(new: &NewNode, count: usize) -> Status {
    let check = || async {
        let status = status(new).await;
        let found = status.old_nodes.len();
        if found != count {
            return Err(format!("{found} old nodes are listed"));
        }
        Ok(status)
    };
    wait_for("the nodes of the lost cluster", PATIENCE, check)
        .await
        .unwrap()
}

/// Sends the old nodes a message that could conflict with the new cluster's, until all have exited.
async fn assert_stop_without_signing(world: &mut World, mut running: Vec<u64>) {
    let key = world.key(Curve::Ed25519);
    let message = attestation(&key, level_round(LAST_SIGNED_LEVEL + 1, 0), 2);
    let deadline = Instant::now() + 2 * PATIENCE;

    while !running.is_empty() {
        assert!(Instant::now() < deadline, "{running:?} are still running");
        let outcome = world.try_sign(&running, &key, &message).await;
        assert!(!matches!(outcome, Outcome::Signed(_)), "an old node signed");

        running.retain(|id| {
            let Err(error) = world.cluster.node(*id).unwrap().check_running() else {
                return true;
            };
            let error = error.to_string();
            assert!(error.contains("exit status: 66"), "{error}");
            false
        });
    }
}

#[tokio::test]
async fn returning_nodes_of_a_lost_cluster_stop_r39() {
    assert_old_nodes_are_fenced(World::of(&[Curve::Ed25519]).await, quorate().as_ref()).await;
}

async fn assert_old_nodes_are_fenced(mut world: World, recovering_program: &Path) {
    let backup = lose_cluster(&mut world).await;
    let keys = world.node(1).data_dir().join("keys");
    let mut process = configure(11, world.dir());
    process.program = recovering_program.to_owned();
    let member = process.run(&["init"]).await.unwrap();
    let new = NewNode::start_with_keys(process, member, &keys).await;
    recover(&new, &backup).await;

    let before = wait_for_old_nodes(&new, 3).await;
    assert!(before.old_nodes.iter().all(|node| node.runs.is_none()));
    let text = before.warnings.join("\n");
    let forget = format!("quorate cluster forget {}", before.old_nodes[0].address);
    assert!(text.contains(&forget), "{text}");

    for id in 1..=3 {
        world.start(id);
    }
    assert_stop_without_signing(&mut world, vec![1, 2, 3]).await;
    wait_for_old_nodes(&new, 0).await;

    // The old nodes passed their watermarks to the new node before they stopped.
    let key = world.key(Curve::Ed25519);
    let client = new.client();
    let again = attestation(&key, level_round(LAST_SIGNED_LEVEL, 0), 1);
    let refused = sign_with_retry(&client, &world.checker, &key, &again).await;
    std::assert_matches!(refused, Outcome::Refused(..));

    let next = attestation(&key, level_round(LAST_SIGNED_LEVEL + 1, 0), 1);
    let signed = sign_with_retry(&client, &world.checker, &key, &next).await;
    signed.signature();

    // Fencing is permanent, even if the new node is no longer reachable.
    drop(new);
    world.start(1);
    let ended = world.cluster.node(1).unwrap().wait_for_exit(PATIENCE).await;
    assert_eq!(ended.unwrap().code(), Some(66));
}

#[tokio::test]
async fn old_node_learns_of_recovery_at_a_former_peer_address_r39() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let backup = lose_cluster(&mut world).await;
    let keys = world.node(1).data_dir().join("keys");

    // The new node takes over node 1's address, and the other old nodes return at new addresses.
    let process = configure(11, world.dir());
    let first = world.node(1).ports().peers;
    change_port(&process.config(), process.ports().peers, first);
    for id in [2, 3] {
        let free = Ports::plan(0, 1).unwrap().remove(0).peers;
        let node = world.node(id);
        change_port(&node.config(), node.ports().peers, free);
    }

    let member = process.run(&["init"]).await.unwrap();
    let new = NewNode::start_with_keys(process, member, &keys).await;
    recover(&new, &backup).await;

    world.start(2);
    world.start(3);
    assert_stop_without_signing(&mut world, vec![2, 3]).await;

    // Node 1 never returns, so the operator has to forget it.
    let address = wait_for_old_nodes(&new, 1).await.old_nodes[0]
        .address
        .clone();
    assert_eq!(*address, format!("127.0.0.1:{first}"));

    let error = new
        .process
        .run(&["cluster", "forget", "n9:7101", "--yes"])
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains(&*address), "{error}");

    new.run_with_retry(&["cluster", "forget", &address, "--yes"])
        .await;
    wait_for_old_nodes(&new, 0).await;
}

#[tokio::test]
async fn an_old_node_that_cannot_be_stopped_is_shown_r39() {
    let mut world = World::of(&[Curve::Ed25519]).await;

    // Without the key, the new node cannot prove that it has recovered the cluster.
    let keys = world.dir().join("no-keys");
    fs::create_dir(&keys).unwrap();

    let backup = lose_cluster(&mut world).await;
    let new = NewNode::start(11, world.dir(), &keys, &[]).await;
    recover(&new, &backup).await;

    // Depending on timing, the old node may have saved its last signature. With that proof, the new
    // cluster would disable the key and report another signer instead of an old node.
    let proof = world.node(1).data_dir().join("last-signed.json");
    if proof.exists() {
        fs::remove_file(proof).unwrap();
    }

    world.start(1);
    let check = || async {
        let warnings = status(&new).await.warnings.join("\n");
        if warnings.contains("switch it off now") {
            Ok(())
        } else {
            Err(warnings)
        }
    };
    wait_for("a warning", PATIENCE, check).await.unwrap();

    let first = world.cluster.node(1).unwrap();
    assert!(first.try_wait().unwrap().is_none());
}

#[tokio::test]
#[ignore = "needs the previous release"]
async fn returning_nodes_of_the_previous_release_stop_r39() {
    let plan = Plan {
        program: previous_release(),
        ..plan(&[Curve::Ed25519])
    };
    let world = World::create(plan, |_node| {}).await;
    assert_old_nodes_are_fenced(world, quorate().as_ref()).await;
}

#[tokio::test]
#[ignore = "needs the previous release"]
async fn the_previous_release_stops_returning_nodes_r39() {
    assert_old_nodes_are_fenced(World::of(&[Curve::Ed25519]).await, &previous_release()).await;
}

#[tokio::test]
async fn repeated_announcements_are_logged_once_and_do_not_stop_signing_r12() {
    let world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let sign = async |level| {
        let message = attestation(&key, level_round(level, 0), 0);
        world
            .sign_with_retry(&[1], &key, &message)
            .await
            .signature();
    };
    sign(1).await;

    // Wait until node 1 has applied the signature. Until then, it considers the key unused.
    world.quorate(1, &["key", "list"]).await;

    let address = format!("127.0.0.1:{}", world.node(1).ports().peers);
    let mut announcement = fetch_announcement(&address.parse().unwrap())
        .await
        .unwrap()
        .1
        .unwrap();
    announcement.address = "forged.example:7".parse().unwrap();
    announcement.cluster = Some(ClusterId([0; 16]));
    announcement.reachable_quorum = [Fingerprint::default()].into();
    let body = codec::encode(&announcement).unwrap();

    let read_log = || fs::read_to_string(world.node(1).log()).unwrap();
    let before = read_log().len();
    let claims = async {
        loop {
            let request = call_anonymously(&address, RequestKind::Announcement, body.clone());
            tokio::join!(request, sleep(Duration::from_millis(100)));
        }
    };
    let baker = async {
        for level in 2..12 {
            sign(level).await;
            sleep(Duration::from_millis(300)).await;
        }

        // The warning reaches node 2, and names the sender's real host instead of the forged one.
        let is_shown = || async {
            let output = world.quorate(2, &["cluster", "status"]).await;
            if output.contains("127.0.0.1:7 also claims") {
                Ok(())
            } else {
                Err(output)
            }
        };
        wait_for("a warning", PATIENCE, is_shown).await.unwrap();
    };
    tokio::select! {
        () = claims => {}
        () = baker => {}
    }

    let log = read_log().split_off(before);
    let (problems, warnings): (Vec<_>, Vec<_>) = log
        .lines()
        .filter(|line| line.contains("also claims"))
        .partition(|line| line.contains("quorate::problem"));
    assert!(warnings.len() == 1 && problems.len() <= 2, "{log}");
    assert!(
        !log.contains("peer connection") && !log.contains("peer port"),
        "{log}"
    );
}

fn change_port(config: &Path, from: u16, to: u16) {
    let text = fs::read_to_string(config).unwrap();
    let changed = text.replace(&from.to_string(), &to.to_string());
    assert_ne!(changed, text);
    fs::write(config, changed).unwrap();
}
