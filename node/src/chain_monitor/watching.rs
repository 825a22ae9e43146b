//! Polls the mempool, and disables any key that another signer is using.
//!
//! Two synchronized bakers sign identical bytes, so another signer is only visible at levels that
//! this cluster doesn't sign. The leader therefore polls on every interval while a key is quiet,
//! but only once a minute while it is signing or after it has been unused for an hour.
//!
//! An *interval* is `witness_interval`, 5 s by default.
//!
//! The signer that this cluster replaced may have left legitimate preattestations in the mempool.
//! Each key's *watch* therefore first obtains a *start head*, a block baked after the watch began,
//! and accepts only later levels as proof. A new
//! [generation](rules::state::EnrolledKey::generation) needs a new start head, because the key may
//! have been disabled and used elsewhere in between.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_store::replica::Replica;
use rules::state::EnrolledKey;
use tezos::{ChainId, Level, LevelRound, PublicKeyHash};
use tokio::time::Instant;

use super::{ChainMonitor, rule};
use crate::cluster::{Cluster, verify_other_signer};
use crate::config::{MONITOR_POLLS_PER_MINUTE, Times};
use crate::octez_node::OctezNode;
use crate::octez_node::mempool::MempoolPreattestation;
use crate::sign::chain_head::ChainHead;

/// If this many polls fail to show our own preattestations, they wouldn't show anyone else's.
const UNSEEN_POLLS_MAX: u32 = 10;

/// After this many intervals, any synced head must be newer than the start of monitoring.
const HEAD_SETTLED_INTERVALS: u32 = 3 * MONITOR_POLLS_PER_MINUTE;

/// After this many intervals without a signature, a key is considered unused.
const UNUSED_INTERVALS: u32 = 60 * MONITOR_POLLS_PER_MINUTE;

/// Block timestamps are rounded to whole seconds.
const ROUNDING: Duration = Duration::from_secs(1);

/// An untrusted mempool, provided by octez-node or by the simulator.
pub trait Mempool: Sync {
    fn chain(&self) -> ChainId;

    /// Returns a cached head level that is up to a minute old, or `None` if the node isn't synced.
    fn level(&self) -> Option<Level>;

    /// Returns the level of the head, and its age.
    fn head(&self) -> impl Future<Output = Result<(Level, Duration), String>> + Send;

    /// Returns the preattestations that are attributed to this key.
    fn preattestations(
        &self,
        key: PublicKeyHash,
    ) -> impl Future<Output = Result<Vec<MempoolPreattestation>, String>> + Send;
}

/// The mempool of the configured octez-node.
pub(crate) struct OctezMempool {
    pub(crate) node: OctezNode,
    pub(crate) cached_head: ChainHead,
}

impl Mempool for OctezMempool {
    fn chain(&self) -> ChainId {
        self.node.chain()
    }

    fn level(&self) -> Option<Level> {
        self.cached_head.level()
    }

    async fn head(&self) -> Result<(Level, Duration), String> {
        self.node
            .head_and_age()
            .await
            .map_err(|error| error.message)
    }

    async fn preattestations(
        &self,
        key: PublicKeyHash,
    ) -> Result<Vec<MempoolPreattestation>, String> {
        self.node
            .mempool_preattestations(key)
            .await
            .map_err(|error| error.message)
    }
}

impl ChainMonitor {
    /// Polls for other signers whenever this node is the leader, until aborted.
    pub async fn watch_mempool(self, cluster: Cluster, mempool: impl Mempool, times: Times) {
        let mut watches = BTreeMap::<PublicKeyHash, KeyWatch>::new();
        let mut ticks = cluster.ticker().interval(times.witness_interval);
        loop {
            ticks.tick().await;
            let is_leader = cluster.view().borrow().is_leader;
            let Some(replica) = cluster.replica().filter(|_| is_leader) else {
                *self.shared.unmonitored_reason.lock() = None;
                continue;
            };

            sync_watches(&mut watches, replica, mempool.chain());
            fetch_start_heads(&mut watches, &mempool).await;

            for (hash, watch) in &mut watches {
                watch.correct_start_head(&mempool, &times);
                let Some(pending) = watch.poll_if_due(*hash, replica, &mempool).await else {
                    continue;
                };

                let find_proof = |key: &EnrolledKey| watch.find_proof(key, &pending);
                self.disable_if_proven(*hash, None, find_proof, &cluster, &times)
                    .await;
            }

            self.update_unmonitored_reason(&watches, &mempool);
        }
    }

    /// Disables keys whose use is proven by a competing cluster's announcement, until aborted.
    pub async fn watch_announcements(self, cluster: Cluster, times: Times) {
        let mut ticks = cluster.ticker().interval(times.heartbeat);
        loop {
            ticks.tick().await;
            if !cluster.view().borrow().is_leader {
                continue;
            }

            for (address, last) in cluster.other_signer_evidence() {
                let find_proof = |key: &EnrolledKey| {
                    Some(MempoolPreattestation {
                        message: verify_other_signer(key, &last)?,
                        signature: last.signature.clone(),
                    })
                };
                self.disable_if_proven(last.key, Some(address), find_proof, &cluster, &times)
                    .await;
            }
        }
    }

    fn update_unmonitored_reason(
        &self,
        watches: &BTreeMap<PublicKeyHash, KeyWatch>,
        mempool: &impl Mempool,
    ) {
        let mut reason = watches
            .iter()
            .find_map(|(hash, watch)| watch.unmonitored_reason(*hash));
        if !watches.is_empty() && mempool.level().is_none() {
            reason.get_or_insert_with(|| "the octez-node is not synced".to_owned());
        }

        *self.shared.unmonitored_reason.lock() = reason;
    }
}

/// Keeps one watch for each monitored key, and restarts it whenever an operator changes the key.
fn sync_watches(
    watches: &mut BTreeMap<PublicKeyHash, KeyWatch>,
    replica: &Replica,
    chain: ChainId,
) {
    let mut previous = std::mem::take(watches);
    for (hash, key) in &replica.state().keys {
        if !rule::is_watched(key, chain) {
            continue;
        }

        let watch = previous
            .remove(hash)
            .filter(|watch| watch.generation == key.generation)
            .unwrap_or_else(|| KeyWatch::new(key, chain));
        watches.insert(*hash, watch);
    }
}

/// Gives each new watch its `start_head`, once the chain has a block that is newer than the watch.
async fn fetch_start_heads(
    watches: &mut BTreeMap<PublicKeyHash, KeyWatch>,
    mempool: &impl Mempool,
) {
    if watches.values().all(|watch| watch.start_head.is_some()) {
        return;
    }

    let head = mempool.head().await;
    for watch in watches
        .values_mut()
        .filter(|watch| watch.start_head.is_none())
    {
        watch.error = head.clone().err();

        let age_max = watch.started_at.elapsed().saturating_add(ROUNDING);
        if let Ok((level, age)) = &head
            && *age <= age_max
        {
            watch.start_head = Some(*level);
        }
    }
}

/// The polling state for one generation of a key.
struct KeyWatch {
    generation: u64,
    /// When this node, as the leader, first saw this generation.
    started_at: Instant,
    /// A head that was baked after `started_at`. With an older head, the previous signer's final
    /// signatures would look new.
    start_head: Option<Level>,
    /// The preattestation watermark at the previous interval.
    watermark: Option<LevelRound>,
    quiet_intervals: u32,
    intervals_since_slow_poll: u32,
    /// How many polls in a row should have shown our own last preattestation but didn't.
    unseen_polls: u32,
    /// Why the last request failed.
    error: Option<String>,
}

impl KeyWatch {
    fn new(key: &EnrolledKey, chain: ChainId) -> Self {
        Self {
            generation: key.generation,
            started_at: Instant::now(),
            start_head: None,
            watermark: rule::watermark(key, chain).map(|watermark| watermark.level_round),
            quiet_intervals: 0,
            intervals_since_slow_poll: 0,
            unseen_polls: 0,
            error: None,
        }
    }

    /// Lowers a start head that was forged too high, which would otherwise hide a signer forever.
    ///
    /// The cached level can itself predate the watch at first. Using it that early could make the
    /// previous signer's last messages count as proof, so the correction waits.
    fn correct_start_head(&mut self, mempool: &impl Mempool, times: &Times) {
        let settled_after = times
            .witness_interval
            .saturating_mul(HEAD_SETTLED_INTERVALS);
        if self.started_at.elapsed() > settled_after
            && let Some(head) = self.start_head
            && let Some(current) = mempool.level()
        {
            self.start_head = Some(head.min(current));
        }
    }

    /// Advances by one interval, and fetches the key's preattestations if it is time to.
    async fn poll_if_due(
        &mut self,
        hash: PublicKeyHash,
        replica: &Replica,
        mempool: &impl Mempool,
    ) -> Option<Vec<MempoolPreattestation>> {
        // Without a start head, nothing in the mempool could count as proof.
        self.start_head?;
        let key = replica.state().keys.get(&hash).cloned()?;
        if key.generation != self.generation {
            return None;
        }

        let is_signing = self.record_interval(&key, mempool.chain());

        // Polling a key that is signing mainly tests the mempool: it should show our own message.
        let is_unused = self.quiet_intervals > UNUSED_INTERVALS;
        if is_signing || is_unused {
            if self.intervals_since_slow_poll < MONITOR_POLLS_PER_MINUTE {
                return None;
            }
            self.intervals_since_slow_poll = 0;
        }

        let response = mempool.preattestations(hash).await;
        self.error = response.as_ref().err().cloned();
        // Count the poll as unseen until our own preattestation turns up below.
        if is_signing {
            self.unseen_polls = self.unseen_polls.saturating_add(1);
        }

        let pending = response.ok()?;
        if pending
            .iter()
            .any(|seen| rule::is_last_granted(&key, &seen.message))
        {
            self.unseen_polls = 0;
        }
        Some(pending)
    }

    /// Counts one interval, and returns whether a preattestation was granted during it.
    fn record_interval(&mut self, key: &EnrolledKey, chain: ChainId) -> bool {
        let watermark = rule::watermark(key, chain);
        let current = watermark.map(|watermark| watermark.level_round);
        // Closing levels also raises the watermark, but signs nothing.
        let is_granted = watermark.is_some_and(|watermark| watermark.granted_digest().is_some());
        let is_signing = is_granted && current != self.watermark;
        self.watermark = current;

        self.intervals_since_slow_poll = self.intervals_since_slow_poll.saturating_add(1);
        self.quiet_intervals = if is_signing {
            0
        } else {
            self.quiet_intervals.saturating_add(1)
        };
        is_signing
    }

    fn find_proof(
        &self,
        key: &EnrolledKey,
        pending: &[MempoolPreattestation],
    ) -> Option<MempoolPreattestation> {
        if key.generation != self.generation {
            return None;
        }
        rule::find_proof(key, self.start_head?, pending).cloned()
    }

    /// Returns why another signer of this key would go unnoticed.
    fn unmonitored_reason(&self, hash: PublicKeyHash) -> Option<String> {
        if self.error.is_none() && self.unseen_polls >= UNSEEN_POLLS_MAX {
            return Some(format!(
                "the octez-node does not show the preattestations of {hash}; check that it runs \
                 with a mempool"
            ));
        }
        self.error.clone()
    }
}
