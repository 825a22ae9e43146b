//! Tests replacing, adding and removing nodes while the cluster is signing (R38).

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use cli::dev::process::NodeProcess;
use cli::local::AdminClient;
use client::{Client, Options};
use node::cluster::MemberSpec;
use node::exit::ExitError;
use raft_store::replica::Committed;
use rules::NodeId;
use rules::command::OperatorCommand;
use rules::state::NodeStatus;
use status::Status;
use test_kit::wait_for;
use tezos::{Curve, PublicKey};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::support::checker::Checker;
use crate::support::load::bake;
use crate::support::new_node::{NewNode, configure, members, new_node};
use crate::support::world::{
    Outcome, PATIENCE, World, attestation, level_round, rounds, sign_with_retry,
    wait_for_signatures,
};

/// Returns a client that tries these nodes in this order.
fn client(urls: &[String]) -> Client {
    let endpoints = urls.iter().map(|url| url.parse().unwrap());
    Client::new(endpoints.collect(), Options::default()).unwrap()
}

async fn voter_count(node: &NodeProcess) -> usize {
    let json = node.run(&["cluster", "status", "--json"]).await.unwrap();
    let status: Status = serde_json::from_str(&json).unwrap();
    status
        .nodes
        .iter()
        .filter(|node| node.status == NodeStatus::Voter)
        .count()
}

#[tokio::test]
async fn a_dead_node_is_replaced_and_cannot_return_r38() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let signed = attestation(&key, level_round(1, 0), 0);
    let first = world.try_sign(&[1], &key, &signed).await.signature();
    world.kill(3);

    // The first replacement never starts, so it is replaced too.
    let never_started = configure(4, world.dir()).run(&["init"]).await.unwrap();
    let change = OperatorCommand::ChangeNodes {
        join: vec![never_started.parse::<MemberSpec>().unwrap().member()],
        leave: [NodeId(3)].into(),
    };
    let socket = world.node(1).data_dir().join("admin.sock");
    let admin = AdminClient::new(&socket, PATIENCE).unwrap();
    admin.propose(change).await.unwrap();
    let new = new_node(&world, 5).await;

    let command = ["cluster", "replace", "4", &new.member, "--yes"];
    let output = world.quorate(1, &command).await;
    println!("{output}");
    for line in [
        "n5 has caught up and is now a voter",
        "n5 can sign with 1 of 1 keys",
        "was removed permanently",
        "Fault tolerance: 1 node.",
    ] {
        assert!(output.contains(line), "{line:?} is missing:\n{output}");
    }

    let again = world.quorate(2, &command).await;
    assert!(again.ends_with("Fault tolerance: 1 node."), "{again}");
    assert_eq!(voter_count(world.node(2)).await, 3);

    // The new node has the earlier watermarks, and keeps the quorum when another node fails.
    world.kill(1);
    let others = client(&[new.process.signer_url(), world.node(2).signer_url()]);
    let same = sign_with_retry(&others, &world.checker, &key, &signed).await;
    assert_eq!(same.signature(), first);

    let other = attestation(&key, level_round(1, 0), 1);
    sign_with_retry(&others, &world.checker, &key, &other)
        .await
        .conflict();

    let next = attestation(&key, level_round(2, 0), 0);
    sign_with_retry(&others, &world.checker, &key, &next)
        .await
        .signature();

    world.start(3);
    let old = world.cluster.node(3).unwrap();
    let ended = old.wait_for_exit(PATIENCE).await.unwrap();
    assert_eq!(ended.code(), Some(66));
    let log = fs::read_to_string(old.log()).unwrap();
    assert!(log.contains("removed from its cluster"), "{log}");

    old.start().unwrap();
    assert_eq!(old.wait_for_exit(PATIENCE).await.unwrap().code(), Some(66));
}

#[tokio::test]
async fn every_running_node_is_replaced_without_losing_a_request_r38() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let signed = Arc::new(AtomicUsize::new(0));
    let stop = Arc::new(AtomicBool::new(false));

    let mut new = Vec::new();
    for id in 4..=6 {
        new.push(new_node(&world, id).await);
    }
    let urls = new.iter().map(|node| node.process.signer_url());
    let urls: Vec<_> = urls
        .chain((1..=3).map(|id| world.node(id).signer_url()))
        .collect();

    let baking = tokio::spawn(bake(
        client(&urls),
        (Arc::clone(&world.checker), key.clone()),
        Arc::clone(&signed),
        Arc::clone(&stop),
    ));
    wait_for_signatures(&signed, 20).await;

    // Replace the leader first.
    let leader = world.leader().await;
    let mut order = vec![leader];
    order.extend((1..=3).filter(|id| *id != leader));
    for (old, node) in order.iter().zip(&new) {
        let id = old.to_string();
        let command = ["cluster", "replace", &id, &node.member, "--yes"];
        let output = world.quorate(*old, &command).await;
        println!("{output}");
        let ended = world
            .cluster
            .node(*old)
            .unwrap()
            .wait_for_exit(PATIENCE)
            .await;
        assert_eq!(ended.unwrap().code(), Some(66));
        wait_for_signatures(&signed, 20).await;
    }

    stop.store(true, Ordering::Relaxed);
    baking.await.unwrap();
    let status = new[0].run_with_retry(&["cluster", "status"]).await;
    assert!(status.ends_with("Fault tolerance: 1 node."), "{status}");
    assert_eq!(voter_count(&new[0].process).await, 3);
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_cluster_of_one_node_grows_to_five_and_shrinks_again_r38() {
    // This cluster only provides the keys and a directory.
    let world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let keys = world.node(1).data_dir().join("keys");
    let first_node = NewNode::start(11, world.dir(), &keys, &[]).await;
    first_node
        .run_with_retry(&["cluster", "bootstrap", "--single", &first_node.member])
        .await;

    let public = key.to_string();
    let enroll = ["key", "enroll", &public, "--yes", "--any-chain-from", "0"];
    first_node.run_with_retry(&enroll).await;

    let signed = attestation(&key, level_round(1, 0), 0);
    let alone = client(&[first_node.process.signer_url()]);
    let first = sign_with_retry(&alone, &world.checker, &key, &signed)
        .await
        .signature();

    let refused = first_node
        .process
        .run(&["cluster", "remove", "1", "--yes"])
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("the cluster would have 0 nodes"),
        "{refused}"
    );

    let join = [first_node.member.clone()];
    let mut new = Vec::new();
    for (id, end) in [
        (12, "Fault tolerance: 1 node."),
        (14, "Fault tolerance: 2 nodes."),
    ] {
        for id in id..id + 2 {
            new.push(NewNode::start(id, world.dir(), &keys, &join).await);
        }

        let [.., a, b] = &new[..] else { unreachable!() };
        let output = first_node
            .run_with_retry(&["cluster", "add", &a.member, &b.member])
            .await;
        assert!(output.ends_with(end), "{output}");
        assert_eq!(voter_count(&first_node.process).await, new.len() + 1);

        let others = client(&[a.process.signer_url(), b.process.signer_url()]);
        let same = sign_with_retry(&others, &world.checker, &key, &signed).await;
        assert_eq!(same.signature(), first);
    }

    // Two of five nodes fail, and are removed.
    new[0].process.kill().unwrap();
    new[1].process.kill().unwrap();
    let next = attestation(&key, level_round(2, 0), 0);
    sign_with_retry(&alone, &world.checker, &key, &next)
        .await
        .signature();

    let output = first_node
        .run_with_retry(&["cluster", "remove", "2", "3", "--yes"])
        .await;
    assert!(output.ends_with("Fault tolerance: 1 node."), "{output}");
    assert_eq!(voter_count(&first_node.process).await, 3);

    let output = first_node
        .run_with_retry(&["cluster", "remove", "4", "5", "--yes"])
        .await;
    assert!(output.contains("Fault tolerance: 0 nodes."), "{output}");
    assert_eq!(voter_count(&first_node.process).await, 1);

    let other = attestation(&key, level_round(2, 0), 1);
    sign_with_retry(&alone, &world.checker, &key, &other)
        .await
        .conflict();
}

/// The nodes of a cluster whose members change.
struct Fleet {
    world: World,
    /// The nodes that replaced others.
    new: Vec<NewNode>,
    /// Where the bakers send their requests.
    urls: Arc<Mutex<Vec<String>>>,
}

impl Fleet {
    fn node(&mut self, id: u64) -> &mut NodeProcess {
        let mut new = self.new.iter_mut().map(|new| &mut new.process);
        match new.find(|node| node.id() == id) {
            Some(node) => node,
            None => self.world.cluster.node(id).unwrap(),
        }
    }

    fn admin(&self, id: u64) -> AdminClient {
        let home = self.world.dir().join(format!("node{id}"));
        AdminClient::new(&home.join("data/admin.sock"), PATIENCE).unwrap()
    }

    /// Sends a command in the background, so that the caller can kill a node while it is in flight.
    async fn start_command(
        &self,
        id: u64,
        command: OperatorCommand,
    ) -> JoinHandle<Result<Committed, ExitError>> {
        let admin = self.admin(id);
        let (started, has_started) = oneshot::channel();
        let sent = tokio::spawn(async move {
            started.send(()).unwrap();
            admin.propose(command).await
        });
        has_started.await.unwrap();
        sent
    }

    /// Retries a command in case the first attempt was lost. Repeating it is harmless.
    async fn repeat_command(&self, id: u64, command: &OperatorCommand) {
        let admin = self.admin(id);
        let again = || async {
            let sent = admin.propose(command.clone()).await;
            sent.map_err(|error| error.to_string())
        };
        wait_for("the command", PATIENCE, again).await.unwrap();
    }

    /// Waits until the node `id` reports that `node` has a status, or is no longer listed.
    async fn wait_until(&self, id: u64, node: u64, wanted: Option<NodeStatus>) -> Status {
        let reported = || async {
            let status = self
                .admin(id)
                .status()
                .await
                .map_err(|error| error.to_string())?;
            let found = status.nodes.iter().find(|report| report.id == NodeId(node));
            if found.map(|report| report.status) != wanted {
                return Err(format!("node {id} reports {:?}", status.nodes));
            }
            Ok(status)
        };
        let what = format!("node {node} to be {wanted:?}");
        wait_for(&what, PATIENCE, reported).await.unwrap()
    }
}

/// A baker whose attestations conflict with those of any baker with a different `variant`.
struct ConflictingBaker {
    variant: u64,
    key: PublicKey,
    checker: Arc<Checker>,
    urls: Arc<Mutex<Vec<String>>>,
    signed: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
}

impl ConflictingBaker {
    async fn run(self) {
        for level_round in rounds(5) {
            let urls = self.urls.lock().unwrap().clone();
            let message = attestation(&self.key, level_round, self.variant);
            let outcome = sign_with_retry(&client(&urls), &self.checker, &self.key, &message).await;
            if matches!(outcome, Outcome::Signed(_)) {
                self.signed.fetch_add(1, Ordering::Relaxed);
            }

            if self.stop.load(Ordering::Relaxed) {
                return;
            }
        }
    }
}

/// Kills and restarts a node in each role, either while the command is in flight or as soon as the
/// new node reaches the next step.
#[tokio::test]
#[ignore = "in test-rest"]
async fn a_replacement_survives_kill_9_of_any_node_at_any_step_r38() {
    let world = World::of(&[Curve::Ed25519]).await;
    let urls = (1..=3).map(|id| world.node(id).signer_url()).collect();
    let urls = Arc::new(Mutex::new(urls));
    let signed = Arc::new(AtomicUsize::new(0));
    let stop = Arc::new(AtomicBool::new(false));

    let mut bakers = Vec::new();
    for variant in 1..=2 {
        let baker = ConflictingBaker {
            variant,
            key: world.key(Curve::Ed25519),
            checker: Arc::clone(&world.checker),
            urls: Arc::clone(&urls),
            signed: Arc::clone(&signed),
            stop: Arc::clone(&stop),
        };
        bakers.push(tokio::spawn(baker.run()));
    }

    let keys = world.node(1).data_dir().join("keys");
    let mut fleet = Fleet {
        world,
        new: Vec::new(),
        urls,
    };

    let mut voters = vec![1, 2, 3];
    let mut id = 3;
    for step in [None, Some(NodeStatus::Joining), Some(NodeStatus::Voter)] {
        for victim in ["the leader", "a follower", "the new node", "the old node"] {
            id += 1;
            let status = fleet
                .wait_until(voters[0], voters[1], Some(NodeStatus::Voter))
                .await;
            let leader = status.leader.map_or(voters[0], |leader| leader.0);
            let followers: Vec<u64> = voters.iter().copied().filter(|id| *id != leader).collect();
            let [old, observer] = followers[..] else {
                panic!("the leader {leader} is not one of {voters:?}")
            };

            let new = NewNode::start(id, fleet.world.dir(), &keys, &members(&status)).await;
            let command = OperatorCommand::ChangeNodes {
                join: vec![new.member.parse::<MemberSpec>().unwrap().member()],
                leave: [NodeId(old)].into(),
            };
            fleet.urls.lock().unwrap().push(new.process.signer_url());
            fleet.new.push(new);

            let sent = fleet.start_command(observer, command.clone()).await;
            if step.is_some() {
                sent.await.unwrap().unwrap();
                fleet.wait_until(observer, id, step).await;
            }

            let killed = match victim {
                "the leader" => leader,
                "a follower" => observer,
                "the new node" => id,
                _ => old,
            };
            println!("{victim}, node {killed}, is killed when node {id} is {step:?}");
            fleet.node(killed).kill().unwrap();
            wait_for_signatures(&signed, 5).await;
            fleet.node(killed).start().unwrap();

            let survivor = if killed == observer { leader } else { observer };
            fleet.repeat_command(survivor, &command).await;
            fleet
                .wait_until(survivor, id, Some(NodeStatus::Voter))
                .await;
            fleet.wait_until(survivor, old, None).await;

            let ended = fleet.node(old).wait_for_exit(PATIENCE).await.unwrap();
            assert_eq!(ended.code(), Some(66), "node {old}");
            let url = fleet.node(old).signer_url();
            fleet.urls.lock().unwrap().retain(|other| *other != url);
            voters = vec![leader, observer, id];
        }
    }

    wait_for_signatures(&signed, 20).await;
    stop.store(true, Ordering::Relaxed);
    for baker in bakers {
        baker.await.unwrap();
    }
}
