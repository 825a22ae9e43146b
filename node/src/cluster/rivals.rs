//! Detects competing clusters ("rivals") that hold the same key, so that only one keeps signing.
//!
//! Nodes of different clusters exchange [announcements](Announcement), which include each key's
//! latest signature. A cluster that sees a newer signature than its own disables the key, and a
//! cluster that hasn't signed yet defers to the other one. A [lost cluster](rules::lost_cluster) is
//! *fenced*: ordered to shut down permanently. [`rule`] contains the complete decision table, and
//! `docs/dev/membership.md` explains what counts as proof, and what this can't prevent.
//!
//! This file caches the announcements that the node has received. Every node also relays them in
//! its hellos, so that the leader can evaluate them against its own state before each grant.
//!
//! Verdicts are ordered by severity. `GiveWay` (defer to the other cluster) and those above it hold
//! back signing. `Disable` and those above it rest on proof, and change the replicated state.

mod fencing;
mod history;
mod presumption;
mod probing;
mod recovery;
mod removal;
mod report;
mod rule;
mod signing;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use raft_store::runtime::run_blocking;
use rules::lost_cluster::FencingSignatures;
use rules::member::Fingerprint;
use rules::state::State;
use status::{Rival, Verdict};
use tezos::{ChainId, PublicKeyHash};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::history::History;
pub(super) use self::history::save_history_periodically;
pub use self::probing::fetch_announcement;
use self::rule::LocalCluster;
pub(crate) use self::rule::verify_other_signer;
use self::signing::Deferrals;
use super::{Cluster, Context, LeaderMonitor};
use crate::hello::announcement::{Announcement, CLAIMS_MAX, DISCOVERY_TIME};
use crate::hello::{Extensions, VerifiedAnnouncement};
use crate::peers::peer_table::PeerState;

/// The maximum number of cached announcements.
const CACHE_CAPACITY: usize = 16;

/// The maximum number of claims to relay per announcement, not counting those that block signing.
const ADVISORY_CLAIMS_MAX: usize = 8;

/// Probes for other clusters, and records the fencing of lost ones. Runs until it is aborted.
pub(super) async fn run(cluster: Cluster) {
    tokio::join!(probing::run(&cluster), recovery::run(&cluster));
}

/// What this node knows about other clusters.
pub(super) struct Rivals {
    context: Arc<Context>,
    leader_monitor: Arc<LeaderMonitor>,
    /// The latest announcement from each sender.
    cache: Mutex<BTreeMap<Fingerprint, CachedAnnouncement>>,
    deferrals: Deferrals,
    history: Mutex<History>,
    /// Set when this node accepts a fencing order for its own cluster.
    fencing_order: OnceLock<FencingSignatures>,
    /// What this node announces once it has been fenced and has shut down Raft.
    final_announcement: watch::Sender<Option<Announcement>>,
    /// Notified when there is something that peers should hear before the next scheduled hello.
    pub(super) urgent_update: Notify,
}

#[derive(Debug)]
struct CachedAnnouncement {
    verified: Arc<VerifiedAnnouncement>,
    received_at: Instant,
    /// The most restrictive verdict at the time of arrival.
    verdict: Option<Verdict>,
}

impl Rivals {
    pub(super) fn new(context: Arc<Context>, leader_monitor: Arc<LeaderMonitor>) -> Self {
        Self {
            cache: Mutex::default(),
            deferrals: Deferrals::default(),
            history: Mutex::new(History::load(&context.data_dir)),
            fencing_order: OnceLock::new(),
            final_announcement: watch::Sender::new(None),
            urgent_update: Notify::new(),
            context,
            leader_monitor,
        }
    }

    /// Handles an announcement from the node whose TLS key is `sender`.
    ///
    /// Fencing orders are checked first, because they are valid whoever delivers them, and because
    /// `verify` strips them. Nothing is cached before `verify`, because verdicts assume that every
    /// remaining signature is valid.
    async fn on_announcement(
        self: &Arc<Self>,
        sender: Fingerprint,
        mut announcement: Announcement,
    ) {
        let order = self.verify_off_worker(|local| local.fencing_order(&announcement).cloned());
        if let Some(order) = order {
            self.begin_fencing(order);
        }
        if self.fencing_order.get().is_some() {
            self.on_announcement_when_fenced(sender, &announcement)
                .await;
            return;
        }
        // A sender outside any cluster, such as `fetch_announcement`, competes for no key.
        if announcement.cluster.is_none() {
            return;
        }

        self.verify_off_worker(|local| local.verify(sender, &mut announcement));
        let verified = VerifiedAnnouncement {
            sender,
            content: announcement,
        };
        self.with_local_cluster(|local| self.add_to_cache(local, verified));
    }

    fn add_to_cache(&self, local: &LocalCluster<'_>, verified: VerifiedAnnouncement) {
        let mut cache = self.cache.lock();
        let received_at = Instant::now();
        let verdict = local.overall_verdict(&verified);
        let previous = cache.insert(
            verified.sender,
            CachedAnnouncement {
                verified: Arc::new(verified),
                received_at,
                verdict,
            },
        );

        // The leader must hear about anything that blocks signing as soon as possible.
        if verdict >= Some(Verdict::GiveWay)
            && verdict != previous.and_then(|cached| cached.verdict)
        {
            self.urgent_update.notify_one();
        }

        // Evict by verdict before age, so that a flood of unproven claims can't displace a proof.
        if cache.len() > CACHE_CAPACITY
            && let Some((&sender, _)) = cache
                .iter()
                .min_by_key(|(_, cached)| (cached.verdict, cached.received_at))
        {
            cache.remove(&sender);
        }
    }

    /// Drops the expired announcements and returns the rest. An announcement that carries proof
    /// doesn't expire until the cluster has acted on it.
    fn refresh_cache(&self, local: &LocalCluster<'_>) -> Vec<Arc<VerifiedAnnouncement>> {
        let mut cache = self.cache.lock();
        cache.retain(|_, cached| {
            cached.received_at.elapsed() < DISCOVERY_TIME
                || local.overall_verdict(&cached.verified) >= Some(Verdict::Disable)
        });
        cache
            .values()
            .map(|cached| Arc::clone(&cached.verified))
            .collect()
    }

    /// Adds the signing history and the cached announcements to an outgoing hello.
    pub(super) fn add_to_hello(&self, extensions: &mut Extensions) {
        extensions.signing_history = Some(self.history_batch());
        extensions.announcements =
            self.with_local_cluster(|local| select_for_relay(local, self.refresh_cache(local)));
    }

    /// Returns the rival with the most restrictive verdict for `key` on `chain`.
    fn worst_rival(&self, key: PublicKeyHash, chain: ChainId) -> Option<Rival> {
        self.with_announcements(|local, announcements| {
            announcements
                .iter()
                .filter_map(|verified| {
                    let announcement = &verified.content;
                    let claim = announcement.claim(key, Some(chain))?;
                    Some(Rival {
                        verdict: local.verdict(
                            verified.sender,
                            announcement,
                            claim,
                            Some(chain),
                        )?,
                        address: announcement.address.clone(),
                        key,
                    })
                })
                .max()
        })
    }

    /// Calls `read` with the announcements that this node has received or its peers have relayed.
    /// If there are none, returns the default value instead.
    fn with_announcements<T: Default>(
        &self,
        read: impl FnOnce(&LocalCluster<'_>, &[Arc<VerifiedAnnouncement>]) -> T,
    ) -> T {
        let mut announcements: Vec<_> = self
            .context
            .view
            .borrow()
            .peers
            .values()
            .filter(|peer| peer.liveness(&self.context.times).is_responsive())
            .filter_map(PeerState::trusted_extensions)
            .flat_map(|extensions| &extensions.announcements)
            .cloned()
            .collect();

        // This runs for every consensus request, so keep the common case cheap.
        if announcements.is_empty() && self.cache.lock().is_empty() {
            return T::default();
        }

        self.with_local_cluster(|local| {
            announcements.extend(self.refresh_cache(local));
            read(local, &announcements)
        })
    }

    /// Calls `read` with a description of this cluster, while holding the state's read lock.
    fn with_local_cluster<T>(&self, read: impl FnOnce(&LocalCluster<'_>) -> T) -> T {
        let own_fingerprint = self.context.data_dir.fingerprint();
        let mut members = BTreeSet::new();
        let mut trusted = BTreeSet::from([own_fingerprint]);

        let view = self.context.view.borrow();
        let cluster = view.cluster_id;
        for (id, member) in &view.members {
            members.insert(member.fingerprint);
            if let Some(peer) = view.peers.get(id)
                && peer.liveness(&self.context.times).is_responsive()
                && peer.running_boot().is_some()
            {
                trusted.insert(member.fingerprint);
            }
        }
        drop(view);

        let read_with = |state: &State| {
            read(&LocalCluster {
                cluster,
                state,
                own_fingerprint,
                members,
                trusted,
            })
        };
        let Some(raft_node) = self.context.raft_node.get() else {
            return read_with(&State::default());
        };

        // After a crash, the last entries stay unapplied until a leader confirms them, but the
        // cluster may already have signed what they granted. `startup_state` includes them.
        let state = raft_node.replica.state();
        let applied = state.applied().map(|id| id.index);
        if applied < Some(raft_node.startup_index) {
            read_with(&raft_node.startup_state)
        } else {
            read_with(&state)
        }
    }

    /// Runs `verify` off the worker and on a copy of the state. Anyone can send us signatures to
    /// verify, which must neither delay heartbeats nor hold the lock that applying an entry needs.
    fn verify_off_worker<T>(&self, verify: impl FnOnce(&LocalCluster<'_>) -> T) -> T {
        run_blocking(|| {
            let state = self.with_local_cluster(|local| local.state.clone());
            let copy = self.with_local_cluster(|local| LocalCluster {
                cluster: local.cluster,
                state: &state,
                own_fingerprint: local.own_fingerprint,
                members: local.members.clone(),
                trusted: local.trusted.clone(),
            });
            verify(&copy)
        })
    }
}

/// Trims announcements to the claims that fit in a hello, starting with the most restrictive
/// announcement.
fn select_for_relay(
    local: &LocalCluster<'_>,
    mut announcements: Vec<Arc<VerifiedAnnouncement>>,
) -> Vec<Arc<VerifiedAnnouncement>> {
    announcements.sort_by_cached_key(|verified| Reverse(local.overall_verdict(verified)));

    let mut selected = Vec::new();
    let mut total_budget = CLAIMS_MAX;
    for verified in announcements {
        let mut claims = Vec::new();
        let mut advisory_budget = ADVISORY_CLAIMS_MAX;
        for claim in &verified.content.claims {
            let Some(verdict) = local.worst_verdict(verified.sender, &verified.content, claim)
            else {
                continue;
            };

            // Claims that can't stop a key must leave room for those that can.
            if verdict < Verdict::GiveWay {
                if advisory_budget == 0 {
                    continue;
                }
                advisory_budget = advisory_budget.saturating_sub(1);
            }
            claims.push(claim.clone());
        }

        claims.truncate(total_budget);
        total_budget = total_budget.saturating_sub(claims.len());
        if !claims.is_empty() {
            let mut trimmed = Arc::unwrap_or_clone(verified);
            trimmed.content.claims = claims;
            selected.push(Arc::new(trimmed));
        }
    }
    selected
}
