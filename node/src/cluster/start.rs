//! Starts a node. Until it is in a cluster, it listens but trusts no peer.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::errors::{InitializeError, RaftError};
use parking_lot::Mutex;
use raft_store::audit::Auditor;
use raft_store::identity::{ClusterBinding, ClusterState};
use raft_store::replica::{Clock, Replica};
use raft_store::state_machine::{Raft, StateMachine, run_blocking};
use rules::mutant::{self, Mutant};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::bootstrap::{MemberSpec, binding};
use super::member::RaftNode;
use super::{
    BootstrapError, Capabilities, Cluster, Context, ForwardHandler, Gossip, Inner, LeaderMonitor,
    Leadership, Rivals, Setup, Ticker, View, gossip, join, leader_watch, leadership, membership,
    peer_watch, progress, raft_config, rivals, view_loop,
};
use crate::config::{RTT_MAX, Times, plus_round_trips};
use crate::exit::{Exit, ExitError};
use crate::http_client::describe;
use crate::peers::candidate_filter::CandidateFilter;
use crate::peers::link::{Clients, Links};
use crate::peers::peer_table::PeerTable;
use crate::peers::pins::{self, PinSet};

/// The result of [`Cluster::bootstrap`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Bootstrapped {
    /// The cluster and this node's id in it.
    pub binding: ClusterBinding,
    /// Whether this call wrote the first membership. Only the node with the lowest id does, once.
    pub initialized: bool,
}

impl Cluster {
    /// Listens for peers and, if the data directory belongs to a cluster, joins that.
    ///
    /// # Errors
    /// Returns an error with the exit code of the process.
    pub async fn start(setup: Setup) -> Result<Self, ExitError> {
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
            transport: Arc::clone(&transport),
            boot: data_dir.boot(),
            peers: peers.clone(),
            heartbeat: times.heartbeat,
            urgent: watch::Sender::default(),
        };
        let pins = PinSet::new(pins::Pins::new());
        let candidate_filter = CandidateFilter::new(peers.clone(), initial_hello_timeout(&times));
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
            exit_error: watch::Sender::new(None),
            tasks: Mutex::new(JoinSet::new()),
        });

        let leader_monitor = Arc::new(LeaderMonitor::new(Arc::clone(&context), candidate_filter));
        let rivals = Arc::new(Rivals::new(
            Arc::clone(&context),
            Arc::clone(&leader_monitor),
        ));
        let inner = Arc::new(Inner {
            gossip: Arc::new(Gossip::new(Arc::clone(&context), Arc::clone(&rivals))),
            leadership: Arc::new(Leadership::new(
                Arc::clone(&context),
                Arc::clone(&leader_monitor),
            )),
            leader_monitor,
            context,
            rivals,
            forward_handler: ForwardHandler::default(),
            pins: pins.clone(),
            snapshots,
            audit,
            bootstrapping: tokio::sync::Mutex::default(),
        });

        let served = transport.serve(pins, Arc::new(Arc::downgrade(&inner)));
        let served = served.map_err(|error| {
            let error = describe(error.as_ref());
            let what = format!("this node's key cannot be used for TLS: {error}");
            ExitError::new(Exit::Damaged, what)
        })?;
        inner.context.spawn(served);
        let cluster = Self(inner);
        match cluster.0.context.data_dir.cluster() {
            ClusterState::Bound(binding) => {
                let _one_at_a_time = cluster.0.bootstrapping.lock().await;
                cluster.start_raft(binding).await?;
            }
            ClusterState::Joining(members) => {
                cluster.0.context.spawn(join::run(cluster.clone(), members))
            }
            ClusterState::None | ClusterState::Removed | ClusterState::Outdated => {}
        }
        Ok(cluster)
    }

    /// Binds this node to the cluster of these members. The member with the lowest id then writes
    /// the first membership. After a crash, the same call completes what is missing. A node that is
    /// bound accepts no other members.
    pub async fn bootstrap(&self, members: &[MemberSpec]) -> Result<Bootstrapped, ExitError> {
        let _one_at_a_time = self.0.bootstrapping.lock().await;
        if let ClusterState::Joining(_) = self.0.context.data_dir.cluster() {
            return Err(BootstrapError::Joining.into());
        }
        let binding = binding(members, self.0.context.data_dir.fingerprint())?;
        run_blocking(|| self.0.context.data_dir.bind(binding.clone()))?;
        if self.0.context.raft_node.get().is_none() {
            self.start_raft(binding.clone()).await?;
        }
        let initialized = self.initialize(&binding).await?;
        Ok(Bootstrapped {
            binding,
            initialized,
        })
    }

    async fn initialize(&self, binding: &ClusterBinding) -> Result<bool, ExitError> {
        let is_first = binding.members.keys().next() == Some(&binding.me);
        let Some(raft_node) = self.0.context.raft_node.get().filter(|_| is_first) else {
            return Ok(false);
        };
        match raft_node.raft.initialize(binding.members.clone()).await {
            Ok(()) => Ok(true),
            // This node has a log or a vote, so it was initialized before.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(false),
            Err(error) => {
                let what = format!("cannot write the membership: {error}");
                Err(ExitError::new(Exit::Damaged, what))
            }
        }
    }

    /// Opens the store and starts Raft. Called once, while `bootstrapping` is locked.
    pub(super) async fn start_raft(&self, binding: ClusterBinding) -> Result<(), ExitError> {
        let inner = &self.0;
        let context = &inner.context;
        let config = raft_config::create(&context.times, inner.snapshots);
        let config = config.map_err(|error| {
            let what = format!("the times in the configuration do not fit together: {error}");
            ExitError::new(Exit::Config, what)
        })?;
        // With this, the records have every node's current address, even when they are read from a stopped node's disk.
        context
            .data_dir
            .peer_records()
            .set_address(binding.me, &context.address);
        let auditor = Auditor::new(binding.me, inner.audit.clone());
        let (log, machine) = run_blocking(|| {
            let log = context.data_dir.open_store(&auditor)?;
            let machine = StateMachine::open(log.clone())
                .map_err(|error| view_loop::storage_error(error.to_string()))?;
            Ok::<_, ExitError>((log, machine.with_auditor(auditor.clone())))
        })?;
        let reader = machine.reader();
        let whole = reader.with_whole_log(&log);
        let at_start = whole.map_err(|error| view_loop::storage_error(error.to_string()))?;
        let network = Links(context.clients.clone(), log.clone());
        let raft = Raft::new(binding.me, config, network, log.clone(), machine)
            .await
            .map_err(|fatal| {
                let stopped = || ExitError::new(Exit::Damaged, "Raft did not start");
                view_loop::exit_error(&fatal).unwrap_or_else(stopped)
            })?;
        let clock = Clock::clone(&context.clock);
        let replica = Replica::new(raft.clone(), reader.clone(), auditor, clock);
        // Another cluster can have only the keys that are enabled here.
        let listens = at_start.0.keys.values().any(|key| key.enabled)
            && !mutant::active(Mutant::NoWaitAtStart);
        let raft_node = Arc::new(RaftNode {
            binding,
            raft,
            replica,
            log,
            reader,
            at_start,
            may_lead: AtomicBool::new(!listens),
            reached_quorum_at: OnceLock::new(),
        });
        self.check_own_key(&raft_node)?;
        inner.pins.replace(raft_node.pins());
        context
            .view
            .send_replace(view_loop::current_view(context, &raft_node));
        if context.raft_node.set(Arc::clone(&raft_node)).is_err() {
            return Ok(()); // impossible: `bootstrapping` is locked
        }

        context.spawn(view_loop::run(
            Arc::clone(context),
            inner.pins.clone(),
            Arc::clone(&raft_node),
        ));
        context.spawn(gossip::run(
            Arc::clone(&inner.gossip),
            Arc::clone(&raft_node),
        ));
        context.spawn(leadership::run(
            Arc::clone(&inner.leadership),
            Arc::clone(&raft_node),
        ));
        context.spawn(leader_watch::run(
            Arc::clone(&inner.leader_monitor),
            Arc::clone(&raft_node),
        ));
        context.spawn(leader_watch::log_leader_changes(Arc::clone(
            &inner.leader_monitor,
        )));
        context.spawn(leader_watch::send_heartbeats(
            Arc::clone(context),
            Arc::clone(&raft_node),
        ));
        context.spawn(progress::append_idle_noops(
            Arc::clone(context),
            Arc::clone(&raft_node),
        ));
        context.spawn(peer_watch::run(Arc::clone(context)));
        context.spawn(rivals::run(self.clone()));
        context.spawn(rivals::keep(Arc::clone(&inner.rivals)));
        context.spawn(membership::run(Arc::clone(context), raft_node));
        Ok(())
    }

    /// Checks that this node's id has not been given to another node since it was bound.
    fn check_own_key(&self, raft_node: &RaftNode) -> Result<(), ExitError> {
        let (me, own) = (raft_node.binding.me, self.0.context.data_dir.fingerprint());
        match raft_node.members().get(&me) {
            Some(member) if member.fingerprint != own => {
                let what = format!(
                    "node {me} of this cluster has the key {}, but {} has {own}",
                    member.fingerprint,
                    self.0.context.data_dir.path().display()
                );
                Err(ExitError::new(Exit::Identity, what))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Returns how long a started node listens before it votes. It knows no distance yet, and a first hello needs three round trips.
fn initial_hello_timeout(times: &Times) -> Duration {
    match mutant::active(Mutant::ListensTooShort) {
        true => times.peer_timeout(),
        false => plus_round_trips(times.peer_timeout(), 2, RTT_MAX),
    }
}
