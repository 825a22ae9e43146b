//! Collects what this node knows about its cluster. The `status` crate draws the conclusions.
//!
//! The main source is the `View`, this node's possibly stale picture of Raft and its peers. A
//! node's *capabilities* are its usable keys and its health, and *old nodes* are the members of a
//! lost cluster.

mod bakers;
mod clocks;
mod diagnostics;
mod file_check;
mod host_report;
mod keys;
mod membership;
mod monitor_state;
mod owners;
mod remembered_nodes;
mod roster;
mod threshold_keys;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft_store::identity::ClusterState;
use raft_store::replica::system_clock;
use rules::NodeId;
use rules::member::Member;
use rules::names::{Address, Version};
use rules::state::NodeStatus;
use status::{Facts, KeyFacts, NodeFacts, NodeReport, Role, Status, Topic};
use tezos::{PublicKeyHash, SplitNumber};

use self::bakers::Monitored;
pub(crate) use self::clocks::leader_clock;
pub use self::host_report::HostReport;
pub(crate) use self::keys::granted_watermarks;
pub use self::membership::{Membership, SignedMembership};
pub(crate) use self::owners::KeyOwners;
use self::remembered_nodes::RememberedNodes;
pub use self::remembered_nodes::{NodeNames, load_names};
pub use self::roster::{Roster, RosterKey, RosterNode};
use crate::chain_monitor::ChainMonitor;
use crate::cluster::{Capabilities, Cluster, View};
use crate::config::Config;
use crate::keys::Keyring;
use crate::log_limiter::LogLimiter;
use crate::look_back::LookBack;
use crate::metrics::{Faults, Metrics};
use crate::peers::peer_table::PeerState;
use crate::peers::transport::{CallError, FailureKind};
use crate::records::Records;

/// Gathers facts from the node's components, and exchanges diagnostics with its peers.
#[derive(Debug)]
pub(crate) struct Observer {
    config: Config,
    cluster: Cluster,
    keyring: Arc<Keyring>,
    metrics: Arc<Metrics>,
    faults: Faults,
    chain_monitor: ChainMonitor,
    look_back: Option<Arc<LookBack>>,
    diagnostics: Mutex<diagnostics::DiagnosticsState>,
    /// The value of [`Facts::lasting`], which comes from earlier statuses.
    lasting: Mutex<BTreeSet<Topic>>,
    records: Records,
    remembered: Mutex<RememberedNodes>,
    file_check_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Observer {
    pub(crate) fn new(
        config: &Config,
        cluster: Cluster,
        keyring: Arc<Keyring>,
        metrics: Arc<Metrics>,
        faults: Faults,
        chain_monitor: ChainMonitor,
        look_back: Option<Arc<LookBack>>,
    ) -> Arc<Self> {
        let diagnostics =
            diagnostics::DiagnosticsState::load(&config.data_dir, cluster.data_dir().fingerprint());

        Arc::new(Self {
            config: config.clone(),
            cluster,
            keyring,
            metrics,
            faults,
            records: chain_monitor.records().clone(),
            chain_monitor,
            look_back,
            remembered: Mutex::new(RememberedNodes::load(&config.data_dir)),
            lasting: Mutex::default(),
            file_check_lock: Arc::default(),
            diagnostics: Mutex::new(diagnostics),
        })
    }

    /// Exchanges diagnostics through status messages, until aborted. In each round, `on_splits` gets
    /// the newest splits of threshold keys that the peers report.
    pub(crate) async fn exchange_diagnostics(
        self: Arc<Self>,
        on_splits: impl Fn(&[(PublicKeyHash, SplitNumber)]),
    ) {
        let failure_log = LogLimiter::per_minute(1);
        let mut saved_nodes = self.remembered.lock().clone();
        loop {
            let view = self.cluster.view().borrow().clone();
            on_splits(&self.reported_splits(&view));
            self.publish_diagnostics(&view);
            self.remember_nodes(&view, NodeNames::new());
            self.publish_monitor_state(&view);
            if let Err(error) = self.save_nodes(&mut saved_nodes)
                && failure_log.try_acquire()
            {
                tracing::warn!(%error, "cannot save a file in the data directory; retrying");
            }

            self.cluster
                .ticker()
                .next(self.config.times.hello_interval)
                .await;
        }
    }

    /// Records the value of [`Facts::lasting`] for later statuses.
    pub(crate) fn record_lasting_topics(&self, topics: BTreeSet<Topic>) {
        *self.lasting.lock() = topics;
    }

    pub(crate) fn status(&self) -> Status {
        Status::new(self.facts())
    }

    pub(crate) fn facts(&self) -> Facts {
        let times = &self.config.times;
        let mut view = self.cluster.view().borrow().clone();
        // An isolated node still remembers its last leader, which would be misleading here.
        view.leader = view.followed_leader(times);

        let identity = self.cluster.data_dir().identity();
        let joining = matches!(identity.cluster(), ClusterState::Joining(_));

        // The leader wrote the keys' timestamps, so measure their ages on its clock.
        let now_s = leader_clock(&view).as_secs();
        let tallies = self.records.tallies();
        let enrolled = self.enrolled_keys(&tallies, now_s);
        let monitored = Monitored::new(&tallies, times, now_s);
        let enabled: Vec<_> = enrolled
            .values()
            .filter(|key| key.enabled)
            .map(|key| key.hash)
            .collect();

        let own = self.cluster.capabilities();
        let is_checking_keys = self.is_checking_keys(&view, &own, &enabled);
        let is_connecting = self.is_connecting(&view);

        let backup = self
            .cluster
            .replica()
            .and_then(|replica| replica.state().backup);
        let log_format = self.cluster.replica().map(|replica| replica.state().format);
        let threshold_keys = self.threshold_keys(&view);
        let nodes = self.nodes_in(&view);
        // A stuck node never hears of a new key, so its report isn't worth waiting for.
        let is_any_stuck = nodes
            .iter()
            .any(|node| node.is_responsive() && node.facts.stuck.is_some());
        let cannot_fence = is_fencing_impossible(&enrolled, &threshold_keys, &nodes);
        let old_nodes = self.old_nodes(cannot_fence);
        let lasting = self.lasting.lock().clone();
        let is_loopback_only = self.config.signer.listen.ip().is_loopback()
            && nodes.iter().all(NodeReport::is_loopback_only);

        Facts {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_id: view.cluster_id.map(|id| id.to_string()),
            me: view.own_id,
            joining,
            member: format!("{}#{}", self.config.peers_address, identity.fingerprint()),
            leader: view.leader,
            term: view.term,
            fsync_us: microseconds(view.last_fsync),
            nodes,
            fault_tolerance: self.fault_tolerance(&view, own, &enabled),
            backup_age_s: backup.map(|backup| seconds_since(backup.at_s)),
            old_nodes,
            // A joining node would mistake its future peers for a competing cluster.
            rivals: if joining {
                Vec::new()
            } else {
                self.cluster.rivals()
            },
            removal: self.cluster.removal_report(),
            address_changed: self.has_address_changed(&view),
            settling: is_connecting || (is_checking_keys && !is_any_stuck),
            bootstrap_on: self.members_awaiting_bootstrap(&view),
            unmonitored_reason: self.unmonitored_reason(&view),
            is_connecting,
            shared_keys: threshold_keys,
            faults: self.own_faults(),
            chain: monitored.as_ref().map(Monitored::chain_facts),
            bakers: monitored.map_or_default(|monitored| monitored.bakers_of(&enrolled)),
            enrolled,
            lasting,
            contradicting_nodes: self.records.contradicting_nodes(),
            minute_ms: milliseconds(times.minute()),
            connect_command: self.config.baker.map(|_| self.config.connect_command()),
            is_loopback_only,
            is_service: std::env::var_os("NOTIFY_SOCKET").is_some(),
            monitoring_ping_host: self.config.heartbeat_url.as_ref().map(ToString::to_string),
            page_url: Some(self.page_url()),
            log_format,
        }
    }

    /// Returns [`Facts::nodes`], without the cost of the facts about every key.
    pub(crate) fn nodes(&self) -> Vec<NodeReport> {
        let view = self.cluster.view().borrow().clone();
        self.nodes_in(&view)
    }

    fn nodes_in(&self, view: &View) -> Vec<NodeReport> {
        members_and_joiners(view)
            .iter()
            .map(|(id, member)| self.node_report(view, *id, member))
            .collect()
    }

    /// Returns whether a node has yet to report if it can use a key that was just enabled.
    fn is_checking_keys(&self, view: &View, own: &Capabilities, enabled: &[PublicKeyHash]) -> bool {
        view.responding_capabilities(own, &self.config.times)
            .values()
            .any(|node| enabled.iter().any(|key| !node.can_sign.contains_key(key)))
    }

    /// Returns the fault tolerance, counting any key that this node hasn't checked yet as unusable.
    fn fault_tolerance(
        &self,
        view: &View,
        mut own: Capabilities,
        enabled: &[PublicKeyHash],
    ) -> Option<usize> {
        own.can_sign = enabled
            .iter()
            .map(|key| (*key, own.can_sign.get(key) == Some(&true)))
            .collect();
        view.fault_tolerance(&own, &self.config.times)
    }

    /// Returns whether the configured address differs from the one at which this node joined.
    fn has_address_changed(&self, view: &View) -> bool {
        let as_joined = view.own_id.and_then(|own_id| view.members.get(&own_id));
        as_joined.is_some_and(|member| member.address != self.config.peers_address)
    }

    fn page_url(&self) -> String {
        let listen = self.config.ops_listen;
        if listen.ip().is_unspecified() {
            let address = self.config.signer_address();
            return format!("http://{}:{}/", address.host(), listen.port());
        }
        format!("http://{listen}/")
    }

    fn node_report(&self, view: &View, id: NodeId, member: &Member) -> NodeReport {
        let is_self = view.own_id == Some(id);
        let peer = view.peers.get(&id);
        let hello = peer.and_then(|peer| peer.hello.as_ref());

        let role = self.role_of(view, id);
        let capabilities = self.capabilities_of(view, id);
        let call_error = peer.and_then(|peer| peer.call_error.as_ref());
        // A node that has stopped responding is simply unreachable, whatever it used to run.
        let unsupported_version = peer
            .and_then(|peer| peer.unsupported_version.as_ref())
            .filter(|_| call_error.is_none());
        let facts = self.node_facts(view, id, &capabilities);
        let is_voting_only = self.is_voting_only(view, id, member.fingerprint);
        let role_undecided = self
            .remembered
            .lock()
            .undecided
            .contains(&member.fingerprint);

        NodeReport {
            id,
            name: self
                .name_of(&facts.diagnostics, member.fingerprint)
                .map_or_else(|| format!("n{id}"), |name| name.to_string()),
            address: self.address_of(id, member),
            fingerprint: member.fingerprint,
            role,
            // Until the first membership entry is applied, every member counts as joining.
            status: view
                .nodes
                .get(&id)
                .map_or(NodeStatus::Joining, |node| node.status),
            votes: view.voters.contains(&id),
            version: if is_self {
                Some(Version::current())
            } else {
                unsupported_version
                    .or_else(|| hello.map(|hello| &hello.version))
                    .cloned()
            },
            applied: if is_self {
                view.applied
            } else {
                hello.and_then(|hello| hello.applied)
            },
            boot: if is_self {
                Some(self.cluster.data_dir().boot().counter)
            } else {
                hello.map(|hello| hello.boot.counter)
            },
            hello_ms: peer.and_then(PeerState::age).map(milliseconds),
            // Why we don't trust the peer.
            untrusted_because: peer.and_then(|peer| peer.untrusted_because.clone()),
            unreachable_reason: match call_error.map(CallError::kind) {
                Some(FailureKind::WrongListener(reason)) => Some(reason),
                Some(FailureKind::Other) | None => {
                    unsupported_version.map(|_| status::UnreachableReason::OtherVersion)
                }
            },
            // Why the peer doesn't trust us, or else why our last request to it failed.
            error: facts
                .distrust_reason
                .clone()
                .or_else(|| call_error.map(CallError::to_string)),
            can_sign: capabilities.can_sign,
            device_keys: capabilities.device_keys.into_keys().collect(),
            votes_only: is_voting_only == Some(true),
            votes_only_known: is_voting_only.is_some() && !role_undecided,
            role_undecided,
            drill_age_s: facts.diagnostics.drill.passed_at_s.map(seconds_since),
            drill_failed: facts.diagnostics.drill.failed,
            draining: capabilities.draining,
            damaged: capabilities.is_damaged,
            power: capabilities.power,
            formats: if is_self {
                (1..=rules::command::FORMAT).collect()
            } else {
                hello.map_or_default(|hello| hello.formats.clone())
            },
            facts,
        }
    }

    fn capabilities_of(&self, view: &View, id: NodeId) -> Capabilities {
        if view.own_id == Some(id) {
            return self.cluster.capabilities();
        }
        view.peers
            .get(&id)
            .and_then(Capabilities::from_peer)
            .unwrap_or_default()
    }

    fn role_of(&self, view: &View, id: NodeId) -> Role {
        let is_running = |peer: &PeerState| {
            peer.liveness(&self.config.times).is_responsive() && !peer.has_exited()
        };
        let is_reachable = view.own_id == Some(id) || view.peers.get(&id).is_some_and(is_running);

        if !is_reachable {
            Role::Unknown
        } else if view.leader == Some(id) {
            Role::Leader
        } else {
            Role::Follower
        }
    }

    fn node_facts(&self, view: &View, id: NodeId, capabilities: &Capabilities) -> NodeFacts {
        let peer = view.peers.get(&id);
        NodeFacts {
            diagnostics: self.diagnostics_of(view, id).unwrap_or_default(),
            distrust_reason: peer
                .and_then(PeerState::distrusts_us_because)
                .map(str::to_owned),
            stuck: view.stuck.get(&id).copied(),
            unreachable: view
                .members
                .keys()
                .copied()
                .filter(|to| !view.reaches(id, *to))
                .collect(),
            disk: capabilities.disk,
            clock_skew_s: clocks::skewed(view, &self.config.times)
                .get(&id)
                .map(Duration::as_secs),
        }
    }

    fn address_of(&self, id: NodeId, member: &Member) -> Address {
        self.cluster
            .data_dir()
            .peer_records()
            .with_current_address(id, member)
            .address
    }

    /// Returns whether this node has just started and some peers have yet to accept it.
    ///
    /// Meanwhile, the status doesn't report those peers as failed. A peer that is really down looks
    /// the same, so this lasts for at most 20 status messages, or 10 s by default.
    fn is_connecting(&self, view: &View) -> bool {
        let times = &self.config.times;
        let knows_all =
            view.leader.is_some() && view.responding_voters(times).count() == view.voters.len();
        let is_accepted = |id: &NodeId| {
            view.mutually_trusted_voters(*id).len() == view.voters.len()
                && view.voters_reaching(*id) == view.voters
        };

        // If a peer's process is known to have exited, waiting won't improve the status.
        let is_new = self.metrics.uptime() < times.hello_interval.saturating_mul(20)
            && !view.peers.values().any(PeerState::has_exited);
        if view.cluster_id.is_none() || !is_new {
            return false;
        }

        let is_fully_connected = knows_all && view.voters.iter().all(is_accepted);
        !is_fully_connected
    }

    /// Returns the addresses of the members that a new cluster waits for.
    fn members_awaiting_bootstrap(&self, view: &View) -> Vec<Address> {
        let ClusterState::Bound(binding) = self.cluster.data_dir().cluster() else {
            return Vec::new();
        };

        let is_new = view.leader.is_none() && view.applied.is_none();
        let is_missing = |id: &NodeId| {
            *id != binding.me
                && view
                    .peers
                    .get(id)
                    .and_then(PeerState::trusted_hello)
                    .is_none()
        };

        binding
            .members
            .iter()
            .filter(|(id, _)| is_new && is_missing(id))
            .map(|(id, member)| self.address_of(*id, member))
            .collect()
    }
}

/// Returns Raft's members, plus the joining nodes that aren't among them yet.
fn members_and_joiners(view: &View) -> BTreeMap<NodeId, Member> {
    let mut members = view.members.clone();
    for (id, node) in &view.nodes {
        if node.status == NodeStatus::Joining {
            members.insert(*id, node.member.clone());
        }
    }
    members
}

/// Neither a threshold key nor a hardware signer can sign a fencing order. Fencing is reported as
/// impossible if such a key is enrolled and no other kind is enabled.
fn is_fencing_impossible(
    enrolled: &BTreeMap<PublicKeyHash, KeyFacts>,
    threshold_keys: &BTreeSet<PublicKeyHash>,
    nodes: &[NodeReport],
) -> bool {
    let cannot_sign_order = |key: &KeyFacts| {
        threshold_keys.contains(&key.hash)
            || nodes
                .iter()
                .any(|node| node.device_keys.contains(&key.hash))
    };

    // Enrolled keys include disabled ones. `all` is true when no key is enabled, so `any` keeps us
    // from blaming threshold keys or hardware signers in a cluster that has neither.
    let mut enabled = enrolled.values().filter(|key| key.enabled);
    enrolled.values().any(cannot_sign_order) && enabled.all(cannot_sign_order)
}

/// Returns the age of a backup or drill on this node's clock. Unlike the ages that are based on
/// [`leader_clock`], it includes any skew from the node that recorded the time.
fn seconds_since(unix_time_s: u64) -> u64 {
    system_clock()().as_secs().saturating_sub(unix_time_s)
}

pub(crate) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Returns `None` for zero, which means that nothing has been measured yet.
fn microseconds(time: Duration) -> Option<u64> {
    if time.is_zero() {
        return None;
    }
    Some(u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}
