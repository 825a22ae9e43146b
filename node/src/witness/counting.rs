//! Counts what each key has signed, and asks the chain once a minute what was due and missed.
//!
//! A request that fails leaves its figure unknown, and the others continue.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raft_store::state_machine::StateRef;
use rules::state::{EnrolledKey, KeyRole};
use status::Baker;
use tezos::{ChainId, Kind, Level, PublicKeyHash};
use tokio::time::Instant;

use super::Witness;
use crate::cluster::Cluster;
use crate::config::Config;
use crate::hello::tally::{Count, Day, Tally};
use crate::octez_node::OctezNode;
use crate::octez_node::delegate::Position;
use crate::sign::chain_head::ChainHead;

/// A block is final when the chain has this number of blocks after it.
const FINAL: u32 = 2;

/// The maximum number of blocks that are looked up for one key in a minute.
const BLOCKS_MAX: usize = 20;

/// How many minutes to wait before a large or refused request is repeated.
const RETRY_MINUTES: u32 = 60;

/// How many minutes pass between two questions about what changes only with the cycle.
const RARE_MINUTES: u32 = 5;

/// What the agreed state says about a key.
struct Signed {
    hash: PublicKeyHash,
    /// Whether it is enabled and makes blocks and attestations for a delegate.
    bakes: bool,
    first_level: Option<Level>,
    /// The last levels that it has signed.
    attestations: Vec<Level>,
    blocks: Vec<Level>,
}

/// The answers that a leader keeps for one key and cycle.
#[derive(Default)]
struct Answers {
    cycle: u32,
    has_delegate: bool,
    /// The levels at which the key should make a block.
    due: Option<BTreeSet<Level>>,
    /// The minutes until a block may be searched for the delegate, and until the rights are requested again.
    block_in: u32,
    rights_in: u32,
    /// The minutes until the keys of the baker and the voting period are requested again.
    rare_in: u32,
}

/// The questions of one minute.
struct Poll<'a> {
    node: &'a OctezNode,
    baker: Option<PublicKeyHash>,
    position: Position,
    now_s: u64,
}

impl Witness {
    /// Updates the tallies while this node leads. Runs until it is aborted.
    pub(crate) async fn count(self, cluster: Cluster, config: Config, head: ChainHead) {
        let (started_s, node) = (cluster.now().as_secs(), config.octez_node.as_ref());
        let minute = config.times.minute();
        let mut answers = BTreeMap::<PublicKeyHash, Answers>::new();
        let mut polled: Option<Instant> = None;
        let mut tick = cluster
            .ticker()
            .interval(config.times.witness_interval.min(COUNT_INTERVAL));
        loop {
            tick.tick().await;
            let is_leader = cluster.view().borrow().is_leader;
            let Some(replica) = cluster.replica().filter(|_| is_leader) else {
                continue;
            };
            let hashes: Vec<_> = replica.state().keys.keys().copied().collect();
            let is_due = polled.is_none_or(|at| at.elapsed() >= minute)
                || hashes.iter().any(|hash| !answers.contains_key(hash));
            let mut poll = None;
            // An octez-node that is stuck would say for days that nothing was missed.
            if let Some(node) =
                node.filter(|_| is_due && !hashes.is_empty() && head.level().is_some())
            {
                polled = Some(Instant::now());
                poll = node.position().await.ok().map(|position| Poll {
                    node,
                    baker: config.baker,
                    position,
                    now_s: cluster.now().as_secs(),
                });
            }
            for hash in hashes {
                let answers = answers.entry(hash).or_default();
                let now_s = cluster.now().as_secs();
                let found = self.tally(hash, &replica.state(), node, (started_s, now_s));
                let Some((before, signed)) = found else {
                    continue;
                };
                let mut tally = before.clone();
                tally.set_time(now_s);
                if let Some(poll) = poll.as_ref().filter(|it| it.node.chain() == tally.chain) {
                    let missed = poll.update(&mut tally, &signed, answers).await;
                    self.0.missed.count(hash, missed);
                }
                tally.attestations.add(&signed.attestations);
                if node.is_none() || matches!(tally.day, Day::Date(_)) {
                    tally.blocks.add(&signed.blocks);
                }
                if tally != before || tally.version == 0 {
                    tally.version = tally.version.saturating_add(1);
                    let tallies = &mut self.0.records.lock().tallies;
                    if tallies
                        .get(&hash)
                        .is_none_or(|now| now.version <= tally.version)
                    {
                        tallies.insert(hash, tally);
                    }
                }
            }
        }
    }

    /// Returns the tally of a key, or a new one, and what the key has signed.
    fn tally(
        &self,
        hash: PublicKeyHash,
        state: &StateRef<'_>,
        node: Option<&OctezNode>,
        (started_s, now_s): (u64, u64),
    ) -> Option<(Tally, Signed)> {
        let key = state.keys.get(&hash)?;
        let chain = chain_of(key, node)?;
        let signed = Signed {
            hash,
            bakes: key.enabled && key.policy.role != KeyRole::Companion,
            first_level: key.policy.chains.first_level(chain),
            attestations: state.granted_levels(hash, chain, Kind::Attestation),
            blocks: state.granted_levels(hash, chain, Kind::Block),
        };
        let known = self.0.records.lock().tallies.get(&hash).cloned();
        let version = known.as_ref().map_or(0, |known| known.version);
        let tally = known.filter(|known| known.chain == chain);
        let tally = tally.unwrap_or_else(|| {
            let mut watermarks = key.watermarks.values();
            let has_signed = watermarks.any(|watermark| watermark.granted().0.is_some());
            let is_partial = has_signed && key.chains_at_s < started_s;
            Tally {
                version,
                ..Tally::new(chain, now_s, is_partial)
            }
        });
        Some((tally, signed))
    }
}

/// How often the signatures are counted. That needs no request.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the chain to count on: that of the octez-node, or else the one on which the key signed last.
fn chain_of(key: &EnrolledKey, node: Option<&OctezNode>) -> Option<ChainId> {
    let own = node
        .map(OctezNode::chain)
        .filter(|chain| key.policy.chains.first_level(*chain).is_some());
    let watermarks = key.watermarks.iter();
    let last = watermarks.max_by_key(|(_, watermark)| watermark.raised_at_s);
    own.or_else(|| last.map(|((chain, _), _)| *chain))
}

impl Poll<'_> {
    /// Updates a tally from the chain. Returns the number of newly missed attestations that need an alert.
    async fn update(&self, tally: &mut Tally, signed: &Signed, answers: &mut Answers) -> u32 {
        let Position {
            level,
            cycle,
            cycle_position,
        } = self.position;
        // The silent levels of a new key are missed on purpose, and the chain counts them a moment later.
        let was_silent = tally
            .head
            .zip(signed.first_level)
            .is_some_and(|(head, first)| head.get() < first.get().saturating_add(FINAL));
        if !tally.set_head(level, self.now_s) {
            return 0;
        }
        tally.set_cycle(cycle, level.get().saturating_sub(cycle_position));
        // Also for a disabled key, because a denunciation may follow a finding.
        if let Some(delegate) = tally.delegate
            && let Ok(count) = self.node.denunciations(delegate).await
        {
            tally.denunciations = count;
        }
        if !signed.bakes {
            // The figure would get older and older.
            tally.missed = None;
            return 0;
        }
        if answers.cycle != cycle {
            *answers = Answers {
                cycle,
                ..Answers::default()
            };
        }
        answers.block_in = answers.block_in.saturating_sub(1);
        answers.rights_in = answers.rights_in.saturating_sub(1);
        if !answers.has_delegate
            && let Some(delegate) = self.delegate(signed, answers).await
        {
            (tally.delegate, answers.has_delegate) = (Some(delegate), true);
        }
        self.count_blocks(tally, signed, answers).await;
        self.update_rare(tally, answers).await;
        // The chain counts for the delegate, whichever key is active.
        let Some(delegate) = tally.delegate.filter(|_| {
            tally
                .baker
                .as_ref()
                .is_none_or(|it| it.signs_with(signed.hash))
        }) else {
            tally.missed = None;
            return 0;
        };
        let missed = self.node.missed_levels(delegate).await;
        let new = missed.map_or(0, |levels| tally.set_missed(levels, self.now_s));
        let new = if was_silent { 0 } else { new };
        tally.add_missing(new);
        new
    }

    /// Asks for what rarely changes. While something is wrong, the operator should soon see that it is mended.
    async fn update_rare(&self, tally: &mut Tally, answers: &mut Answers) {
        let is_due = match &tally.baker {
            Some(baker) => baker.is_deactivated || Some(baker.address) != tally.delegate,
            None => tally.delegate.is_some(),
        };
        answers.rare_in = answers.rare_in.saturating_sub(1);
        if answers.rare_in > 0 && !is_due {
            return;
        }
        answers.rare_in = RARE_MINUTES;
        if let Ok(adoption) = self.node.adoption(self.position.level).await {
            tally.adoption = adoption;
        }
        if let Some(address) = tally.delegate {
            let keys = self
                .node
                .keys_of(address)
                .await
                .ok()
                .or_else(|| tally.baker.take().map(|it| it.keys));
            let is_deactivated = self.node.is_deactivated(address).await.unwrap_or(false);
            tally.baker = Some(Baker {
                address,
                keys: keys.unwrap_or_default(),
                is_deactivated,
            });
        }
    }

    /// Finds the baker that a key signs for: the one in `node.toml`, the key itself, or the one that a block names.
    async fn delegate(&self, signed: &Signed, answers: &mut Answers) -> Option<PublicKeyHash> {
        if let Some(baker) = self.baker
            && let Ok(keys) = self.node.keys_of(baker).await
            && keys.iter().any(|key| key.hash == signed.hash)
        {
            return Some(baker);
        }
        if self.node.missed_levels(signed.hash).await.is_ok() {
            return Some(signed.hash);
        }
        // A block has the attestations of the one before.
        let blocks = signed.attestations.iter().filter_map(|level| level.next());
        let block = blocks
            .filter(|block| *block <= self.position.level)
            .max()
            .filter(|_| answers.block_in == 0)?;
        answers.block_in = RETRY_MINUTES;
        self.node.delegate_of(signed.hash, block).await.ok()?
    }

    /// Looks up the final blocks that were due or signed.
    async fn count_blocks(&self, tally: &mut Tally, signed: &Signed, answers: &mut Answers) {
        if answers.due.is_none() && answers.rights_in == 0 {
            let rights = self.node.baking_rights(signed.hash, answers.cycle).await;
            (answers.due, answers.rights_in) = (rights.ok(), RETRY_MINUTES);
        }
        match (&answers.due, tally.blocks_missed) {
            (None, _) => tally.blocks_missed = None,
            (Some(_), None) => {
                let Position {
                    level,
                    cycle_position,
                    ..
                } = self.position;
                tally.blocks = Count::from(level.get().saturating_sub(cycle_position));
                tally.blocks_missed = Some(0);
            }
            (Some(_), Some(_)) => {}
        }
        let due = answers.due.iter().flatten();
        let levels: BTreeSet<Level> = due.chain(&signed.blocks).copied().collect();
        let new = tally.blocks.next..=self.position.level.get().saturating_sub(FINAL);
        let levels = levels
            .into_iter()
            .filter(|level| new.contains(&level.get()));
        for level in levels.take(BLOCKS_MAX) {
            let Ok(baker) = self.node.baker_of(level).await else {
                // The octez-node may never have this block again.
                return tally.blocks.pass(level, signed.blocks.contains(&level));
            };
            tally.blocks.pass(level, baker == signed.hash);
            let was_due = answers.due.as_ref().is_some_and(|due| due.contains(&level));
            if was_due && baker != signed.hash {
                tally.blocks_missed = tally.blocks_missed.map(|count| count.saturating_add(1));
            }
        }
    }
}
