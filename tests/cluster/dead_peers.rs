//! Tests that an unreachable peer doesn't flood the logs of the other nodes.

use std::fs;
use std::time::Duration;

use rustix::process::Signal;
use test_kit::wait_for;
use tezos::Curve;

use crate::support::world::{PATIENCE, World};

/// How long the log is watched for more lines. Each node sends a peer about 20 messages in this
/// time.
const QUIET_PERIOD: Duration = Duration::from_secs(2);

/// Returns the lines about `peer`, and about any connection or Raft message, that a node has
/// logged.
fn peer_log_lines(world: &World, id: u64, peer: u64) -> Vec<String> {
    let log = fs::read_to_string(world.node(id).log()).unwrap();
    let about = [
        &format!("peer={peer}"),
        "accept",
        "leader_watch",
        "openraft",
    ];
    let lines = log
        .lines()
        .filter(|line| about.iter().any(|part| line.contains(part)));

    // Every election is logged, whether or not a peer has failed.
    lines
        .filter(|line| !line.contains("new leader"))
        .map(str::to_owned)
        .collect()
}

/// How much the other nodes have logged before something happens to `peer`.
struct LogCheckpoint {
    peer: u64,
    counts: Vec<(u64, usize)>,
}

impl LogCheckpoint {
    fn now(world: &World, peer: u64) -> Self {
        let others = (1..=3).filter(|id| *id != peer);
        let counts = others.map(|id| (id, peer_log_lines(world, id, peer).len()));
        Self {
            peer,
            counts: counts.collect(),
        }
    }

    /// Returns what each of the other nodes has logged since.
    fn new_lines(&self, world: &World) -> Vec<Vec<String>> {
        let new =
            |(id, count): &(u64, usize)| peer_log_lines(world, *id, self.peer).split_off(*count);
        self.counts.iter().map(new).collect()
    }

    /// Checks that no node logs more than this many lines.
    async fn assert_at_most(&self, world: &World, count: usize) {
        let more = wait_for("more lines", QUIET_PERIOD, || async {
            let new = self.new_lines(world);
            let has_more = new.iter().any(|lines| lines.len() > count);
            if has_more {
                Ok(new)
            } else {
                Err(String::new())
            }
        });
        assert_eq!(
            more.await.ok(),
            None,
            "a node logged more than {count} lines"
        );
    }

    /// Checks that each of the other nodes logs this text about the peer, and nothing else.
    async fn assert_only(self, world: &World, text: &str) {
        let logged = || async {
            let new = self.new_lines(world);
            if new.iter().any(Vec::is_empty) {
                return Err(format!("{new:#?}"));
            }
            Ok(())
        };
        wait_for(text, PATIENCE, logged).await.unwrap();

        self.assert_at_most(world, 1).await;
        for line in self.new_lines(world).iter().flatten() {
            assert!(line.contains(text), "{line}");
        }
    }
}

/// The failing node is always the leader, so that the test also covers the resulting election.
#[tokio::test]
async fn peer_failure_and_recovery_are_each_logged_once() {
    let gone = "the peer is unreachable";
    let back = "the peer is reachable again";
    let settings = "log.level = \"info\"";
    let mut world = World::with(&[Curve::Ed25519], settings).await;

    let peer = world.leader().await;
    let checkpoint = LogCheckpoint::now(&world, peer);
    world.kill(peer);
    checkpoint.assert_only(&world, gone).await;
    let log = fs::read_to_string(world.node(world.leader().await).log()).unwrap();
    assert!(log.contains("the previous leader exited"), "{log}");

    // A node with a different identity now listens at the peer's address, so TLS handshakes fail.
    let data = world.node(peer).data_dir();
    let kept = data.with_extension("kept");
    fs::rename(&data, &kept).unwrap();
    world.quorate(peer, &["init"]).await;
    let checkpoint = LogCheckpoint::now(&world, peer);
    world.start(peer);
    checkpoint.assert_at_most(&world, 0).await;

    world.kill(peer);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&kept, &data).unwrap();

    let checkpoint = LogCheckpoint::now(&world, peer);
    world.start(peer);
    checkpoint.assert_only(&world, back).await;

    let peer = world.leader().await;
    let checkpoint = LogCheckpoint::now(&world, peer);
    world.node(peer).signal(Signal::STOP).unwrap();
    checkpoint.assert_only(&world, gone).await;

    let checkpoint = LogCheckpoint::now(&world, peer);
    world.node(peer).signal(Signal::CONT).unwrap();
    checkpoint.assert_only(&world, back).await;
}
