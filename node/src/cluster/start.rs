//! Wires the cluster components together and starts their background tasks.
//!
//! Startup has two phases. The peer port opens immediately, but trusts no one. Raft starts once the
//! node is bound to a cluster, whether by an earlier run, by a bootstrap or by joining.

use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::errors::{InitializeError, RaftError};
use parking_lot::Mutex;
use raft_store::audit::{AuditSink, Auditor};
use raft_store::data_dir::DataDir;
use raft_store::identity::{ClusterBinding, ClusterState};
use raft_store::replica::{Clock, Replica};
use raft_store::runtime::run_blocking;
use raft_store::state_machine::{Raft, StateMachine};
use rules::mutant::{self, Mutant};
use rules::names::Address;
use tokio::sync::watch;

use super::context::vital_tasks;
use super::failover::{leader_watch, peer_watch};
use super::membership::bootstrap::{MemberSpec, binding};
use super::membership::join;
use super::raft;
use super::raft::node::RaftNode;
use super::view::progress;
use super::{
    BootstrapError, Capabilities, Cluster, Context, ForwardHandler, Gossip, Inner, LeaderMonitor,
    Leadership, Rivals, Ticker, View, gossip, heartbeat, membership, rivals, view_loop,
};
use crate::config::{RTT_MAX, Snapshots, Times, plus_round_trips};
use crate::exit::{Cause, Exit, ExitError};
use crate::http_client::describe;
use crate::peers::candidate_filter::CandidateFilter;
use crate::peers::link::{Clients, LinkFactory};
use crate::peers::peer_table::PeerTable;
use crate::peers::pins::{PinSet, Pins};
use crate::peers::transport::Transport;

/// The input to [`Cluster::start`].
pub struct Setup {
    pub data_dir: DataDir,
    /// Serves the peer port and connects to peers.
    pub transport: Arc<dyn Transport>,
    pub times: Times,
    pub snapshots: Snapshots,
    /// The wall clock, which limits how quickly levels can advance.
    pub clock: Clock,
    pub audit: Option<Arc<dyn AuditSink>>,
    /// Where peers can reach this node.
    pub address: Address,
}

impl fmt::Debug for Setup {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Setup").finish_non_exhaustive()
    }
}

/// The result of [`Cluster::bootstrap`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Bootstrapped {
    /// The cluster, and this node's ID within it.
    pub binding: ClusterBinding,
    /// Whether this call wrote the initial membership, which only the node with the lowest ID does.
    pub initialized: bool,
}

impl Cluster {
    /// Opens the peer port, and starts Raft if the data directory belongs to a cluster.
    pub async fn start(setup: Setup) -> Result<Self, ExitError> {
        let transport = Arc::clone(&setup.transport);
        let inner = assemble_components(setup);

        let server = transport
            .serve(inner.pins.clone(), Arc::new(Arc::downgrade(&inner)))
            .map_err(|error| {
                let error = describe(error.as_ref());
                let message = format!("this node's key cannot be used for TLS: {error}");
                ExitError::new(Exit::Damaged, message)
            })?;
        inner.context.tasks.spawn("peer server", server);

        let cluster = Self(inner);
        match cluster.0.context.data_dir.cluster() {
            ClusterState::Bound(binding) => {
                let _guard = cluster.0.binding_lock.lock().await;
                cluster.start_raft(binding).await?;
            }
            ClusterState::Joining(members) => {
                let joining = join::run(cluster.clone(), members);
                cluster.0.context.tasks.spawn("join", joining);
            }
            ClusterState::None | ClusterState::Removed | ClusterState::Outdated => {}
        }
        Ok(cluster)
    }

    /// Binds this node to a new cluster of `members`, and starts Raft.
    ///
    /// This is idempotent, so repeating it after a crash completes the bootstrap. It fails if the
    /// node is already bound to different members.
    pub async fn bootstrap(&self, members: &[MemberSpec]) -> Result<Bootstrapped, ExitError> {
        let _guard = self.0.binding_lock.lock().await;
        let context = &self.0.context;
        if let ClusterState::Joining(_) = context.data_dir.cluster() {
            return Err(BootstrapError::Joining.into());
        }

        let binding = binding(members, context.data_dir.fingerprint())?;
        run_blocking(|| context.data_dir.bind(binding.clone()))?;
        if context.raft_node.get().is_none() {
            self.start_raft(binding.clone()).await?;
        }

        let initialized = self.initialize(&binding).await?;
        Ok(Bootstrapped {
            binding,
            initialized,
        })
    }

    /// Writes the initial membership if this node has the lowest ID. Returns whether it did.
    async fn initialize(&self, binding: &ClusterBinding) -> Result<bool, ExitError> {
        if binding.members.keys().next() != Some(&binding.me) {
            return Ok(false);
        }
        let Some(raft_node) = self.0.context.raft_node.get() else {
            return Ok(false);
        };

        match raft_node.raft.initialize(binding.members.clone()).await {
            Ok(()) => Ok(true),
            // This node has a log or a vote, so it was initialized before.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(false),
            Err(error) => {
                let message = format!("cannot write the initial cluster membership: {error}");
                Err(ExitError::new(Exit::Damaged, message))
            }
        }
    }

    /// Starts Raft and the background tasks. The caller must hold `binding_lock`.
    pub(super) async fn start_raft(&self, binding: ClusterBinding) -> Result<(), ExitError> {
        let context = &self.0.context;
        let raft_node = Arc::new(self.open_raft_node(binding).await?);
        self.check_own_key(&raft_node)?;

        // Publish the Raft node last, so that whoever finds it also finds a matching view.
        self.0.pins.replace(raft_node.pins());
        context
            .view
            .send_replace(view_loop::current_view(context, &raft_node));
        if context.raft_node.set(Arc::clone(&raft_node)).is_err() {
            // Unreachable while the caller holds the lock.
            return Ok(());
        }

        self.spawn_tasks(raft_node);
        Ok(())
    }

    async fn open_raft_node(&self, binding: ClusterBinding) -> Result<RaftNode, ExitError> {
        let context = &self.0.context;
        let config = raft::config::create(&context.times, self.0.snapshots).map_err(|error| {
            let message = format!(
                "the timeouts in the configuration are inconsistent: {error}; check the [times] \
                 section"
            );
            ExitError::new(Exit::Config, message)
        })?;

        // Store our own address too, so that a command that reads a stopped node's disk finds the
        // current address of every member.
        context
            .data_dir
            .peer_records()
            .set_address(binding.me, &context.address);

        let auditor = Auditor::new(binding.me, self.0.audit.clone());
        let (log, machine) = run_blocking(|| {
            let log = context.data_dir.open_store(&auditor)?;
            let machine = StateMachine::open(log.clone()).map_err(ExitError::from_storage)?;
            Ok::<_, ExitError>((log, machine.with_auditor(auditor.clone())))
        })?;
        let reader = machine.reader();
        // After a crash, the last entries stay unapplied until a leader confirms them, so the
        // applied state alone could miss an enabled key or a level that was already signed.
        let (startup_state, startup_index) = reader
            .state_including_uncommitted(&log)
            .map_err(ExitError::from_storage)?;

        let network = LinkFactory {
            clients: context.clients.clone(),
            log: log.clone(),
        };
        let raft = Raft::new(binding.me, config, network, log.clone(), machine)
            .await
            .map_err(|error| match error {
                RaftError::Fatal(fatal) => raft::error::exit_error(&fatal, &log),
                RaftError::APIError(invalid) => {
                    ExitError::failed(format!("Raft did not start: {invalid}"))
                }
            })?;
        let clock = Clock::clone(&context.clock);
        let replica = Replica::new(raft.clone(), reader.clone(), auditor, clock);

        // Without an enabled key, there is nothing that another cluster could compete for.
        let mut needs_discovery = startup_state.keys.values().any(|key| key.enabled);
        if mutant::active(Mutant::NoWaitAtStart) {
            needs_discovery = false;
        }

        Ok(RaftNode {
            binding,
            raft,
            replica,
            log,
            reader,
            startup_state,
            startup_index,
            discovery_finished: AtomicBool::new(!needs_discovery),
            reached_quorum_at: OnceLock::new(),
        })
    }

    fn spawn_tasks(&self, raft_node: Arc<RaftNode>) {
        let inner = &self.0;
        let context = &inner.context;
        let tasks = &context.tasks;

        tasks.spawn(
            "cluster view",
            view_loop::run(
                Arc::clone(context),
                Arc::clone(&inner.rivals),
                inner.pins.clone(),
                Arc::clone(&raft_node),
            ),
        );
        tasks.spawn(
            "peer status",
            gossip::run(Arc::clone(&inner.gossip), Arc::clone(&raft_node)),
        );
        tasks.spawn(
            "heartbeat",
            heartbeat::run(
                Arc::clone(&inner.context),
                Arc::clone(&inner.leader_monitor),
                Arc::clone(&inner.leadership),
                Arc::clone(&raft_node),
            ),
        );
        tasks.spawn(
            "election",
            leader_watch::run(Arc::clone(&inner.leader_monitor), Arc::clone(&raft_node)),
        );
        tasks.spawn(
            "leader log",
            leader_watch::log_leader_changes(Arc::clone(&inner.leader_monitor)),
        );
        tasks.spawn(
            "heartbeat",
            leader_watch::send_heartbeats(Arc::clone(context), Arc::clone(&raft_node)),
        );
        tasks.spawn(
            "idle entry",
            progress::append_idle_noops(Arc::clone(context), Arc::clone(&raft_node)),
        );
        tasks.spawn("peer watch", peer_watch::run(Arc::clone(context)));
        tasks.spawn("cluster discovery", rivals::run(self.clone()));
        tasks.spawn(
            "signing history",
            rivals::save_history_periodically(Arc::clone(&inner.rivals)),
        );
        tasks.spawn(
            "membership",
            membership::run(Arc::clone(context), raft_node),
        );
    }

    /// Checks that this node's ID hasn't been given to another node since it was bound.
    fn check_own_key(&self, raft_node: &RaftNode) -> Result<(), ExitError> {
        let data_dir = &self.0.context.data_dir;
        let own_id = raft_node.binding.me;
        let own = data_dir.fingerprint();

        if let Some(member) = raft_node.members().get(&own_id)
            && member.fingerprint != own
        {
            let message = format!(
                "the cluster expects node {own_id} to have the node key {}, but {} contains {own}; \
                 check that this is the right data directory",
                member.fingerprint,
                data_dir.path().display()
            );
            return Err(ExitError::new(Exit::Identity, message).with_cause(Cause::Distrusted));
        }
        Ok(())
    }
}

/// Creates the components without starting any tasks.
fn assemble_components(setup: Setup) -> Arc<Inner> {
    let Setup {
        data_dir,
        transport,
        times,
        snapshots,
        clock,
        audit,
        address,
    } = setup;

    let peers = PeerTable::new(data_dir.peer_records().clone(), times.peer_timeout());
    let clients = Clients {
        transport,
        boot: data_dir.boot(),
        peers: peers.clone(),
        heartbeat: times.heartbeat,
        urgent_commit_index: watch::Sender::default(),
    };
    let pins = PinSet::new(Pins::new());
    let candidate_filter = CandidateFilter::new(peers.clone(), initial_hello_timeout(&times));
    let exit_error = watch::Sender::new(None);
    let context = Arc::new(Context {
        data_dir,
        times,
        ticker: Ticker::start(),
        clock,
        address,
        peers,
        clients,
        raft_node: OnceLock::new(),
        view: watch::Sender::new(View::default()),
        capabilities: watch::Sender::new(Capabilities::default()),
        keystore_timing: Mutex::default(),
        tasks: vital_tasks(exit_error.clone()),
        exit_error,
    });

    let leader_monitor = Arc::new(LeaderMonitor::new(Arc::clone(&context), candidate_filter));
    let rivals = Arc::new(Rivals::new(
        Arc::clone(&context),
        Arc::clone(&leader_monitor),
    ));
    Arc::new(Inner {
        gossip: Arc::new(Gossip::new(Arc::clone(&context), Arc::clone(&rivals))),
        leadership: Arc::new(Leadership::new(
            Arc::clone(&context),
            Arc::clone(&leader_monitor),
        )),
        leader_monitor,
        context,
        rivals,
        forward_handler: ForwardHandler::default(),
        pins,
        snapshots,
        audit,
        binding_lock: tokio::sync::Mutex::default(),
    })
}

/// Returns how long a starting node waits for its peers' hellos before it votes.
///
/// The first hello takes three round trips, and the node hasn't measured its links yet, so it
/// allows for the highest supported latency. Only two are added, because the default `peer_timeout`
/// already covers the third.
fn initial_hello_timeout(times: &Times) -> Duration {
    if mutant::active(Mutant::ListensTooShort) {
        return times.peer_timeout();
    }
    plus_round_trips(times.peer_timeout(), 2, RTT_MAX)
}
