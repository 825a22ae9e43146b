//! Maintains each key's [tally](Tally) of signed and missed levels.
//!
//! Signatures are counted from the replicated state every second. The figures that come from the
//! chain are refreshed once a minute, and missed attestations more often while a key is quiet.
//!
//! Nodes share tallies in their hellos, and keep the copy with the highest version.
//! [`super::misses`] defines polls and quiet keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raft_store::replica::Replica;
use raft_store::state_machine::StateRef;
use rules::state::EnrolledKey;
use status::CycleRewards;
use tezos::{ChainId, Kind, Level, PublicKeyHash, Round};
use tokio::time::Instant;

use super::activity::KeyActivity;
use super::bakers::KnownBakers;
use super::inactive::InactiveKeys;
use super::miss_log::{self, MissLog};
use super::misses::MissTracker;
use super::nonces::NonceWatch;
use super::participation::{Misses, Participation, Unusable};
use super::poll::{CycleCache, Poll, SharedResponses};
use super::stall::StallDetector;
use super::{ChainMonitor, blocks, rewards};
use crate::cluster::Cluster;
use crate::config::Config;
use crate::hello::SharedRecords;
use crate::hello::tally::{Tally, TallyPeriod};
use crate::metrics::Metrics;
use crate::octez_node::OctezNode;
use crate::sign::chain_head::ChainHead;

const COUNT_INTERVAL: Duration = Duration::from_secs(1);

impl ChainMonitor {
    /// Updates the tallies whenever this node is the leader, until aborted.
    pub(crate) async fn maintain_tallies(
        self,
        cluster: Cluster,
        config: Config,
        head: ChainHead,
        metrics: Arc<Metrics>,
    ) {
        let mut counter = Counter {
            chain_monitor: self,
            cluster: &cluster,
            config: &config,
            head,
            started_s: cluster.now().as_secs(),
            polled_at: None,
            caches: BTreeMap::new(),
            trackers: BTreeMap::new(),
            inactive: InactiveKeys::default(),
            nonces: NonceWatch::default(),
            log: MissLog::new(cluster.clone(), metrics),
            stall: StallDetector::new(config.times.witness_interval),
        };

        let mut ticks = cluster
            .ticker()
            .interval(config.times.witness_interval.min(COUNT_INTERVAL));
        loop {
            ticks.tick().await;
            let is_leader = cluster.view().borrow().is_leader;
            if is_leader && let Some(replica) = cluster.replica() {
                counter.update_all(replica).await;
            } else {
                // A tracker compares consecutive observations, so it would mislead us after a gap
                // in which another leader has updated the tally. The caches can stay, because their
                // responses hold for a whole cycle, and a poll resets them in the next one.
                counter.trackers.clear();
                counter.stall = StallDetector::new(config.times.witness_interval);
            }
        }
    }
}

struct Counter<'a> {
    chain_monitor: ChainMonitor,
    cluster: &'a Cluster,
    config: &'a Config,
    head: ChainHead,
    /// The Unix time at which this process started counting.
    started_s: u64,
    polled_at: Option<Instant>,
    /// Each key's baking rights for the cycle, and the timers that space out expensive RPCs.
    caches: BTreeMap<PublicKeyHash, CycleCache>,
    /// What this node has observed of each key since it became the leader.
    trackers: BTreeMap<PublicKeyHash, MissTracker>,
    inactive: InactiveKeys,
    nonces: NonceWatch,
    log: MissLog,
    stall: StallDetector,
}

impl<'a> Counter<'a> {
    async fn update_all(&mut self, replica: &Replica) {
        let hashes: Vec<_> = replica.state().keys.keys().copied().collect();
        let mut poll = self.start_poll_if_due(&hashes).await;
        if let Some(poll) = &mut poll {
            let records = self.chain_monitor.records.all();
            poll.bakers = KnownBakers::new(self.config.baker, &replica.state(), &records);
            self.inactive = InactiveKeys::choose(&replica.state(), &records.tallies);

            let signed_for = |level| baker_of_signed_block(&replica.state(), &records, level);
            self.nonces.refresh(poll, signed_for).await;
        }

        for hash in hashes {
            // A key without an entry triggers an early poll. Mark it as polled even if the poll
            // failed or skips this key, or it would trigger another one on every tick.
            self.caches.entry(hash).or_default();
            self.update_key(hash, replica, poll.as_ref()).await;
        }
        if poll.is_some() {
            self.log.summarize_omitted();
        }
    }

    /// Starts a poll once a minute, or early for a new key. `times.minute()` is a real minute by
    /// default, but scales with `witness_interval` so that tests can shorten it.
    async fn start_poll_if_due(&mut self, hashes: &[PublicKeyHash]) -> Option<Poll<'a>> {
        let is_due = self
            .polled_at
            .is_none_or(|at| at.elapsed() >= self.config.times.minute())
            || hashes.iter().any(|hash| !self.caches.contains_key(hash));
        if !is_due || hashes.is_empty() {
            return None;
        }

        let node = self.synced_node()?;
        // Set this first, so that a failed RPC also waits a minute for its retry.
        self.polled_at = Some(Instant::now());
        let position = node.cycle_position().await.ok()?;
        self.stall.record(position.level);
        Some(Poll {
            node,
            bakers: KnownBakers::default(),
            position,
            now_s: self.cluster.now().as_secs(),
            minute: self.config.times.minute(),
            shared: SharedResponses::default(),
        })
    }

    /// Ignores a stuck octez-node, which would keep reporting that nothing has been missed.
    fn synced_node(&self) -> Option<&'a OctezNode> {
        // The level is `None` unless octez-node is synced.
        self.head.level()?;
        self.config.octez_node.as_ref()
    }

    async fn update_key(
        &mut self,
        hash: PublicKeyHash,
        replica: &Replica,
        poll: Option<&Poll<'_>>,
    ) {
        let now_s = self.cluster.now().as_secs();
        let Some((previous, key)) = self.load(hash, &replica.state(), now_s) else {
            return;
        };

        let mut tally = previous.clone();
        tally.earliest_attestation = tally.earliest_attestation.or(key.last_attestation);
        tally.set_time(now_s);
        if tally.period != previous.period {
            miss_log::totals(&previous, hash, CycleRewards::default());
        }
        self.update_from_chain(&mut tally, &key, poll).await;

        // `key` lists all recent levels every time, and `add` skips those already counted.
        tally.attestations.add(&key.attestations.levels());
        // Once the cycle is known, the poll counts the blocks that were actually included, so
        // signed blocks are only a fallback.
        if self.config.octez_node.is_none() || matches!(tally.period, TallyPeriod::Date(_)) {
            tally.blocks.add(&key.blocks.levels());
        }

        // Version 0 has never been stored.
        if tally != previous || tally.version == 0 {
            self.chain_monitor.records.update_tally(hash, tally);
        }
    }

    /// Adds what octez-node knows to the tally, in the order that [`super::misses`] describes.
    async fn update_from_chain(
        &mut self,
        tally: &mut Tally,
        key: &KeyActivity,
        poll: Option<&Poll<'_>>,
    ) {
        let Some(node) = self
            .synced_node()
            .filter(|node| node.chain() == tally.chain)
        else {
            return;
        };

        let interval = self.config.times.witness_interval;
        self.tracker(key).observe(tally, key);
        if let Some(poll) = poll {
            // If octez-node is behind the head in the tally, its other responses are stale too.
            let is_current = tally.set_head(poll.position.level, poll.now_s);
            if !is_current {
                return;
            }
            self.poll_key(poll, tally, key).await;
        } else if !self.tracker(key).is_due(interval) {
            return;
        }

        let Some(baker) = key.active_delegate(tally) else {
            if let Some(poll) = poll {
                let misses = self.inactive.check(poll, tally, key.hash).await;
                self.report(tally, key, &misses);
            }
            return;
        };

        self.stall.mark(node, tally).await;

        let participation = Participation { node, baker };
        let now_s = self.cluster.now().as_secs();
        match self
            .tracker(key)
            .check(&participation, tally, key, now_s)
            .await
        {
            Ok(misses) => self.report(tally, key, &misses),
            Err(Unusable::NewCycle) => self.polled_at = None,
            Err(Unusable::NoCount) => {}
        }
        if poll.is_some() {
            self.tracker(key).finish_minute(tally);
        }
    }

    fn tracker(&mut self, key: &KeyActivity) -> &mut MissTracker {
        self.trackers
            .entry(key.hash)
            .or_insert_with(MissTracker::new)
    }

    /// Advances the tally's cycle, and refreshes its delegate, its nonces and its blocks.
    async fn poll_key(&mut self, poll: &Poll<'_>, tally: &mut Tally, key: &KeyActivity) {
        let position = poll.position;
        if matches!(tally.period, TallyPeriod::Cycle(cycle) if cycle < position.cycle) {
            self.finish_cycle(poll, tally, key).await;
        }
        tally.set_cycle(position.cycle, position.cycle_start());

        poll.update(tally, key, self.caches.entry(key.hash).or_default())
            .await;
        if let Some((baker, readings)) = tally.baker().zip(tally.cycle_readings.as_mut()) {
            readings.seed_nonces = self.nonces.verdict(poll, baker, readings.seed_nonces);
        }
        self.count_blocks(poll, tally, key, position.level.get())
            .await;
    }

    /// Counts what happened between the last poll and the end of its cycle, and logs the totals.
    async fn finish_cycle(&mut self, poll: &Poll<'_>, tally: &mut Tally, key: &KeyActivity) {
        let last_level = poll.position.cycle_start().saturating_sub(1);
        self.count_blocks(poll, tally, key, last_level).await;

        if let Some(baker) = tally.baker() {
            let participation = Participation {
                node: poll.node,
                baker,
            };
            let misses = participation.finish_cycle(tally, poll.position).await;
            self.report(tally, key, &misses);

            // An active key without a count has yet to catch up on an outage.
            if tally.missed.is_some() || key.active_delegate(tally).is_none() {
                tally.misses_counted_below = Level::new(last_level);
            }
        }

        tally
            .attestations
            .end_at(last_level, &key.attestations.levels());
        let rewards = rewards::of_finished_cycle(poll, tally).await;
        miss_log::totals(tally, key.hash, rewards.unwrap_or_default());
    }

    async fn count_blocks(
        &mut self,
        poll: &Poll<'_>,
        tally: &mut Tally,
        key: &KeyActivity,
        through: u32,
    ) {
        if !key.is_expected_to_bake {
            return;
        }

        let cache = self.caches.entry(key.hash).or_default();
        let lost = blocks::count(poll, tally, key, cache, through, &mut self.log).await;
        self.chain_monitor
            .shared
            .missed_blocks
            .count(key.hash, lost);
    }

    fn report(&mut self, tally: &Tally, key: &KeyActivity, misses: &Misses) {
        self.log.attestations(tally, key, misses);

        // This metric can alert, even for the restart that every migration needs. Another signer's
        // misses therefore alert only through the status.
        if key.active_delegate(tally).is_some() {
            let metric = &self.chain_monitor.shared.missed_attestations;
            metric.count(key.hash, misses.count);
        }
    }

    /// Copies a key's tally and activity, so that no lock is held during the RPCs.
    fn load(
        &self,
        hash: PublicKeyHash,
        state: &StateRef<'_>,
        now_s: u64,
    ) -> Option<(Tally, KeyActivity)> {
        let key = state.keys.get(&hash)?;
        let chain = chain_of(key, self.config.octez_node.as_ref())?;
        let activity = KeyActivity::new(hash, key, chain, state);

        let known = self.chain_monitor.records.tally(hash);
        // A tally for a different chain starts over, but keeps the version so that it supersedes
        // the peers' copies.
        let version = match known {
            Some(tally) if tally.chain == chain => return Some((tally, activity)),
            Some(tally) => tally.version,
            None => 0,
        };

        // Tallies live in memory, so a key that signed before this process started has lost counts.
        // `chains_at_s`, the last change to the key's chains, stands in for when it began signing.
        let has_signed = key
            .watermarks
            .values()
            .any(|watermark| watermark.granted_digest().is_some());
        let is_partial = has_signed && key.chains_at_s < self.started_s;
        let tally = Tally {
            version,
            // If all nodes were off, the outage began around the key's last attestation.
            misses_counted_below: activity.attestations.unknown_through(),
            // The baker may have attested again in the moment since this node became the leader.
            earliest_attestation: activity
                .attestations
                .unknown_through()
                .filter(|_| activity.last_attestation.is_some()),
            ..Tally::new(chain, now_s, is_partial)
        };
        Some((tally, activity))
    }
}

/// Returns the baker for which this cluster signed the block at `level` in round 0, if it still knows.
fn baker_of_signed_block(
    state: &StateRef<'_>,
    records: &SharedRecords,
    level: Level,
) -> Option<PublicKeyHash> {
    records.tallies.iter().find_map(|(hash, tally)| {
        let blocks = state.grant_history(*hash, tally.chain, Kind::Block);
        tally
            .baker()
            .filter(|_| blocks.first_round(level) == Some(Round::ZERO))
    })
}

/// Picks octez-node's chain if the key can sign on it, and otherwise the most recently used chain.
fn chain_of(key: &EnrolledKey, node: Option<&OctezNode>) -> Option<ChainId> {
    if let Some(node) = node
        && key.policy.chains.first_level(node.chain()).is_some()
    {
        return Some(node.chain());
    }

    key.watermarks
        .iter()
        .max_by_key(|(_, watermark)| watermark.raised_at_s)
        .map(|((chain, _), _)| *chain)
}
