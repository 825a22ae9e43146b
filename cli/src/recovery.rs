//! Computes how a new cluster can safely take over the keys of one that has lost its quorum.
//!
//! Backups are always somewhat out of date, so the old cluster may have signed anything up to the
//! chain's current head. Each key is therefore enrolled with two limits:
//!
//! - Its **high watermarks** start at the highest level found in the backups, on the surviving
//!   disks or on the chain. They can never be lowered.
//! - Its **first level** adds a safety margin. This is only a setting, which the operator can edit.
//!
//! The margin is also an observation period: the new cluster signs nothing during those levels,
//! while its chain monitor looks for signatures from an old cluster that is still running.

pub(crate) mod backups;
pub(crate) mod recovery_files;
pub mod stopped_node;
pub(crate) mod unfinished;

use std::collections::{BTreeMap, BTreeSet};

use node::admin::{ExportedKey, KeyReports, WatermarkExport};
use node::exit::{Exit, ExitError};
use node::facts::NodeNames;
use rules::change::handover::is_newer_watermark;
use rules::change::recovery::RecoveredKey;
use rules::command::{Enrollment, IMPORTS_MAX, ImportedWatermark};
use rules::lost_cluster::{LostCluster, LostNode};
use rules::member::Member;
use rules::mutant::{self, Mutant};
use rules::state::{Chains, EnrolledKey, Policy};
use rules::{ClusterId, NodeId};
use tezos::{ChainId, Level, PublicKeyHash};

use crate::{Result, migrate};

/// The default for [`FirstLevels::margin`].
pub const MARGIN: u32 = 100;

/// Everything that the backups and surviving disks say about the lost cluster.
#[derive(Clone, Debug)]
pub struct OldCluster {
    /// The cluster ID, in hexadecimal.
    pub(crate) id: String,
    /// The Unix time of the newest backup.
    pub(crate) backed_up_at_s: u64,
    pub(crate) voters: BTreeMap<NodeId, Member>,
    pub(crate) names: NodeNames,
    /// The nodes that could come back and sign, by cluster ID. This covers the lost cluster and any
    /// earlier clusters that it had replaced.
    pub lost: BTreeMap<ClusterId, LostCluster>,
    /// The IDs of the voters whose disks were exported.
    surviving_disks: BTreeSet<NodeId>,
    /// Each key with its newest policy.
    pub(crate) keys: BTreeMap<PublicKeyHash, ExportedKey>,
    /// The highest watermarks in any export.
    signed_levels: HighestLevels,
    /// The highest watermarks or configured first levels in any export.
    ///
    /// The new first level builds on this, because an old first level may be all that protects a
    /// previous signer's levels. The new watermarks build on `signed_levels` instead, so that a
    /// first level that was set too high doesn't become permanent.
    signed_or_first_levels: HighestLevels,
}

impl OldCluster {
    /// Combines backups and disk exports, which must all come from the same cluster.
    pub fn new(mut exports: Vec<WatermarkExport>) -> Result<Self> {
        exports.sort_by_key(|export| export.applied);
        let Some(newest) = exports.last() else {
            return Err(ExitError::new(
                Exit::Config,
                "no backup was given; use `--watermarks`",
            ));
        };
        check_same_cluster(&exports, newest)?;
        check_disk_exports(&exports)?;

        // The disk of a removed node can't contribute to a quorum.
        let surviving_disks = exports
            .iter()
            .filter(|export| export.from_disk && newest.voters.contains_key(&export.node))
            .map(|export| export.node)
            .collect();

        let mut old = Self {
            id: newest.cluster_id.clone(),
            backed_up_at_s: newest.at_s,
            voters: newest.voters.clone(),
            names: exports
                .iter()
                .flat_map(|export| export.names.clone())
                .collect(),
            lost: lost_clusters(newest)?,
            surviving_disks,
            keys: BTreeMap::new(),
            signed_levels: HighestLevels::default(),
            signed_or_first_levels: HighestLevels::default(),
        };
        for key in exports.into_iter().flat_map(|export| export.keys) {
            old.merge_key(key);
        }
        Ok(old)
    }

    /// Merges a key from a newer export. Its policy replaces the earlier one, but levels only ever
    /// rise, and a threshold key remains one.
    fn merge_key(&mut self, mut key: ExportedKey) {
        let hash = key.public_key_hash;
        let earlier = self.keys.remove(&hash);
        if let Some(earlier) = earlier
            && earlier.shared
        {
            key.shared = true;
            key.splits
                .get_or_insert_default()
                .merge(earlier.splits.unwrap_or_default(), &key.public_key);
        }

        for watermark in &key.enrolled.watermarks {
            self.signed_levels
                .raise(hash, watermark.chain, watermark.level);
            self.signed_or_first_levels
                .raise(hash, watermark.chain, watermark.level);
        }
        if let Chains::Listed(listed) = &key.enrolled.policy.chains {
            for (chain, first_level) in listed {
                self.signed_or_first_levels
                    .raise(hash, *chain, *first_level);
            }
        }

        self.keys.insert(hash, key);
    }

    fn enabled_keys(&self) -> impl Iterator<Item = &ExportedKey> {
        self.keys.values().filter(|key| key.was_enabled())
    }

    /// Returns the hashes of the keys that were enabled.
    pub(crate) fn enabled(&self) -> Vec<PublicKeyHash> {
        self.enabled_keys().map(|key| key.public_key_hash).collect()
    }

    /// Returns the hashes of the keys that were disabled.
    pub(crate) fn disabled(&self) -> Vec<PublicKeyHash> {
        let disabled = self.keys.values().filter(|key| !key.was_enabled());
        disabled.map(|key| key.public_key_hash).collect()
    }

    /// Returns the threshold keys that were enabled.
    pub(crate) fn threshold_keys(&self) -> impl Iterator<Item = &ExportedKey> {
        self.enabled_keys().filter(|key| key.shared)
    }

    /// Returns the keys that were enabled in the old cluster, and aren't yet in the new one.
    pub(crate) fn keys_to_activate(&self, new_cluster: &KeyReports) -> Vec<PublicKeyHash> {
        let mut keys = self.enabled();
        keys.retain(|key| {
            new_cluster
                .enrolled_key(*key)
                .is_none_or(|enrolled| enrolled.is_stopped())
        });
        keys
    }

    /// Returns whether the old cluster has used `key` more recently than the new one.
    pub(crate) fn has_newer_watermark(&self, key: &EnrolledKey) -> bool {
        self.signed_levels
            .for_key(key.public_key.hash())
            .any(|(chain, level)| is_newer_watermark(key, chain, level))
    }

    /// Checks that too few disks have survived to simply restart the old cluster.
    ///
    /// A quorum of disks contains every committed watermark, so a restart loses nothing. Those
    /// nodes could also sign alongside a recovered cluster if they were ever started.
    pub(crate) fn check_quorum_lost(&self) -> Result<()> {
        let disks = self.surviving_disks.len();
        let voters = self.voters.len();
        if disks > voters / 2 {
            return Err(ExitError::failed(format!(
                "{disks} of {voters} old disks are available, which is enough for a quorum; start \
                 those nodes instead, and replace the others with `quorate cluster replace`"
            )));
        }
        Ok(())
    }

    /// Returns an enrollment for each key that was enabled.
    pub fn enrollments(&self, first_levels: FirstLevels) -> Result<Vec<Enrollment>> {
        let keys = self.recovered_keys(first_levels)?.into_iter();
        Ok(keys
            .filter(|key| key.enabled)
            .map(|key| key.enrollment)
            .collect())
    }

    /// Returns every key as it should be in the new cluster.
    pub(crate) fn recovered_keys(
        &self,
        mut first_levels: FirstLevels,
    ) -> Result<Vec<RecoveredKey>> {
        if mutant::active(Mutant::RecoveredFromBackup) {
            first_levels.margin = 0;
            for head in first_levels.heads.values_mut() {
                *head = Level::ZERO;
            }
        }

        self.keys
            .values()
            .map(|key| self.recovered_key(key, &first_levels))
            .collect()
    }

    fn recovered_key(&self, key: &ExportedKey, first_levels: &FirstLevels) -> Result<RecoveredKey> {
        let hash = key.public_key_hash;
        let chains = self.chains(key, first_levels)?;

        // The old cluster's own levels are also listed where the head supersedes them, because they
        // say where the chain should show a handover.
        let mut levels = Vec::from_iter(self.watermarks(hash, &chains, &first_levels.heads));
        for signed in self.signed_levels.for_key(hash) {
            if !levels.contains(&signed) {
                levels.push(signed);
            }
        }
        if mutant::active(Mutant::HeadNotClosed) {
            levels.clear();
        }

        // Without a kind or round, a watermark covers every message up to and including its level.
        // The cluster would refuse an enrollment with more than `IMPORTS_MAX` of them. Any allowed
        // chains beyond that limit are still protected by their first level, which is higher.
        let (imports, former_chains) = levels
            .into_iter()
            .take(IMPORTS_MAX)
            .map(|(chain, level)| ImportedWatermark {
                chain,
                kind: None,
                level,
                round: None,
            })
            .partition(|watermark| chains.first_level(watermark.chain).is_some());

        Ok(RecoveredKey {
            enrollment: Enrollment {
                imports,
                generation: 0,
                public_key: key.public_key.clone(),
                policy: Policy {
                    chains,
                    ..key.enrolled.policy.clone()
                },
            },
            former_chains,
            enabled: key.was_enabled(),
        })
    }

    /// Returns the key's chains with their new first levels.
    fn chains(&self, key: &ExportedKey, first_levels: &FirstLevels) -> Result<Chains> {
        let hash = key.public_key_hash;
        // A disabled key must not hold up the recovery, for example because its test network is gone.
        let or_above = |level: Result<Level>, known: Level| match level {
            Err(_) if !key.was_enabled() => Ok(known.next().unwrap_or(Level::MAX)),
            level => level,
        };

        match &key.enrolled.policy.chains {
            Chains::Any { first_level } => {
                let known = self
                    .signed_or_first_levels
                    .for_key(hash)
                    .map(|(_, level)| level)
                    .max();
                let first_level = or_above(first_levels.for_any_chain(known), *first_level)?;
                Ok(Chains::Any { first_level })
            }
            Chains::Listed(listed) => {
                let mut levels = BTreeMap::new();
                for (&chain, &first_level) in listed {
                    let known = self.signed_or_first_levels.get(hash, chain);
                    levels.insert(
                        chain,
                        or_above(first_levels.for_chain(chain, known), first_level)?,
                    );
                }
                Ok(Chains::Listed(levels))
            }
        }
    }

    /// Returns the highest level that the old cluster may have signed on each of these chains.
    pub(crate) fn watermarks(
        &self,
        key: PublicKeyHash,
        chains: &Chains,
        heads: &BTreeMap<ChainId, Level>,
    ) -> BTreeMap<ChainId, Level> {
        let mut watermarks = migrate::highest(self.signed_levels.for_key(key).chain(heads.clone()));
        watermarks.retain(|chain, _| chains.first_level(*chain).is_some());
        watermarks
    }
}

fn check_same_cluster(exports: &[WatermarkExport], newest: &WatermarkExport) -> Result<()> {
    let Some(other) = exports
        .iter()
        .find(|export| export.cluster_id != newest.cluster_id)
    else {
        return Ok(());
    };

    // Log indexes can't be compared across clusters, so the advice goes by the clock.
    let last_written = exports
        .iter()
        .max_by_key(|export| export.at_s)
        .unwrap_or(newest);
    Err(ExitError::failed(format!(
        "the backups come from two clusters, {} and {}. Pass only the files of the cluster that \
         you have lost. To list those of the most recent one, run: grep -l {} DIR/*.json",
        newest.cluster_id, other.cluster_id, last_written.cluster_id
    )))
}

/// Detects a disk that was exported by version 0.4.0 or earlier, which can't see the keys that a
/// later version has stored. A cluster never forgets a key, so an empty export can't follow a
/// backup that has keys. `exports` must be sorted from oldest to newest.
fn check_disk_exports(exports: &[WatermarkExport]) -> Result<()> {
    let empty_export = exports
        .iter()
        .skip_while(|export| export.from_disk || export.keys.is_empty())
        .find(|export| export.from_disk && export.keys.is_empty());

    if let Some(export) = empty_export {
        return Err(ExitError::failed(format!(
            "the export of node {} has no keys, although an older backup does; export its disk \
             again with this version of Quorate",
            export.node
        )));
    }
    Ok(())
}

/// Collects the nodes of the backup's cluster, and those of the clusters that it had replaced.
fn lost_clusters(backup: &WatermarkExport) -> Result<BTreeMap<ClusterId, LostCluster>> {
    let mut clusters = BTreeMap::<_, LostCluster>::new();
    for (id, member) in &backup.voters {
        let node = LostNode {
            member: member.clone(),
            stopped: false,
        };
        let cluster = clusters
            .entry(parse_cluster_id(&backup.cluster_id)?)
            .or_default();
        cluster.nodes.insert(*id, node);
    }

    for (nodes, stopped) in [(&backup.old_nodes, false), (&backup.stopped_nodes, true)] {
        for node in nodes {
            let member = Member {
                address: node.address.clone(),
                fingerprint: node.fingerprint,
            };
            let cluster = clusters
                .entry(parse_cluster_id(&node.cluster_id)?)
                .or_default();
            cluster.nodes.insert(node.id, LostNode { member, stopped });
        }
    }
    Ok(clusters)
}

fn parse_cluster_id(text: &str) -> Result<ClusterId> {
    text.parse().map_err(|_invalid| {
        ExitError::failed(format!(
            "the backup contains an invalid cluster ID: {text:?}"
        ))
    })
}

/// The highest level seen so far for each key and chain.
#[derive(Clone, Debug, Default)]
struct HighestLevels(BTreeMap<(PublicKeyHash, ChainId), Level>);

impl HighestLevels {
    fn raise(&mut self, key: PublicKeyHash, chain: ChainId, level: Level) {
        let highest = self.0.entry((key, chain)).or_insert(level);
        *highest = level.max(*highest);
    }

    fn get(&self, key: PublicKeyHash, chain: ChainId) -> Option<Level> {
        self.0.get(&(key, chain)).copied()
    }

    fn for_key(&self, key: PublicKeyHash) -> impl Iterator<Item = (ChainId, Level)> {
        self.0
            .iter()
            .filter(move |((hash, _), _)| *hash == key)
            .map(|((_, chain), level)| (*chain, *level))
    }
}

/// The inputs, apart from the backups, that determine where the new cluster starts signing.
#[derive(Clone, Debug)]
pub struct FirstLevels {
    /// The current level of each chain.
    pub heads: BTreeMap<ChainId, Level>,
    /// First levels that the operator has chosen. They can only raise the computed ones.
    pub given: Vec<(ChainId, Level)>,
    /// The number of levels to skip above the highest known one.
    pub margin: u32,
}

impl FirstLevels {
    /// Checks that a key that is already enrolled doesn't start below a given first level. If the
    /// head is unknown, nothing else protects the levels signed since the backup.
    pub(crate) fn check_enrolled_key(&self, key: PublicKeyHash, chains: &Chains) -> Result<()> {
        for (chain, level) in &self.given {
            let starts_earlier = chains
                .first_level(*chain)
                .is_some_and(|first| first < *level);
            if starts_earlier && !self.heads.contains_key(chain) {
                return Err(ExitError::failed(format!(
                    "{key} is already enrolled, and could double sign on {chain} below level \
                     {level}; run `quorate key disable {key}`, then this command again in a \
                     terminal, without --yes"
                )));
            }
        }
        Ok(())
    }

    /// Returns the first level on one chain. `known` is the highest level in the exports.
    ///
    /// `known` alone is never enough, because no margin can cover a backup of arbitrary age. Either
    /// the head or the operator must say how far the chain has advanced.
    fn for_chain(&self, chain: ChainId, known: Option<Level>) -> Result<Level> {
        let head = self.heads.get(&chain).copied();
        let given = self
            .given
            .iter()
            .filter(|(given_chain, _)| *given_chain == chain)
            .map(|(_, level)| *level)
            .max();
        if head.is_none() && given.is_none() {
            let message = format!(
                "the current level of {chain} is unknown; use `--head {chain}=URL` with the \
                 address of an octez-node, or `--first-level {chain}=LEVEL`"
            );
            return Err(ExitError::new(Exit::Config, message));
        }

        let computed = known
            .max(head)
            .map(|level| self.after_margin(level))
            .transpose()?;

        // The check above guarantees one of the two, and `MAX` would fail safe.
        Ok(computed.max(given).unwrap_or(Level::MAX))
    }

    /// Returns a single first level that is high enough for every chain.
    fn for_any_chain(&self, known: Option<Level>) -> Result<Level> {
        if self.heads.is_empty() && self.given.is_empty() {
            return Err(ExitError::new(
                Exit::Config,
                "the current level is unknown; use `--head` or `--first-level`",
            ));
        }

        let head = self.heads.values().copied().max();
        let computed = self.after_margin(known.max(head).unwrap_or(Level::ZERO))?;
        Ok(self
            .given
            .iter()
            .map(|(_, level)| *level)
            .fold(computed, Ord::max))
    }

    /// Returns `level + margin + 1`.
    fn after_margin(&self, level: Level) -> Result<Level> {
        level
            .get()
            .checked_add(self.margin)
            .and_then(Level::new)
            .and_then(Level::next)
            .ok_or_else(|| {
                ExitError::failed(format!(
                    "level {level} plus a margin of {} exceeds the highest possible level",
                    self.margin
                ))
            })
    }
}
