//! A test harness of three nodes with real sockets and data directories.

mod resources;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use raft_store::data_dir::DataDir;
use raft_store::replica::{CommitError, GrantDecision};
use rules::NodeId;
use rules::command::{ApplyOutcome, Enrollment, OperatorCommand};
use rules::policy::{self, PolicyDecision, Request};
use rules::state::{Chains, KeyRole, Policy, SignatureMode};
use tempfile::TempDir;
use test_kit::wait_for;
use tezos::message::SignableMessage;
use tezos::{Curve, Kind, Level, PublicKeyHash, SecretKey};
use tokio::net::TcpSocket;
use tokio::time::{Instant, timeout};
use tracing_subscriber::Layer as _;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

pub(super) use self::resources::increment_boot_counter;
use self::resources::{listen, reserve_port, start_node, wait_until_unlocked};
use crate::cluster::{Cluster, MemberSpec, View};

/// A test fails if it waits longer than this.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

/// Three nodes and their data directories.
pub(super) struct World {
    pub(super) nodes: BTreeMap<NodeId, Cluster>,
    /// Additional nodes that run from a copied data directory.
    copies: Mutex<Vec<(Cluster, PathBuf)>>,
    addresses: BTreeMap<NodeId, SocketAddr>,
    _reserved: Vec<TcpSocket>,
    pub(super) members: Vec<MemberSpec>,
    key: SecretKey,
    root: TempDir,
}

/// Stops every node before its data directory is removed, because a node that can't write its
/// rollback guard would terminate the test process.
impl Drop for World {
    fn drop(&mut self) {
        let copies = std::mem::take(&mut *self.copies.lock().unwrap());
        let nodes = std::mem::take(&mut self.nodes)
            .into_iter()
            .map(|(id, node)| (node, self.directory(id)));
        let running: Vec<_> = nodes.chain(copies).collect();

        let end = async {
            for (node, directory) in running {
                node.shutdown().await;
                drop(node);
                wait_until_unlocked(&directory).await;
            }
        };
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(end));
    }
}

impl World {
    /// Starts three nodes that are in no cluster yet.
    pub(super) async fn without_cluster() -> Self {
        // The log is shown if the test fails.
        let filter = Targets::new().with_target("node", tracing::Level::INFO);
        let log = tracing_subscriber::fmt::layer().with_test_writer();
        tracing_subscriber::registry()
            .with(log.with_filter(filter))
            .try_init()
            .ok();

        // Avoid /tmp, which may be in memory.
        let executable = std::env::current_exe().unwrap();
        let root = tempfile::tempdir_in(executable.parent().unwrap()).unwrap();

        // These sockets never listen, but they reserve the ports while nodes are stopped.
        let reserved: Vec<_> = (0..3).map(|_| reserve_port()).collect();
        let mut addresses: Vec<_> = reserved
            .iter()
            .map(|socket| socket.local_addr().unwrap())
            .collect();
        // A bootstrap assigns node IDs in the order of the addresses.
        addresses.sort_by_key(SocketAddr::port);

        let mut world = Self {
            nodes: BTreeMap::new(),
            copies: Mutex::default(),
            addresses: BTreeMap::new(),
            _reserved: reserved,
            members: Vec::new(),
            key: SecretKey::generate(Curve::Ed25519).unwrap(),
            root,
        };
        for (id, address) in (1..).map(NodeId).zip(addresses) {
            let fingerprint = DataDir::create(&world.directory(id)).unwrap();
            world
                .members
                .push(format!("{address}#{fingerprint}").parse().unwrap());
            world.addresses.insert(id, address);
            world.start(id).await;
        }
        world
    }

    /// Starts a cluster with a leader.
    pub(super) async fn bootstrapped() -> Self {
        let world = Self::without_cluster().await;
        for node in world.nodes.values() {
            node.bootstrap(&world.members).await.unwrap();
        }
        world.leader().await;
        world
    }

    /// Starts a cluster, and enrolls a key through a follower.
    pub(super) async fn enrolled() -> Self {
        let world = Self::bootstrapped().await;
        let leader = world.leader().await;
        let follower = world.nodes.iter().find(|(id, _)| **id != leader).unwrap().1;
        let committed = follower
            .propose(world.enrollment(), deadline())
            .await
            .unwrap();
        assert_eq!(committed.outcome, ApplyOutcome::Applied { generation: 1 });
        world
    }

    pub(super) fn enrollment(&self) -> OperatorCommand {
        OperatorCommand::Enroll(Box::new(Enrollment {
            generation: 0,
            public_key: self.key.public_key().clone(),
            policy: Policy {
                role: KeyRole::Baker,
                signatures: SignatureMode::Deterministic,
                kinds: [Kind::Block, Kind::Preattestation, Kind::Attestation].into(),
                operations: [].into(),
                ballots: [].into(),
                chains: Chains::Any {
                    first_level: Level::new(0).unwrap(),
                },
                authorized_keys: vec![],
            },
            imports: vec![],
        }))
    }

    pub(super) fn key_hash(&self) -> PublicKeyHash {
        self.key.public_key().hash()
    }

    pub(super) fn directory(&self, id: NodeId) -> PathBuf {
        self.root.path().join(format!("node{id}"))
    }

    /// Waits until all running nodes know the same leader, and returns it.
    pub(super) async fn leader(&self) -> NodeId {
        let common_leader = || async {
            let seen: Vec<_> = self
                .nodes
                .values()
                .map(|node| node.view().borrow().leader)
                .collect();
            let first = seen.first().copied().flatten();
            let all_agree = seen.iter().all(|leader| *leader == first);
            first
                .filter(|leader| all_agree && self.nodes.contains_key(leader))
                .ok_or_else(|| format!("{seen:?}"))
        };
        wait_for("a common leader", TIMEOUT, common_leader)
            .await
            .unwrap()
    }

    /// Returns the two nodes other than `id`, both of which must be running.
    pub(super) fn peers_of(&self, id: NodeId) -> [NodeId; 2] {
        let mut peers = self.nodes.keys().copied().filter(|peer| *peer != id);
        [peers.next().unwrap(), peers.next().unwrap()]
    }

    pub(super) async fn assert_granted(&self, level: u32, salt: u8) {
        let decision = self.request_grant(level, salt).await;
        std::assert_matches!(
            decision,
            GrantDecision::Grant(_),
            "expected a grant for level {level}, salt {salt}: {decision:?}"
        );
    }

    pub(super) async fn assert_refused(&self, level: u32, salt: u8) {
        let decision = self.request_grant(level, salt).await;
        std::assert_matches!(
            decision,
            GrantDecision::Refused(_),
            "expected a refusal for level {level}, salt {salt}: {decision:?}"
        );
    }

    /// Requests a grant for an attestation at `level`, retrying if the leader changes. Different
    /// salts produce conflicting attestations.
    pub(super) async fn request_grant(&self, level: u32, salt: u8) -> GrantDecision {
        let request = || async {
            let leader = self.leader().await;
            self.try_request_grant(leader, level, salt)
                .await
                .map_err(|error| error.to_string())
        };
        wait_for("a grant decision", TIMEOUT, request)
            .await
            .unwrap()
    }

    pub(super) async fn try_request_grant(
        &self,
        node: NodeId,
        level: u32,
        salt: u8,
    ) -> Result<GrantDecision, CommitError> {
        let replica = self.nodes[&node].replica().unwrap();
        let request = Request {
            key: self.key_hash(),
            message: SignableMessage::decode(Curve::Ed25519, attestation(level, salt)).unwrap(),
            authentication: None,
            version: None,
            authorized_only: false,
        };

        let decision = policy::allow(&replica.state(), &request);
        let PolicyDecision::Consensus(allowed) = decision else {
            // This node hasn't applied the enrollment yet, so make the caller retry.
            return Err(CommitError::NotLeader { leader: None });
        };
        replica
            .advance(allowed, Instant::now() + Duration::from_secs(2))
            .await
    }

    /// Waits until the watermark is at `level` on every running node.
    pub(super) async fn wait_for_watermark(&self, level: u32) {
        let all_reached = || async {
            for (id, node) in &self.nodes {
                let state = node.replica().unwrap().state();
                let watermarks = state
                    .keys
                    .get(&self.key_hash())
                    .map(|key| key.watermarks.clone());
                let highest = watermarks
                    .into_iter()
                    .flatten()
                    .map(|(_, watermark)| watermark.level_round.level.get())
                    .max();
                if highest != Some(level) {
                    return Err(format!("node {id} is at {highest:?}"));
                }
            }
            Ok(())
        };

        wait_for(
            &format!("a watermark at level {level}"),
            TIMEOUT,
            all_reached,
        )
        .await
        .unwrap();
    }

    /// Stops a node without transferring leadership first.
    pub(super) async fn stop(&mut self, id: NodeId) {
        let node = self.nodes.remove(&id).unwrap();
        node.shutdown().await;
        drop(node);
        self.wait_until_free(id).await;
    }

    /// Stops two nodes at the same time, without waiting for them to unlock their data directories.
    pub(super) async fn stop_both(&mut self, ids: [NodeId; 2]) {
        let [first, second] = ids.map(|id| self.nodes.remove(&id).unwrap());
        tokio::join!(first.shutdown(), second.shutdown());
    }

    /// Waits until a stopped node has unlocked its data directory.
    pub(super) async fn wait_until_free(&self, id: NodeId) {
        wait_until_unlocked(&self.directory(id)).await;
    }

    /// Starts a node at its reserved address.
    pub(super) async fn start(&mut self, id: NodeId) {
        let directory = DataDir::open(&self.directory(id), None).unwrap();
        let listener = listen(self.addresses[&id]).await;
        self.nodes
            .insert(id, start_node(directory, listener).await.unwrap());
    }

    /// Starts an additional node from a copied data directory.
    pub(super) async fn start_copy(&self, path: &Path, address: SocketAddr) -> Cluster {
        let directory = DataDir::open(path, None).unwrap();
        let listener = listen(address).await;
        let node = start_node(directory, listener).await.unwrap();
        self.copies
            .lock()
            .unwrap()
            .push((node.clone(), path.to_owned()));
        node
    }

    pub(super) async fn stop_copies(&self) {
        let copies = std::mem::take(&mut *self.copies.lock().unwrap());
        for (node, path) in copies {
            node.shutdown().await;
            drop(node);
            wait_until_unlocked(&path).await;
        }
    }

    pub(super) fn address(&self, id: NodeId) -> SocketAddr {
        self.addresses[&id]
    }

    /// Copies the data directory of a node that is not running.
    pub(super) fn copy(&self, id: NodeId, name: &str) -> PathBuf {
        let to = self.root.path().join(name);
        test_kit::copy(&self.directory(id), &to);
        to
    }

    /// Removes the data directory of a node.
    pub(super) fn wipe(&self, id: NodeId) {
        fs::remove_dir_all(self.directory(id)).unwrap();
    }

    /// Waits until all other nodes trust this boot of a node.
    pub(super) async fn wait_until_trusted(&self, id: NodeId, boot: u64) {
        for other in self.nodes.keys().filter(|other| **other != id) {
            self.wait_for_view(*other, "the new boot", |view| {
                let hello = view.peers[&id].hello.as_ref();
                hello.is_some_and(|hello| hello.boot.counter == boot)
            })
            .await;
        }
    }

    /// Waits until the view of a node meets a condition.
    pub(super) async fn wait_for_view(
        &self,
        id: NodeId,
        description: &str,
        condition: impl Fn(&View) -> bool,
    ) -> View {
        let mut view = self.nodes[&id].view();
        let seen = timeout(TIMEOUT, view.wait_for(|view| condition(view))).await;
        seen.unwrap_or_else(|_| panic!("node {id} does not see {description}"))
            .unwrap()
            .clone()
    }
}

/// Returns an attestation without DAL for round 0: magic byte, chain, branch, tag 21, committee
/// slot, level, round, payload hash (`Operation_repr` in Octez).
pub(crate) fn attestation(level: u32, salt: u8) -> Vec<u8> {
    let mut bytes = vec![0x13, 1, 2, 3, 4];
    bytes.extend([salt; 32]);
    bytes.extend([21, 0, 7]);
    bytes.extend(level.to_be_bytes());
    bytes.extend(0u32.to_be_bytes());
    bytes.extend([9; 32]);
    bytes
}
