//! Complete nodes in one thread and in virtual time, on a simulated network and disks in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use raft_store::identity::ClusterState;
use raft_store::memory::MemoryDisk;
use raft_store::runtime;
use rules::NodeId;
use rules::command::{ApplyOutcome, Enrollment, OperatorCommand};
use rules::state::{Chains, KeyRole, Policy, SignatureMode};
use tezos::{Curve, Kind, Level, PublicKey, PublicKeyHash, Signature};
use tokio::time::{Instant, timeout};

use super::simulation::{
    FsyncDriver, Node, TIMEOUT, World, address, bootstrap, key, lock, node_key,
};
use super::world::attestation;
use crate::cluster::{Capabilities, View};
use crate::config::{Limits, Times};
use crate::exit::Exit;
use crate::keys::Keyring;
use crate::request::reply::Reply;
use crate::request::{SignRequest, SignerRequest};
use crate::sign::tests::signer::TestSigner;

/// Bootstraps three nodes, enrolls a key, signs, kills the leader, and signs again.
async fn failover_scenario(world: Arc<World>, signer: TestSigner) -> [Signature; 2] {
    let nodes = bootstrapped(&world).await;
    let mut paths = BTreeMap::new();
    for (id, node) in &nodes {
        let limits = Limits::default();
        let metrics = Arc::default();
        let path = node.sign_path(
            Keyring::from_keystores([signer.shared()]),
            &limits,
            &metrics,
        );
        paths.insert(*id, path.await);
    }
    enroll(&nodes[&NodeId(2)], signer.key()).await;

    let sign = async |id: NodeId, level: u32| {
        let path = Arc::clone(&paths[&id]);
        let request = attest(signer.key().hash(), level);
        let reply = nodes[&id]
            .process
            .spawn(async move { path.handle_request(request).await })
            .await
            .unwrap();
        let Reply::Signed { signature, .. } = reply else {
            panic!("node {id} says {reply:?}");
        };
        signature
    };

    let leader = nodes[&NodeId(1)]
        .sees(|view| view.leader.is_some())
        .await
        .leader
        .unwrap();
    let others: Vec<NodeId> = (1..=3).map(NodeId).filter(|id| *id != leader).collect();
    let first = sign(others[0], 10).await;

    world.record(format!("{leader} is killed"));
    let killed = Instant::now();
    nodes[&leader].disk.crash();
    nodes[&leader].process.kill();
    lock(&world.ports).remove(&address(leader));
    nodes[&others[0]]
        .sees(|view| view.leader.is_some_and(|id| id != leader))
        .await;
    // The followers notice the exit without waiting for any timeout.
    assert!(killed.elapsed() < Times::default().heartbeat);
    let second = sign(others[1], 11).await;
    world.record("signed".to_owned());

    // The killed node has let go of its disk, so it can start again as a follower.
    let node = Node::start(leader, nodes[&leader].disk.clone(), &world).await;
    node.sees(|view| view.leader.is_some_and(|id| id != leader) && view.applied >= Some(4))
        .await;
    [first, second]
}

/// Bootstraps three nodes whose fsyncs take virtual time.
pub(crate) async fn bootstrapped(world: &Arc<World>) -> BTreeMap<NodeId, Node> {
    let prepare = |node, disk: &MemoryDisk| {
        disk.set_driver(Arc::new(FsyncDriver {
            node,
            disk: disk.clone(),
            world: Arc::clone(world),
        }));
    };
    bootstrap(world, 3, prepare).await
}

pub(crate) async fn enroll(node: &Node, public_key: PublicKey) {
    let enrollment = OperatorCommand::Enroll(Box::new(Enrollment {
        generation: 0,
        public_key,
        policy: Policy {
            role: KeyRole::Baker,
            signatures: SignatureMode::Deterministic,
            kinds: [Kind::Attestation].into(),
            operations: [].into(),
            ballots: [].into(),
            chains: Chains::Any {
                first_level: Level::ZERO,
            },
            authorized_keys: vec![],
        },
        imports: vec![],
    }));

    let proposed = node.cluster.propose(enrollment, Instant::now() + TIMEOUT);
    let committed = node.process.run(proposed).await.unwrap();
    assert_eq!(committed.outcome, ApplyOutcome::Applied { generation: 1 });
}

fn attest(key: PublicKeyHash, level: u32) -> SignerRequest {
    SignerRequest::Sign(SignRequest {
        key,
        bytes: attestation(level, 1),
        authentication: None,
        version: None,
        authorized_only: false,
    })
}

/// Runs [`failover_scenario`] with a seed, and returns the signatures and the event log.
fn run(seed: u64, signer: &TestSigner) -> ([Signature; 2], Vec<String>) {
    let _seeded = runtime::seed(seed);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .unwrap();

    let world = Arc::new(World::default());
    let signed = runtime.block_on(failover_scenario(Arc::clone(&world), signer.clone()));
    let events = std::mem::take(&mut *lock(&world.events));
    (signed, events)
}

#[test]
fn simulated_nodes_survive_a_dead_leader_deterministically() {
    let signer = TestSigner::deterministic(Curve::Ed25519);
    let (signed, events) = run(1, &signer);
    assert_ne!(signed[0], signed[1]);

    for _ in 0..3 {
        let (again, repeated) = run(1, &signer);
        assert_eq!(again, signed);
        for (index, (expected, actual)) in events.iter().zip(&repeated).enumerate() {
            assert_eq!(expected, actual, "event {index}");
        }
        assert_eq!(events.len(), repeated.len());
    }

    // The scenario leaves little to chance, so two seeds can produce the same run.
    assert!(
        (2..10).any(|seed| run(seed, &signer).1 != events),
        "the seed has no effect on the run"
    );
}

/// A leader whose HSM hangs needs to know right away which other nodes can sign (R30).
#[tokio::test(start_paused = true)]
async fn capability_changes_reach_peers_immediately_r30() {
    let world = Arc::new(World::default());
    let nodes = bootstrapped(&world).await;
    let heartbeat = Times::default().heartbeat;
    let key = TestSigner::deterministic(Curve::Ed25519).key().hash();

    for able in [true, false, true, false, true] {
        let before = Instant::now();
        nodes[&NodeId(3)].cluster.set_capabilities(Capabilities {
            can_sign: BTreeMap::from([(key, able)]),
            ..Capabilities::default()
        });

        for id in [1, 2].map(NodeId) {
            let knows = |view: &View| {
                let hello = view
                    .peers
                    .get(&NodeId(3))
                    .and_then(|peer| peer.hello.as_ref());
                hello.is_some_and(|hello| hello.can_sign.get(&key) == Some(&able))
            };
            nodes[&id].sees(knows).await;
        }
        assert!(before.elapsed() < heartbeat, "{:?}", before.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_stops_the_node_with_the_io_exit_code_r17() {
    let world = Arc::new(World::default());
    let disk = MemoryDisk::new();
    disk.create_node(node_key(NodeId(1)), ClusterState::None)
        .unwrap();
    let node = Node::start(NodeId(1), disk, &world).await;
    let members = [format!("{}#{}", address(NodeId(1)), key(NodeId(1)))
        .parse()
        .unwrap()];
    node.process
        .run(node.cluster.bootstrap(&members))
        .await
        .unwrap();
    node.sees(|view| view.is_leader).await;

    node.disk.set_full(true);
    let command = OperatorCommand::Format { format: 1 };
    let deadline = Instant::now() + TIMEOUT;
    node.process
        .run(node.cluster.propose(command, deadline))
        .await
        .ok();

    let error = timeout(TIMEOUT, node.cluster.wait_for_fatal_error())
        .await
        .unwrap();
    assert_eq!(error.exit, Exit::Io, "{error}");
}
