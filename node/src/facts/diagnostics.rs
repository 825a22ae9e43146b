//! Publishes this node's [`NodeDiagnostics`] in its status messages, and reads its peers'.
//!
//! Diagnostics are the facts that only one node knows, such as its recent refusals, its last drill
//! and its [faults](Fault).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use raft_store::data_dir::layout;
use raft_store::replica::system_clock;
use rules::NodeId;
use rules::member::Fingerprint;
use rules::names::NodeName;
use status::{DrillHistory, Fault, NodeDiagnostics};
use tezos::PublicKeyHash;
use tokio::time::Instant;

use super::{Observer, microseconds, milliseconds};
use crate::cluster::View;
use crate::input::parse_untrusted_json;
use crate::look_back::LookBack;
use crate::own_address::is_own;
use crate::peers::invitation::Invitation;
use crate::side_file::{load, store};

/// How long a client is remembered after its last health check.
const CLIENT_EXPIRY: Duration = Duration::from_mins(1);
/// How long after a scrape Prometheus is still assumed to be monitoring this node.
const SCRAPE_EXPIRY: Duration = Duration::from_mins(10);

// These limits keep status messages small.
const CLIENTS_MAX: usize = 16;
const KEYSTORE_ERRORS_MAX: usize = 10;
const KEYS_MAX: usize = 32;

/// The round-trip time that triggers a warning. It leaves a margin above the supported 300 ms.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);

/// The diagnostic state that no other component owns.
#[derive(Debug)]
pub(super) struct DiagnosticsState {
    /// The clients that poll `/readyz`, which are normally load balancers.
    checks: BTreeMap<IpAddr, HealthChecks>,
    /// When Prometheus last scraped the metrics.
    scraped_at: Option<Instant>,
    /// A copy of the admin socket's invitation.
    invitation: Option<Invitation>,
    drill: DrillHistory,
}

#[derive(Debug)]
struct HealthChecks {
    count: u32,
    last_at: Instant,
    host_name: Option<NodeName>,
}

impl DiagnosticsState {
    pub(super) fn load(dir: &Path, own: Fingerprint) -> Self {
        // A node that was reinitialized in the same directory hasn't passed a drill yet.
        let drill = match load::<(Fingerprint, DrillHistory)>(&dir.join(layout::DRILL)) {
            Some((node, drill)) if node == own => drill,
            Some(_) | None => DrillHistory::default(),
        };

        Self {
            checks: BTreeMap::new(),
            scraped_at: None,
            invitation: None,
            drill,
        }
    }

    fn forget_idle_clients(&mut self) {
        self.checks
            .retain(|_, checks| checks.last_at.elapsed() < CLIENT_EXPIRY);
    }

    fn health_check_counts(&self) -> BTreeMap<IpAddr, u32> {
        self.checks
            .iter()
            .map(|(client, checks)| (*client, checks.count))
            .collect()
    }

    fn host_names(&self) -> BTreeMap<IpAddr, NodeName> {
        self.checks
            .iter()
            .filter_map(|(client, checks)| Some((*client, checks.host_name.clone()?)))
            .collect()
    }
}

impl Observer {
    pub(crate) fn record_health_check(&self, client: IpAddr) {
        let mut state = self.diagnostics.lock();
        if let Some(checks) = state.checks.get_mut(&client) {
            checks.count = checks.count.saturating_add(1);
            checks.last_at = Instant::now();
        } else if state.checks.len() < CLIENTS_MAX {
            let checks = HealthChecks {
                count: 1,
                last_at: Instant::now(),
                host_name: None,
            };
            state.checks.insert(client, checks);
        }
    }

    /// Names a client for as long as it sends health checks, which also bounds the number of names.
    pub(crate) fn record_host_name(&self, client: IpAddr, name: NodeName) {
        let mut state = self.diagnostics.lock();
        if let Some(checks) = state.checks.get_mut(&client) {
            checks.host_name = Some(name);
        }
    }

    /// Records that Prometheus has scraped the metrics.
    pub(crate) fn record_scrape(&self) {
        self.diagnostics.lock().scraped_at = Some(Instant::now());
    }

    pub(crate) fn record_invitation(&self, invitation: Option<Invitation>) {
        self.diagnostics.lock().invitation = invitation;
    }

    /// Records the result of a drill that has just finished.
    pub(crate) fn record_drill(&self, failed: bool) -> std::io::Result<()> {
        let passed_at_s = if failed {
            self.diagnostics.lock().drill.passed_at_s
        } else {
            Some(system_clock()().as_secs())
        };
        let drill = DrillHistory {
            passed_at_s,
            failed,
        };

        let path = self.config.data_dir.join(layout::DRILL);
        store(&path, &(self.cluster.data_dir().fingerprint(), drill))?;
        self.diagnostics.lock().drill = drill;
        Ok(())
    }

    /// Publishes this node's diagnostics.
    pub(super) fn publish_diagnostics(&self, view: &View) {
        // A listener stays open when its address is removed from the host.
        let is_address_gone = matches!(is_own(self.config.peers_listen.ip()), Ok(false));
        self.faults
            .set("address", is_address_gone.then_some(Fault::AddressGone));

        let stale_guard = self.cluster.data_dir().stale_guard();
        self.faults.set_and_log(
            "guard",
            stale_guard.map(|error| Fault::StaleGuard { error }),
        );

        let diagnostics = self.own_diagnostics(view);
        self.cluster
            .update_hello_extensions(|extensions| extensions.diagnostics = Some(diagnostics));
    }

    /// Returns this node's current diagnostics, or those that a peer last sent.
    pub(super) fn diagnostics_of(&self, view: &View, id: NodeId) -> Option<NodeDiagnostics> {
        if view.own_id == Some(id) {
            // Sanitize our own diagnostics as peers do, so that every node shows the same text.
            return parse_untrusted_json(&serde_json::to_vec(&self.own_diagnostics(view)).ok()?)
                .ok();
        }

        let peer = view.peers.get(&id)?;
        let mut diagnostics = peer.extensions.diagnostics.clone()?;
        // The ages were measured when the peer sent its status message.
        for rejection in &mut diagnostics.rejections {
            let report_age_s = peer.age()?.as_secs();
            rejection.last.age_s = rejection.last.age_s.saturating_add(report_age_s);
            rejection.streak_age_s = rejection.streak_age_s.saturating_add(report_age_s);
        }
        Some(diagnostics)
    }

    /// Returns a node's name, using the stored one until its first status message arrives.
    pub(super) fn name_of(
        &self,
        diagnostics: &NodeDiagnostics,
        fingerprint: Fingerprint,
    ) -> Option<NodeName> {
        if *diagnostics == NodeDiagnostics::default() {
            return self.remembered.lock().names.get(&fingerprint).cloned();
        }
        diagnostics.name.clone()
    }

    pub(super) fn own_faults(&self) -> Vec<Fault> {
        let keystores = self
            .keyring
            .errors()
            .into_iter()
            .take(KEYSTORE_ERRORS_MAX)
            .map(|error| Fault::Keystore { error });
        let withholding = self.look_back.as_deref().and_then(LookBack::fault);
        let faults = self.faults.all().into_iter();
        faults.chain(keystores).chain(withholding).collect()
    }

    /// A keystore that has failed could still hold any key.
    fn deleted_keys(&self) -> BTreeSet<PublicKeyHash> {
        let disabled: Vec<_> = self.cluster.replica().map_or_default(|replica| {
            let state = replica.state();
            let disabled = state.keys.iter().filter(|(_, key)| !key.enabled);
            disabled.map(|(hash, _)| *hash).collect()
        });
        if disabled.is_empty() || !self.keyring.errors().is_empty() {
            return BTreeSet::new();
        }

        let statuses = self.keyring.status(&disabled, None).into_iter();
        let missing = statuses.filter(|status| !status.is_held());
        missing.map(|status| status.key).collect()
    }

    fn own_diagnostics(&self, view: &View) -> NodeDiagnostics {
        let faults = self.own_faults();
        // The clients that this node's shares still trust, although the policy omits them.
        let extra_authorized_keys = self.extra_authorized_keys();
        // Each reported full key becomes a problem, because compromising this one node would expose
        // it. In a cluster without threshold keys, that is the normal state.
        let full_keys = if self.threshold_keys(view).is_empty() {
            Vec::new()
        } else {
            self.keyring.full_keys().take(KEYS_MAX).collect()
        };
        // The newest split that this node knows for each threshold key.
        let threshold_keys = self
            .keyring
            .share_ring()
            .trust_state()
            .by_key
            .into_iter()
            .take(KEYS_MAX)
            .map(|(key, record)| (key, record.splits.newest))
            .collect();
        let fingerprints = self.config.fingerprints();
        let is_voting_only = self.keyring.is_voting_only();
        let undecided_nodes = self.remembered.lock().undecided.clone();
        let old_node_names = self.old_node_names();
        let is_low_on_space = self.cluster.capabilities().is_low_on_space;
        let look_back = self.look_back.as_deref();
        let suspected_signers = look_back.map_or_default(LookBack::suspected_signers);
        let lost_evidence = look_back.map_or_default(LookBack::pauses_for_lost_evidence);
        let deleted_keys = self.deleted_keys();

        let mut state = self.diagnostics.lock();
        let recent = self.metrics.recent.lock();
        state.forget_idle_clients();

        let measured_peers = view
            .peers
            .iter()
            .filter(|(_, peer)| peer.last_rtt().is_some());
        NodeDiagnostics {
            name: self.config.name.clone(),
            health_checks: state.health_check_counts(),
            host_names: state.host_names(),
            settings: fingerprints.strict,
            advisory_settings: fingerprints.advisory,
            is_voting_only: Some(is_voting_only),
            is_scraped: state
                .scraped_at
                .is_some_and(|at| at.elapsed() < SCRAPE_EXPIRY),
            ports: Some((self.config.signer_address(), self.config.ops_listen.port())),
            is_loopback_only: self.config.signer.listen.ip().is_loopback(),
            drill: state.drill,
            invitation: state
                .invitation
                .as_ref()
                .and_then(|invitation| invitation.if_open(system_clock()().as_secs())),
            faults,
            threshold_keys,
            full_keys,
            old_node_names,
            undecided_nodes,
            suspected_signers: suspected_signers.into_iter().take(KEYS_MAX).collect(),
            lost_evidence: lost_evidence.into_iter().take(KEYS_MAX).collect(),
            deleted_keys,
            extra_authorized_keys,
            // The keys for which this node has shares, but none from the newest split.
            keys_with_retired_shares: self.keyring.share_ring().keys_with_retired_shares(),
            rejections: recent.rejections(),
            signing_latency: recent.signing_latency(),
            fsync_us: microseconds(view.last_fsync),
            is_low_on_space,
            round_trips_ms: measured_peers
                .clone()
                .map(|(id, peer)| (*id, milliseconds(peer.uncapped_rtt())))
                .collect(),
            high_latency_peers: measured_peers
                .filter(|(_, peer)| peer.rtt_exceeds(ROUND_TRIP_MAX))
                .map(|(id, _)| *id)
                .collect(),
        }
    }
}
