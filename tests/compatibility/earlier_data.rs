//! R34: today's nodes start with what the nodes of each released version have stored.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use cli::dev::ports::Ports;
use node::admin::WatermarkReport;
use node::config::Config;
use serde_json::Value;
use test_kit::wait_for;
use tezos::{Kind, Level, LevelRound, Round};

use crate::cluster::replace_nodes::new_node;
use crate::support::world::{CHAIN, CURVES, PATIENCE, World, attestation, plan};
use test_kit::releases::{self, releases};

/// Its data has to pass through every migration.
const OLDEST_RELEASE: &str = "5d0fd31";

/// Unpacks the nodes of a version, and moves them to free ports.
fn unpack(release: &Path, dir: &Path) {
    releases::unpack(release, dir);
    for (id, ports) in (1..).zip(Ports::plan(0, 3).unwrap()) {
        let file = dir.join(format!("node{id}/node.toml"));
        let old = Config::load(&file).unwrap().peers_listen.port();
        let text = fs::read_to_string(&file).unwrap();
        fs::write(
            &file,
            text.replace(&old.to_string(), &ports.peers.to_string()),
        )
        .unwrap();
    }
}

#[tokio::test]
async fn the_data_of_the_oldest_release_signs_on_r34() {
    start_from(
        &releases()
            .into_iter()
            .find(|release| release.ends_with(OLDEST_RELEASE))
            .unwrap(),
    )
    .await;
}

#[tokio::test]
async fn the_data_of_every_later_release_signs_on_r34() {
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
    (1..=3).for_each(|id| world.start(id));
    for (node, peer) in [(1, 2), (1, 3), (2, 3)] {
        let address = format!("127.0.0.1:{}", world.node(peer).ports().peers);
        let words = ["cluster", "address", &peer.to_string(), &address];
        let set = || async {
            world
                .node(node)
                .run(&words)
                .await
                .map_err(|error| error.to_string())
        };
        wait_for("a node to start", PATIENCE, set).await.unwrap();
    }
    world.ready().await;
    keeps_its_watermarks(&world, &backup(&world)).await;
    signs_on(&world).await;
    let all_compared = || async {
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
    let compared = wait_for("the nodes to compare their states", PATIENCE, all_compared);
    compared.await.unwrap();
    // A node whose state differs from that of the others has stopped.
    world.ready().await;
    signs_on(&world).await;
    let new = new_node(&world, 4).await;
    let replace = ["cluster", "replace", "3", &new.member, "--yes"];
    let output = world.quorate(1, &replace).await;
    assert!(output.ends_with("Fault tolerance: 1 node."), "{output}");
}

/// Reads the backup that was written shortly before the end.
fn backup(world: &World) -> (PathBuf, Value) {
    let mut files = fs::read_dir(world.dir().join("backup")).unwrap();
    let file = files.next().unwrap().unwrap().path();
    let text = fs::read_to_string(&file).unwrap();
    (file, serde_json::from_str(&text).unwrap())
}

async fn keeps_its_watermarks(world: &World, (file, backup): &(PathBuf, Value)) {
    let reports = world.cluster.key_reports(2).await.unwrap();
    let mut compared = 0;
    for key in backup["keys"].as_array().unwrap() {
        let mut reports = reports.iter();
        let hash = key["public_key_hash"].as_str().unwrap();
        let report = reports.find(|report| report.public_key_hash.to_string() == hash);
        let now = &report.unwrap().enrolled.as_ref().unwrap().watermarks;
        let before = key.get("marks").or_else(|| key.get("watermarks")).unwrap();
        for before in before.as_array().unwrap() {
            let number = |name: &str| u32::try_from(before[name].as_u64().unwrap()).unwrap();
            let at = |level, round| {
                LevelRound::new(Level::new(level).unwrap(), Round::new(round).unwrap())
            };
            let same = |now: &&WatermarkReport| {
                (now.chain.to_string().as_str(), now.kind.name())
                    == (
                        before["chain"].as_str().unwrap(),
                        before["kind"].as_str().unwrap(),
                    )
            };
            let now = now.iter().find(same).unwrap();
            assert!(LevelRound::new(now.level, now.round) >= at(number("level"), number("round")));
            compared += 1;
        }
    }
    assert!(compared >= 4, "{}: {compared}", file.display());
}

/// Checks that the last message gets the same signature, another one is refused, and the next level is
/// signed.
async fn signs_on(world: &World) {
    for report in world.cluster.key_reports(3).await.unwrap() {
        let key = report.public_key;
        let watermarks = report.enrolled.unwrap().watermarks;
        let last =
            |found: &&WatermarkReport| (found.chain, found.kind) == (CHAIN, Kind::Attestation);
        let last = watermarks.iter().find(last).unwrap();
        let at = LevelRound::new(last.level, last.round);
        let message = attestation(&key, at, 0);
        let again = world.insist(&[1, 2, 3], &key, &message).await.signature();
        assert_eq!(*last.signature.as_ref().unwrap_or(&again), again);
        world
            .insist(&[2, 3, 1], &key, &attestation(&key, at, 1))
            .await
            .conflict();
        let next = LevelRound::new(last.level.next().unwrap(), Round::ZERO);
        world
            .insist(&[3, 1, 2], &key, &attestation(&key, next, 0))
            .await
            .signature();
    }
}
