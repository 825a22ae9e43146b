//! Maintains the [tallies](crate::hello::tallies) while this node leads.
//!
//! On each one-second *tick*, the leader edits a copy of them, and then publishes it whole. Signatures
//! are counted on every tick. Once a minute, a [poll](super::poll) reads the chain, then each baker,
//! and then each key's blocks. [Missed attestations](super::misses) are checked more often while a
//! key is quiet.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raft_store::replica::Replica;
use tezos::{Level, PublicKeyHash, Round};
use tokio::time::Instant;

use super::activity::{KeyActivity, watched_bakers};
use super::blocks::BakingRights;
use super::miss_log::{self, MissLog};
use super::misses::MissTracker;
use super::nonces::NonceWatch;
use super::owners::{NamedBakers, OwnerSearch};
use super::participation::{Misses, Participation, Unusable};
use super::poll::Poll;
use super::signatures::SignatureCounter;
use super::stall::StallDetector;
use super::{ChainMonitor, blocks, cycle_end, departures, readings};
use crate::cluster::Cluster;
use crate::config::Config;
use crate::hello::tallies::{KeyTally, Tallies, TallyPeriod};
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
            signatures: SignatureCounter {
                monitored: config.octez_node.as_ref().map(OctezNode::chain),
                started_s: cluster.now().as_secs(),
            },
            owners: OwnerSearch::default(),
            rights: BTreeMap::new(),
            nonces: NonceWatch::default(),
            log: MissLog::new(cluster.clone(), metrics),
            tenure: Tenure::new(&config),
        };

        let mut ticks = cluster
            .ticker()
            .interval(config.times.witness_interval.min(COUNT_INTERVAL));
        loop {
            ticks.tick().await;
            let is_leader = cluster.view().borrow().is_leader;
            if is_leader && let Some(replica) = cluster.replica() {
                counter.tick(replica).await;
            } else {
                counter.tenure = Tenure::new(&config);
            }
        }
    }
}

struct Counter<'a> {
    chain_monitor: ChainMonitor,
    cluster: &'a Cluster,
    config: &'a Config,
    head: ChainHead,
    signatures: SignatureCounter,
    owners: OwnerSearch,
    /// By key.
    rights: BTreeMap<PublicKeyHash, BakingRights>,
    nonces: NonceWatch,
    log: MissLog,
    tenure: Tenure,
}

/// What this node has observed since it became the leader. It would mislead us after a time in which
/// another leader has updated the tallies.
struct Tenure {
    /// When the last poll began, and how many keys were enrolled then.
    last_poll: Option<(Instant, usize)>,
    /// By baker.
    trackers: BTreeMap<PublicKeyHash, MissTracker>,
    stall: StallDetector,
}

impl Tenure {
    fn new(config: &Config) -> Self {
        Self {
            last_poll: None,
            trackers: BTreeMap::new(),
            stall: StallDetector::new(config.times.witness_interval),
        }
    }
}

impl<'a> Counter<'a> {
    async fn tick(&mut self, replica: &Replica) {
        let mut tallies = self.chain_monitor.records.tallies();
        let now_s = self.cluster.now().as_secs();
        self.signatures
            .prepare(&mut tallies, &replica.state(), now_s);

        if let Some(node) = self.synced_node() {
            match self.start_poll_if_due(node, tallies.keys.len()).await {
                Some(poll) => self.poll(&poll, replica, &mut tallies).await,
                None => self.check_bakers(node, replica, &mut tallies, false).await,
            }
        }

        self.signatures.count(&mut tallies, &replica.state());
        self.chain_monitor.records.revise_tallies(tallies);
    }

    /// Ignores a stuck octez-node, which would keep reporting that nothing has been missed.
    fn synced_node(&self) -> Option<&'a OctezNode> {
        // The level is `None` unless octez-node is synced.
        self.head.level()?;
        self.config.octez_node.as_ref()
    }

    /// Starts a poll once a minute, or early for a new key. `times.minute()` is a real minute by
    /// default, but scales with `witness_interval` so that tests can shorten it.
    async fn start_poll_if_due(&mut self, node: &'a OctezNode, keys: usize) -> Option<Poll<'a>> {
        let minute = self.config.times.minute();
        let is_due = (self.tenure.last_poll)
            .is_none_or(|(at, keys_then)| at.elapsed() >= minute || keys > keys_then);
        if !is_due || keys == 0 {
            return None;
        }

        // Set this first, so that a failed RPC also waits a minute for its retry.
        self.tenure.last_poll = Some((Instant::now(), keys));
        let position = node.cycle_position().await.ok()?;
        self.tenure.stall.record(position.level);
        Some(Poll {
            node,
            position,
            now_s: self.cluster.now().as_secs(),
            minute,
        })
    }

    async fn poll(&mut self, poll: &Poll<'_>, replica: &Replica, tallies: &mut Tallies) {
        if !poll.update_chain(tallies).await {
            return;
        }
        let load_keys =
            |tallies: &Tallies| KeyActivity::all_on(poll.node.chain(), &replica.state(), tallies);

        let keys = load_keys(tallies);
        departures::update(
            tallies,
            &keys,
            &departures::keys_deleted_everywhere(self.cluster),
        );
        self.advance_cycle(poll, tallies, &keys).await;
        let named = NamedBakers {
            configured: self.config.baker,
            by_key: self.chain_monitor.records.named_bakers(),
        };
        self.owners.link_keys(poll, tallies, &keys, &named).await;

        let keys = load_keys(tallies);
        let signed_for = |level| baker_of_signed_block(&keys, level);
        self.nonces.refresh(poll, signed_for).await;
        for (address, key) in watched_bakers(&keys, tallies) {
            readings::refresh(poll, tallies, address, key, &self.nonces).await;
        }
        self.check_bakers(poll.node, replica, tallies, true).await;

        for key in keys.iter().filter(|key| key.is_expected_to_bake()) {
            if let Some(tally) = tallies.keys.get_mut(&key.hash) {
                let rights = self.rights.entry(key.hash).or_default();
                rights.refresh(poll, key.hash, tally).await;
                self.count_blocks(poll, tally, key, poll.position.level.get())
                    .await;
            }
        }
        self.log.summarize_omitted();
    }

    /// If a cycle has ended, counts what happened between the last poll and then, and logs the totals.
    async fn advance_cycle(
        &mut self,
        poll: &Poll<'_>,
        tallies: &mut Tallies,
        keys: &[KeyActivity],
    ) {
        let position = poll.position;

        let mut totals_by_key = BTreeMap::new();
        for (address, key) in watched_bakers(keys, tallies) {
            let Some(baker) = tallies.bakers.get_mut(&address) else {
                continue;
            };
            if baker.cycle.is_some_and(|cycle| cycle < position.cycle) {
                let (misses, totals) = cycle_end::finish(poll, address, baker).await;
                self.report(key, &misses);
                totals_by_key.insert(key.hash, totals);
            }
            baker.set_cycle(position.cycle);
        }

        let last_level = position.cycle_start().saturating_sub(1);
        for key in keys {
            let Some(tally) = tallies.keys.get_mut(&key.hash) else {
                continue;
            };
            if matches!(tally.period, TallyPeriod::Cycle(cycle) if cycle < position.cycle) {
                if key.is_expected_to_bake() {
                    self.count_blocks(poll, tally, key, last_level).await;
                }
                tally
                    .attestations
                    .end_at(last_level, &key.attestations.levels());
                let totals = totals_by_key.remove(&key.hash).unwrap_or_default();
                miss_log::totals(tally, key.hash, totals);
            }
            tally.set_cycle(position.cycle, position.cycle_start());
        }
    }

    /// Checks each baker's missed attestations as part of a poll, and otherwise if its key is quiet.
    async fn check_bakers(
        &mut self,
        node: &OctezNode,
        replica: &Replica,
        tallies: &mut Tallies,
        is_poll: bool,
    ) {
        let keys = KeyActivity::all_on(node.chain(), &replica.state(), tallies);
        for (address, key) in watched_bakers(&keys, tallies) {
            let tracker = self
                .tenure
                .trackers
                .entry(address)
                .or_insert_with(MissTracker::new);
            tracker.observe(key);
            if is_poll || (key.is_active && tracker.is_due(self.config.times.witness_interval)) {
                let participation = Participation { node, address };
                self.check_baker(&participation, replica, tallies, key.hash, is_poll)
                    .await;
            }
        }
    }

    async fn check_baker(
        &mut self,
        participation: &Participation<'_>,
        replica: &Replica,
        tallies: &mut Tallies,
        key: PublicKeyHash,
        is_poll: bool,
    ) {
        // The log must not call a level unsigned because earlier bakers' RPCs took a while.
        let Some(key) = KeyActivity::new(key, &replica.state(), tallies) else {
            return;
        };
        let (Some(chain), Some(baker), Some(tracker)) = (
            tallies.chain.as_mut(),
            tallies.bakers.get_mut(&participation.address),
            self.tenure.trackers.get_mut(&participation.address),
        ) else {
            return;
        };
        if key.is_active && baker.missed.is_some() {
            self.tenure.stall.mark(participation.node, chain).await;
        }

        let now_s = self.cluster.now().as_secs();
        let result = tracker
            .check(participation, chain, baker, &key, now_s)
            .await;
        if is_poll {
            tracker.finish_minute(baker, &key);
        }

        match result {
            Ok(misses) => self.report(&key, &misses),
            Err(Unusable::NewCycle) => self.tenure.last_poll = None,
            Err(Unusable::NoCount) => {}
        }
    }

    async fn count_blocks(
        &mut self,
        poll: &Poll<'_>,
        tally: &mut KeyTally,
        key: &KeyActivity,
        through: u32,
    ) {
        let rights = self.rights.get(&key.hash).and_then(BakingRights::levels);
        let lost = blocks::count(poll, tally, key, rights, through, &mut self.log).await;
        let metric = &self.chain_monitor.shared.missed_blocks;
        metric.count(key.hash, lost);
    }

    fn report(&mut self, key: &KeyActivity, misses: &Misses) {
        self.log.attestations(key, misses);

        // This metric can alert, even for the restart that every migration needs. Another signer's
        // misses therefore alert only through the status.
        if key.is_active {
            let metric = &self.chain_monitor.shared.missed_attestations;
            metric.count(key.hash, misses.count);
        }
    }
}

/// Returns the baker for which this cluster signed the block at `level` in round 0, if it still knows.
fn baker_of_signed_block(keys: &[KeyActivity], level: Level) -> Option<PublicKeyHash> {
    keys.iter()
        .filter(|key| key.blocks.first_round(level) == Some(Round::ZERO))
        .find_map(|key| key.baker)
}
