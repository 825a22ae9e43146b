//! R34: this build starts from the data directories of every release, and keeps their watermarks.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use cli::dev::ports::Ports;
use node::config::Config;
use serde_json::Value;
use test_kit::releases::{self, releases};
use test_kit::wait_for;
use tezos::{Kind, LevelRound, Round};

use crate::support::new_node::new_node;
use crate::support::world::{CHAIN, CURVES, PATIENCE, World, attestation, level_round, plan};

/// Its data has to pass through every migration.
const OLDEST_RELEASE: &str = "5d0fd31";

/// Unpacks the nodes of a version, and moves them to free ports.
fn unpack(release: &Path, dir: &Path) {
    releases::unpack(release, dir);

    for (id, ports) in (1..).zip(Ports::plan(0, 3).unwrap()) {
        let file = dir.join(format!("node{id}/node.toml"));
        let old = Config::load(&file).unwrap();
        // All three move, because a new port could otherwise collide with an old one.
        let moves = [
            (old.peers_listen.port(), ports.peers),
            (old.signer.listen.port(), ports.signer),
            (old.ops_listen.port(), ports.ops),
        ]
        .map(|(old, new)| (format!(":{old}\""), format!(":{new}\"")));

        let text = fs::read_to_string(&file).unwrap();
        let lines = text.split_inclusive('\n').map(|line| {
            match moves.iter().find(|(old, _)| line.contains(old)) {
                Some((old, new)) => line.replace(old, new),
                None => line.to_owned(),
            }
        });
        fs::write(&file, lines.collect::<String>()).unwrap();
    }
}

#[tokio::test]
async fn the_data_of_the_oldest_release_remains_usable_r34() {
    let oldest = releases()
        .into_iter()
        .find(|release| release.ends_with(OLDEST_RELEASE))
        .unwrap();
    start_from(&oldest).await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn the_data_of_every_later_release_remains_usable_r34() {
    for release in releases()
        .iter()
        .filter(|release| !release.ends_with(OLDEST_RELEASE))
    {
        start_from(release).await;
    }
}

/// Starts a cluster on a release's data, checks its watermarks, signs, and then replaces a node.
async fn start_from(release: &Path) {
    println!("{}", release.display());
    let mut world = World::stopped(plan(&CURVES), |dir| unpack(release, dir)).await;
    for id in 1..=3 {
        world.start(id);
    }
    update_peer_addresses(&world).await;
    world.ready().await;

    assert_watermarks_preserved(&world).await;
    assert_signing_resumes(&world).await;

    // Nodes compare their states at the same log index, and one that has diverged exits.
    wait_for_same_applied_index(&world).await;
    world.ready().await;
    assert_signing_resumes(&world).await;

    let new = new_node(&world, 4).await;
    let replace = ["cluster", "replace", "3", &new.member, "--yes"];
    let output = world.quorate(1, &replace).await;
    assert!(output.ends_with("Fault tolerance: 1 node."), "{output}");
}

/// Tells the nodes about the ports that [`unpack`] chose.
async fn update_peer_addresses(world: &World) {
    for (node, peer) in [(1, 2), (1, 3), (2, 3)] {
        let address = format!("127.0.0.1:{}", world.node(peer).ports().peers);
        let args = ["cluster", "address", &peer.to_string(), &address];
        let set = || async {
            world
                .node(node)
                .run(&args)
                .await
                .map_err(|error| error.to_string())
        };
        wait_for("a node to start", PATIENCE, set).await.unwrap();
    }
}

async fn wait_for_same_applied_index(world: &World) {
    let poll = || async {
        let mut applied = BTreeSet::new();
        for id in 1..=3 {
            let status = world.cluster.status(id).await;
            let nodes = status.map_err(|error| error.to_string())?.facts.nodes;
            applied.extend(nodes.iter().map(|node| node.applied));
        }

        match applied.len() {
            1 => Ok(()),
            _ => Err(format!("{applied:?}")),
        }
    };

    wait_for("the nodes to compare their states", PATIENCE, poll)
        .await
        .unwrap();
}

/// Compares the watermarks with the backup that the release wrote shortly before it was killed.
async fn assert_watermarks_preserved(world: &World) {
    let mut files = fs::read_dir(world.dir().join("backup")).unwrap();
    let file = files.next().unwrap().unwrap().path();
    let backup: Value = serde_json::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
    let reports = world.cluster.key_reports(2).await.unwrap();

    let mut compared = 0;
    for key in backup["keys"].as_array().unwrap() {
        let hash = key["public_key_hash"].as_str().unwrap();
        let report = reports
            .iter()
            .find(|report| report.public_key_hash.to_string() == hash)
            .unwrap();
        let watermarks = &report.enrolled.as_ref().unwrap().watermarks;
        let saved_watermarks = key.get("marks").or_else(|| key.get("watermarks")).unwrap();

        for saved in saved_watermarks.as_array().unwrap() {
            let chain = saved["chain"].as_str().unwrap();
            let kind = saved["kind"].as_str().unwrap();
            let current = watermarks
                .iter()
                .find(|current| current.chain.to_string() == chain && current.kind.name() == kind)
                .unwrap();

            let number = |name: &str| u32::try_from(saved[name].as_u64().unwrap()).unwrap();
            let minimum = level_round(number("level"), number("round"));
            assert!(LevelRound::new(current.level, current.round) >= minimum);
            compared += 1;
        }
    }

    assert!(compared >= 4, "{}: {compared}", file.display());
}

/// Checks that the last message gets the same signature, another one is refused, and the next level
/// is signed.
async fn assert_signing_resumes(world: &World) {
    for report in world.cluster.key_reports(3).await.unwrap() {
        let key = report.public_key;
        let watermarks = report.enrolled.unwrap().watermarks;
        let last = watermarks
            .iter()
            .find(|watermark| watermark.chain == CHAIN && watermark.kind == Kind::Attestation)
            .unwrap();

        let at = LevelRound::new(last.level, last.round);
        let message = attestation(&key, at, 0);
        let again = world
            .sign_with_retry(&[1, 2, 3], &key, &message)
            .await
            .signature();
        assert_eq!(*last.signature.as_ref().unwrap_or(&again), again);
        world
            .sign_with_retry(&[2, 3, 1], &key, &attestation(&key, at, 1))
            .await
            .conflict();

        let next = LevelRound::new(last.level.next().unwrap(), Round::ZERO);
        world
            .sign_with_retry(&[3, 1, 2], &key, &attestation(&key, next, 0))
            .await
            .signature();
    }
}
