//! R34: a new build is installed on one node after the other, while the cluster signs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::{env, fs};

use cli::dev::config::Plan;
use cli::dev::deadline::wait_for;
use cli::dev::process::NodeProcess;
use rustix::process::Signal;
use tezos::Curve;

use crate::cluster::replace_nodes::bake;
use crate::support::world::{PATIENCE, World, more, plan, quorate};

/// Returns the paths of the earlier builds that `make test-all` has made, the oldest first.
pub(crate) fn earlier_builds() -> Vec<PathBuf> {
    let Ok(paths) = env::var("QUORATE_EARLIER_BUILDS") else {
        test_kit::cannot_run("only `make test-all` compiles earlier versions");
    };
    let paths: Vec<_> = paths.lines().map(PathBuf::from).collect();
    if !paths.iter().all(|path| path.exists()) {
        test_kit::cannot_run("git lacks the commits of earlier versions; use a whole clone");
    }
    paths
}

#[tokio::test]
async fn a_rolling_upgrade_loses_no_request_r34() {
    let builds = earlier_builds();
    for earlier in &builds {
        for leader_first in [true, false] {
            // One step back is possible, as long as the log format is the same.
            let goes_back = leader_first && Some(earlier) == builds.last();
            upgrade(earlier, leader_first, goes_back).await;
        }
    }
}

async fn upgrade(earlier: &Path, leader_first: bool, goes_back: bool) {
    let curves = [Curve::Ed25519, Curve::P256];
    let plan = Plan { program: earlier.to_owned(), ..plan(&curves) };
    let mut world = World::create(plan, |_node| {}).await;
    let (signed, stop) = <(Arc<AtomicUsize>, Arc<AtomicBool>)>::default();
    let bakers = curves.map(|curve| {
        let seen = (Arc::clone(&world.checker), world.key(curve));
        let client = world.client(&[1, 2, 3]);
        tokio::spawn(bake(client, seen, Arc::clone(&signed), Arc::clone(&stop)))
    });

    // The version changes only with the next release.
    let differs = !world.quorate(1, &["--version"]).await.contains(env!("CARGO_PKG_VERSION"));
    let mut order = world.followers().await;
    let leader = world.leader().await;
    order.insert(if leader_first { 0 } else { order.len() }, leader);
    for (count, id) in (1..).zip(order) {
        more(&signed, 20).await;
        // The package replaces the command before the node restarts.
        let (is_done, status) = world.said(id, &["cluster", "status"]).await;
        assert!(is_done, "{status}");
        restart(&mut world, id, Path::new(quorate())).await;
        // As the manual says.
        let status = wait_for("a node that may fail", PATIENCE, || async {
            let status = world.quorate(id, &["cluster", "status"]).await;
            if status.contains("1 of 3 nodes may fail") { Ok(status) } else { Err(status) }
        });
        let status = status.await.unwrap();
        assert_eq!(status.contains("different versions"), differs && count < 3, "{status}");
    }
    more(&signed, 20).await;
    let mut logs = world.cluster.nodes().iter().map(NodeProcess::log).map(|log| fs::read_to_string(log).unwrap());
    assert!(logs.any(|log| log.contains("new log format format=2")));
    for id in (1..=3).filter(|_| goes_back) {
        restart(&mut world, id, earlier).await;
        more(&signed, 20).await;
    }
    stop.store(true, Ordering::Relaxed);
    for baker in bakers {
        baker.await.unwrap();
    }
}

async fn restart(world: &mut World, id: u64, program: &Path) {
    let node = world.cluster.node(id).unwrap();
    node.signal(Signal::TERM).unwrap();
    assert!(node.wait_ended(PATIENCE).await.unwrap().success());
    node.program = program.to_owned();
    node.start().unwrap();
    world.ready().await;
}
