//! A simulated cluster in which every node has a sign path.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft_store::memory::MemoryDisk;
use raft_store::replica::Committed;
use raft_store::runtime::{self, SeedGuard};
use rules::NodeId;
use rules::command::AUTO_MODE_FORMAT;
use rules::command::{ApplyOutcome, Enrollment, OperatorCommand};
use rules::state::{Chains, KeyRole, Policy, SignatureMode};
use tezos::{Kind, Level, PublicKey, PublicKeyHash};
use tokio::time::Instant;

use super::sign_request;
use super::signer::TestSigner;
use crate::cluster::tests::simulation::{self, Hops, lock};
use crate::config::Limits;
use crate::keys::{Keyring, Keystore};
use crate::metrics::Metrics;
use crate::request::SignerRequest;
use crate::request::reply::Reply;
use crate::sign::SignPath;

/// The nodes and the network between them.
pub(crate) struct World {
    network: Arc<simulation::World>,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    /// Makes elections take the same time in each run. Otherwise, two candidates sometimes split
    /// the vote, and a request waits for a leader in vain.
    _seeded: SeedGuard,
}

pub(crate) struct Node {
    pub(crate) path: Arc<SignPath>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) disk: MemoryDisk,
    pub(crate) node: simulation::Node,
}

impl World {
    /// Starts `count` nodes, each with the same `signers`, and waits for a leader.
    pub(crate) async fn start(count: u64, signers: &[Arc<dyn Keystore>]) -> Self {
        Self::start_with(count, &Limits::default(), |_node| signers.to_vec()).await
    }

    /// Starts `count` nodes, each with the signers that `signers` returns.
    pub(crate) async fn start_with(
        count: u64,
        limits: &Limits,
        signers: impl Fn(NodeId) -> Vec<Arc<dyn Keystore>>,
    ) -> Self {
        Self::with_keyrings(count, limits, |node| Keyring::from_keystores(signers(node))).await
    }

    /// Starts `count` nodes, each with the keyring that `keyring` returns.
    pub(crate) async fn with_keyrings(
        count: u64,
        limits: &Limits,
        keyring: impl Fn(NodeId) -> Keyring,
    ) -> Self {
        let seeded = runtime::seed(1);
        let network = Arc::<simulation::World>::default();
        let mut nodes = BTreeMap::new();
        for (id, node) in simulation::bootstrap(&network, count, |_, _| ()).await {
            nodes.insert(id, Node::new(node, keyring(id), limits).await);
        }
        let world = Self {
            network,
            nodes,
            _seeded: seeded,
        };
        world.leader().await;
        world
    }

    /// Cuts power to every node, restarts them with `signers`, and waits for a leader.
    pub(crate) async fn cut_power(&mut self, signers: &[Arc<dyn Keystore>]) {
        for node in self.nodes.values() {
            node.disk.power_cut(0);
            node.node.process.kill();
        }
        lock(&self.network.ports).clear();
        for (id, node) in &mut self.nodes {
            let started = simulation::Node::start(*id, node.disk.clone(), &self.network).await;
            *node = Node::new(
                started,
                Keyring::from_keystores(signers.to_vec()),
                &Limits::default(),
            )
            .await;
        }
        self.leader().await;
    }

    /// Waits until a quorum confirms a connected node as its leader, and returns that node's ID.
    pub(crate) async fn leader(&self) -> NodeId {
        loop {
            for (id, node) in self.connected() {
                if node
                    .path
                    .replica()
                    .read_barrier(deadline_in_secs(1))
                    .await
                    .is_ok()
                {
                    return *id;
                }
            }
            // Time is virtual, so it advances as soon as there is nothing else to do.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Returns a follower, once it knows who the leader is.
    pub(crate) async fn follower(&self) -> NodeId {
        let leader = self.leader().await;
        let (id, node) = self.nodes.iter().find(|(id, _)| **id != leader).unwrap();
        node.node.sees(|view| view.leader == Some(leader)).await;
        *id
    }

    /// Enrolls `key` on every chain.
    pub(crate) async fn enroll(&self, key: &PublicKey, signatures: SignatureMode) {
        let enrollment = enrollment(key, signatures);
        self.command(OperatorCommand::Enroll(Box::new(enrollment)))
            .await;
    }

    /// Commits a command and waits until every connected node has applied it.
    /// It first activates the log format that the command needs.
    pub(crate) async fn command(&self, command: OperatorCommand) {
        if let OperatorCommand::Enroll(enrollment) = &command
            && enrollment.policy.signatures == SignatureMode::Auto
        {
            self.commit(OperatorCommand::Format {
                format: AUTO_MODE_FORMAT,
            })
            .await;
            self.announce_keystores(enrollment.public_key.hash()).await;
        }
        self.commit(command).await;
    }

    /// Has the nodes tell each other who signs deterministically, which `auto` mode depends on.
    async fn announce_keystores(&self, key: PublicKeyHash) {
        for Node { path, .. } in self.nodes.values() {
            if path.keyring.is_deterministic(&key) {
                let mut capabilities = path.cluster.capabilities();
                capabilities.deterministic_keys.insert(key);
                path.cluster.set_capabilities(capabilities);
            }
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    async fn commit(&self, command: OperatorCommand) {
        let leader = self.leader().await;
        let proposed = self.nodes[&leader]
            .path
            .replica()
            .propose(command, deadline_in_secs(5));
        let Committed { entry, outcome } = proposed.await.unwrap();
        std::assert_matches!(outcome, ApplyOutcome::Applied { .. });
        for (_, node) in self.connected() {
            let replica = node.path.replica();
            assert!(
                replica
                    .wait_until_applied(entry.index, deadline_in_secs(5))
                    .await
            );
        }
    }

    /// Sends a request to node `to`.
    pub(crate) async fn send(&self, to: NodeId, request: SignerRequest) -> Reply {
        self.nodes[&to].path.handle_request(request).await
    }

    /// Asks node `to` to sign `message` with the key of `signer`.
    pub(crate) async fn sign(&self, to: NodeId, signer: &TestSigner, message: Vec<u8>) -> Reply {
        self.send(to, sign_request(&signer.key(), message)).await
    }

    /// Isolates a node from its peers. Bakers can still reach it.
    pub(crate) fn cut(&self, node: NodeId) {
        lock(&self.network.cut).insert(node);
    }

    pub(crate) fn reconnect(&self, node: NodeId) {
        lock(&self.network.cut).remove(&node);
    }

    /// Sets what happens to forwarded requests from now on.
    pub(crate) fn set_forwarding(&self, hops: Hops) {
        *lock(&self.network.hops) = hops;
    }

    /// Returns the number of forwarded requests.
    pub(crate) fn forwarded(&self) -> usize {
        self.network.forwarded.load(Ordering::SeqCst)
    }

    fn connected(&self) -> impl Iterator<Item = (&NodeId, &Node)> {
        let cut = lock(&self.network.cut).clone();
        self.nodes.iter().filter(move |(id, _)| !cut.contains(id))
    }
}

impl Node {
    async fn new(node: simulation::Node, keyring: Keyring, limits: &Limits) -> Self {
        let metrics = Arc::<Metrics>::default();
        let path = node.sign_path(keyring, limits, &metrics).await;
        let disk = node.disk.clone();
        Self {
            path,
            metrics,
            disk,
            node,
        }
    }
}

/// Creates an enrollment that allows every kind on every chain.
pub(crate) fn enrollment(key: &PublicKey, signatures: SignatureMode) -> Enrollment {
    Enrollment {
        generation: 0,
        public_key: key.clone(),
        policy: Policy {
            role: KeyRole::Baker,
            signatures,
            kinds: Kind::ALL.iter().copied().collect(),
            operations: BTreeSet::new(),
            ballots: BTreeSet::new(),
            chains: Chains::Any {
                first_level: Level::ZERO,
            },
            authorized_keys: Vec::new(),
        },
        imports: Vec::new(),
    }
}

pub(crate) fn deadline_in_secs(seconds: u64) -> Instant {
    let now = Instant::now();
    now.checked_add(Duration::from_secs(seconds)).unwrap()
}
