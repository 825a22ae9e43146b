//! A test harness that runs nodes in one thread, over a simulated network that can be partitioned.
//! Messages and fsyncs take a fixed amount of virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use raft_store::identity::{ClusterState, NodeKey};
use raft_store::memory::{Driver, MemoryDisk, Synced};
use raft_store::runtime::Process;
use rules::NodeId;
use rules::member::{Fingerprint, Member};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, Setup, View};
use crate::config::{Limits, Snapshots, Times};
use crate::keys::Keyring;
use crate::metrics::Metrics;
use crate::peers::pins::PinSet;
use crate::peers::transport::{
    CallError, Peer, PeerMessage, PeerRequest, PeerService, RequestKind, Transport, TransportError,
};
use crate::sign::ChainChecks;
use crate::sign::SignPath;

/// The time that each message and each fsync takes.
pub(crate) const DELAY: Duration = Duration::from_millis(2);
/// A test fails if it waits longer than this, in virtual time.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// The network, and a log of what happened.
#[derive(Debug, Default)]
pub(crate) struct World {
    /// The keys of nodes outside the cluster that reject every request, by address.
    pub(super) strangers: Mutex<BTreeMap<String, Fingerprint>>,
    pub(crate) ports: Mutex<BTreeMap<String, Port>>,
    pub(crate) events: Mutex<Vec<String>>,
    started_at: Mutex<Option<Instant>>,
    /// The nodes that are cut off from all others.
    pub(crate) cut: Mutex<BTreeSet<NodeId>>,
    /// What happens to requests that one node forwards to another.
    pub(crate) hops: Mutex<Hops>,
    /// The number of forwarded requests so far.
    pub(crate) forwarded: AtomicUsize,
}

/// What happens to a forwarded request.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Hops {
    /// It arrives, and so does the reply.
    #[default]
    Whole,
    /// It arrives, but the reply is lost.
    ReplyLost,
    /// It does not arrive, and the sender gets no error.
    Silent,
}

/// A listening peer port.
#[derive(Clone, Debug)]
pub(crate) struct Port {
    node: NodeId,
    key: Fingerprint,
    process: Process,
    pins: PinSet,
    pub(super) service: Arc<dyn PeerService>,
}

/// The connection of one node to the network.
#[derive(Debug)]
pub(crate) struct Endpoint {
    node: NodeId,
    key: Fingerprint,
    process: Process,
    world: Arc<World>,
}

/// Completes each fsync of one disk after [`DELAY`].
#[derive(Debug)]
pub(crate) struct FsyncDriver {
    pub(crate) node: NodeId,
    pub(crate) disk: MemoryDisk,
    pub(crate) world: Arc<World>,
}

pub(crate) struct Node {
    pub(crate) process: Process,
    pub(crate) disk: MemoryDisk,
    pub(crate) cluster: Cluster,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap()
}

pub(crate) fn node_key(node: NodeId) -> NodeKey {
    NodeKey::from_seed(&[u8::try_from(node.0).unwrap(); 32]).unwrap()
}

pub(crate) fn key(node: NodeId) -> Fingerprint {
    node_key(node).fingerprint()
}

pub(crate) fn address(node: NodeId) -> String {
    format!("node-{node}:7101")
}

impl World {
    pub(crate) fn record(&self, event: String) {
        let started_at = *lock(&self.started_at).get_or_insert_with(Instant::now);
        let micros = started_at.elapsed().as_micros();
        lock(&self.events).push(format!("{micros} {event}"));
    }

    pub(crate) fn connected(&self, from: NodeId, to: NodeId) -> bool {
        let cut = lock(&self.cut);
        !(cut.contains(&from) || cut.contains(&to))
    }

    /// Delivers a message and returns the response, if both nodes are alive and connected.
    async fn deliver(
        &self,
        from: NodeId,
        key: Fingerprint,
        to: Member,
        request: PeerRequest,
    ) -> Option<Result<PeerMessage, CallError>> {
        let mut hops = Hops::Whole;
        if request.kind == RequestKind::Forward {
            self.forwarded.fetch_add(1, Ordering::SeqCst);
            hops = *lock(&self.hops);
        }
        if hops == Hops::Silent {
            pending::<()>().await;
        }

        sleep(DELAY).await;
        let port = lock(&self.ports).get(&*to.address).cloned()?;
        let kind = request.kind;
        let id = port.pins.node(&key)?;
        if port.key != to.fingerprint || !self.connected(from, port.node) {
            return None;
        }

        let handling = port.service.handle(Peer { id, key }, request);
        let response = tokio::select! {
            biased;
            response = port.process.spawn(handling) => response.ok()?,
            () = wait_for_exit(&port.process) => return None,
        };
        let outcome = if response.is_ok() {
            "handled"
        } else {
            "rejected"
        };
        self.record(format!("{from} -> {} {kind:?} {outcome}", port.node));

        sleep(DELAY).await;
        let arrives = hops != Hops::ReplyLost && self.connected(from, port.node);
        arrives.then_some(response)
    }
}

async fn wait_for_exit(process: &Process) {
    while !process.is_killed() {
        sleep(DELAY).await;
    }
}

impl Transport for Endpoint {
    fn serve(
        &self,
        pins: PinSet,
        service: Arc<dyn PeerService>,
    ) -> Result<BoxFuture<'static, ()>, TransportError> {
        let port = Port {
            node: self.node,
            key: self.key,
            process: self.process.clone(),
            pins,
            service,
        };
        lock(&self.world.ports).insert(address(self.node), port);
        Ok(Box::pin(pending()))
    }

    fn call<'a>(
        &'a self,
        _to: NodeId,
        member: &'a Member,
        request: PeerRequest,
        time: Duration,
    ) -> BoxFuture<'a, Result<PeerMessage, CallError>> {
        let world = Arc::clone(&self.world);
        let member = member.clone();
        let from = self.node;
        let key = self.key;

        // Deliver in a separate task, so that the message arrives even if its sender exits.
        let delivery = tokio::spawn(async move { world.deliver(from, key, member, request).await });
        Box::pin(async move {
            match timeout(time, delivery).await {
                Ok(Ok(Some(answer))) => answer,
                Ok(_) | Err(_) => Err(CallError::unknown("no answer")),
            }
        })
    }

    /// These tests have only one cluster, so no probe gets an announcement in return.
    fn call_unpinned<'a>(
        &'a self,
        address: &'a str,
        _request: PeerRequest,
        _time: Duration,
    ) -> BoxFuture<'a, Option<(Fingerprint, Result<PeerMessage, CallError>)>> {
        let stranger = lock(&self.world.strangers).get(address).copied();
        Box::pin(async move { Some((stranger?, Err(CallError::not_handled("unknown request")))) })
    }

    fn is_refused<'a>(&'a self, member: &'a Member) -> BoxFuture<'a, bool> {
        let is_known = lock(&self.world.ports).contains_key(&*member.address);
        let is_cut = lock(&self.world.cut).contains(&self.node);
        Box::pin(async move { !is_known && !is_cut })
    }
}

impl Driver for FsyncDriver {
    fn sync_requested(&self) {
        let disk = self.disk.clone();
        let watermark = disk.begin_sync();
        tokio::spawn(async move {
            sleep(DELAY).await;
            disk.finish_sync(watermark);
        });
    }

    fn durable(&self, synced: &[Synced]) {
        for synced in synced {
            self.world.record(format!("{} has {synced:?}", self.node));
        }
    }

    fn stopped(&self, reason: &str) {
        self.world.record(format!("{} stops: {reason}", self.node));
    }
}

impl Node {
    pub(crate) async fn start(node: NodeId, disk: MemoryDisk, world: &Arc<World>) -> Self {
        let process = Process::new();
        let transport = Arc::new(Endpoint {
            node,
            key: key(node),
            process: process.clone(),
            world: Arc::clone(world),
        });

        // The event count makes each boot's nonce distinct but reproducible.
        let seed = lock(&world.events).len().to_le_bytes();
        let nonce = std::array::from_fn(|index| seed[index % seed.len()]);
        let data_dir = disk.open_node(nonce).unwrap();
        let clock = AtomicU64::new(1_700_000_000);
        let setup = Setup {
            data_dir,
            transport,
            times: Times::default(),
            snapshots: Snapshots::default(),
            clock: Arc::new(move || Duration::from_secs(clock.fetch_add(1, Ordering::Relaxed))),
            audit: None,
            address: address(node).parse().unwrap(),
        };

        let cluster = process.run(Cluster::start(setup)).await.unwrap();
        Self {
            process,
            disk,
            cluster,
        }
    }

    /// Creates the sign path, once the node belongs to a cluster.
    pub(crate) async fn sign_path(
        &self,
        keyring: Keyring,
        limits: &Limits,
        metrics: &Arc<Metrics>,
    ) -> Arc<SignPath> {
        let replica = self.cluster.replica().unwrap().clone();
        let creating = async {
            SignPath::new(
                self.cluster.clone(),
                replica,
                Arc::new(keyring),
                &Times::default(),
                limits,
                Arc::clone(metrics),
                ChainChecks::default(),
            )
        };
        self.process.run(creating).await
    }

    /// Waits until this node's view meets a condition, and returns that view.
    pub(crate) async fn sees(&self, condition: impl Fn(&View) -> bool) -> View {
        let mut view = self.cluster.view();
        let seen = timeout(TIMEOUT, view.wait_for(|view| condition(view))).await;
        seen.expect("the view never met the condition")
            .unwrap()
            .clone()
    }
}

/// Starts `count` nodes on new disks, which `prepare` may change, and bootstraps their cluster.
pub(crate) async fn bootstrap(
    world: &Arc<World>,
    count: u64,
    prepare: impl Fn(NodeId, &MemoryDisk),
) -> BTreeMap<NodeId, Node> {
    let mut nodes = BTreeMap::new();
    for id in (1..=count).map(NodeId) {
        let disk = MemoryDisk::new();
        disk.create_node(node_key(id), ClusterState::None).unwrap();
        prepare(id, &disk);
        nodes.insert(id, Node::start(id, disk, world).await);
    }

    let members: Vec<_> = (1..=count)
        .map(NodeId)
        .map(|id| format!("{}#{}", address(id), key(id)).parse().unwrap())
        .collect();
    for node in nodes.values() {
        let bootstrapping = node.cluster.bootstrap(&members);
        node.process.run(bootstrapping).await.unwrap();
    }
    nodes
}
