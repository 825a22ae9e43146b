//! Recovers the keys of a cluster that lost its majority.
//!
//! A new cluster knows no keys, so it signs nothing. Each key is enrolled with a first level above
//! everything that the old cluster may have signed: the highest level in the backups, on the disks
//! that survived, and of the chain, plus a margin. That highest level is closed, so only the margin is a setting.

use std::collections::{BTreeMap, BTreeSet};

use hex::FromHex as _;
use node::admin::{ExportedKey, KeyReports, WatermarkExport};
use node::exit::{Exit, ExitError};
use raft_store::audit::Auditor;
use raft_store::data_dir::DataDir;
use raft_store::identity::ClusterState;
use raft_store::state_machine::StateMachine;
use rules::command::{Enrollment, IMPORTS_MAX, ImportedWatermark};
use rules::lost_cluster::{LostCluster, LostNode};
use rules::member::Member;
use rules::mutant::{self, Mutant};
use rules::state::{Chains, Policy};
use tezos::{ChainId, Level, PublicKeyHash};

use crate::{Result, migrate};

/// What is known of the old cluster.
#[derive(Clone, Debug)]
pub struct OldCluster {
    /// Its id, in hexadecimal.
    pub(crate) id: String,
    /// When the newest backup was made, in seconds since 1970.
    pub(crate) at_s: u64,
    /// Its voters.
    pub(crate) voters: BTreeMap<u64, Member>,
    /// The nodes that may return and sign, by cluster: its own, and those that it knew of.
    pub lost: BTreeMap<[u8; 16], LostCluster>,
    /// The voters whose disks survived.
    disks: BTreeSet<u64>,
    /// The newest policy of each key.
    pub(crate) keys: BTreeMap<PublicKeyHash, ExportedKey>,
    /// The highest level that each key may have signed on each chain.
    highest: BTreeMap<(PublicKeyHash, ChainId), Level>,
    /// The same without the first levels, which are only settings.
    signed: BTreeMap<(PublicKeyHash, ChainId), Level>,
}

/// The default of [`FirstLevels::margin`].
pub const MARGIN: u32 = 100;

/// Which levels the new cluster leaves out.
#[derive(Clone, Debug)]
pub struct FirstLevels {
    /// The current level of each chain.
    pub heads: BTreeMap<ChainId, Level>,
    /// The first levels that an operator has set, by chain.
    pub given: Vec<(ChainId, Level)>,
    /// The number of levels to leave out above the highest known one.
    pub margin: u32,
}

/// Exports the watermarks on the disk of a node that is stopped permanently. It applies all entries of
/// the log, also those that may not be committed: a watermark that is too high is safe.
pub fn export_disk(data_dir: &DataDir) -> Result<WatermarkExport> {
    let damaged = |error: std::io::Error| ExitError::new(Exit::Damaged, error);
    let ClusterState::Bound(binding) = data_dir.cluster() else {
        let path = data_dir.path().display();
        let what = format!("{path}: this node was in no cluster");
        return Err(ExitError::failed(what));
    };
    let log = data_dir.open_store(&Auditor::default())?;
    let reader = StateMachine::open(log.clone()).map_err(damaged)?.reader();
    let (state, applied) = reader.with_whole_log(&log).map_err(damaged)?;
    let (cluster, peers) = ((binding.cluster_id, binding.me), data_dir.peer_records());
    Ok(WatermarkExport {
        from_disk: true,
        ..WatermarkExport::of(&state, applied, cluster, peers)
    })
}

impl OldCluster {
    /// Combines backups and exports of disks.
    pub fn new(mut exports: Vec<WatermarkExport>) -> Result<Self> {
        exports.sort_by_key(|export| export.applied);
        let Some(newest) = exports.last() else {
            return Err(ExitError::new(
                Exit::Config,
                "no backup; use `--watermarks`",
            ));
        };
        let mut others = exports.iter();
        if let Some(other) = others.find(|other| other.cluster_id != newest.cluster_id) {
            let latest = exports
                .iter()
                .max_by_key(|export| export.at_s)
                .unwrap_or(newest);
            return Err(ExitError::failed(format!(
                "the backups are of two clusters, {} and {}. Pass only the files of the cluster that you have lost. \
                 To list those of the most recent one, run: grep -l {} DIR/*.json",
                newest.cluster_id, other.cluster_id, latest.cluster_id
            )));
        }
        // A key is never removed. Versions up to 0.4.0 do not find the keys on the disk of a later one.
        let has_keys = |one: &&WatermarkExport| !one.from_disk && !one.keys.is_empty();
        let mut later = exports.iter().skip_while(|one| !has_keys(one));
        if let Some(empty) = later.find(|one| one.from_disk && one.keys.is_empty()) {
            return Err(ExitError::failed(format!(
                "the export of node {} has no keys, although an older backup has; export its disk again with \
                 this version of Quorate",
                empty.node
            )));
        }
        let disks = exports.iter().filter(|one| one.from_disk);
        let mut old = Self {
            id: newest.cluster_id.clone(),
            at_s: newest.at_s,
            voters: newest.voters.clone(),
            lost: lost_clusters(newest)?,
            disks: disks.map(|one| one.node).collect(),
            keys: BTreeMap::new(),
            highest: BTreeMap::new(),
            signed: BTreeMap::new(),
        };
        // The disk of a removed node does not count.
        old.disks.retain(|id| old.voters.contains_key(id));
        for key in exports.into_iter().flat_map(|export| export.keys) {
            old.add(key);
        }
        Ok(old)
    }

    /// Adds a key of an export. A later export replaces the policy, but the highest level counts.
    fn add(&mut self, mut key: ExportedKey) {
        let hash = key.public_key_hash;
        if let Some(earlier) = self.keys.remove(&hash).filter(|earlier| earlier.shared) {
            key.shared = true;
            key.splits
                .get_or_insert_default()
                .merge(earlier.splits.unwrap_or_default(), &key.public_key);
        }
        let watermarks = key.enrolled.watermarks.iter();
        let mut levels: Vec<_> = watermarks
            .map(|watermark| (watermark.chain, watermark.level))
            .collect();
        for (chain, level) in &levels {
            let signed = self.signed.entry((hash, *chain)).or_insert(*level);
            *signed = (*level).max(*signed);
        }
        if let Chains::Listed(listed) = &key.enrolled.policy.chains {
            levels.extend(listed.iter().map(|(chain, level)| (*chain, *level)));
        }
        for (chain, level) in levels {
            let highest = self.highest.entry((hash, chain)).or_insert(level);
            *highest = level.max(*highest);
        }
        self.keys.insert(hash, key);
    }

    /// Returns the keys that were enabled.
    pub(crate) fn enabled(&self) -> Vec<PublicKeyHash> {
        let enabled = self.keys.iter().filter(|(_, key)| key.enrolled.enabled);
        enabled.map(|(hash, _)| *hash).collect()
    }

    /// Returns the keys that were enabled in the old cluster, and aren't yet in the new one.
    pub(crate) fn keys_to_activate(&self, new_cluster: &KeyReports) -> Vec<PublicKeyHash> {
        let mut keys = self.enabled();
        keys.retain(|key| {
            new_cluster
                .enrolled(*key)
                .is_none_or(|enrolled| !enrolled.enabled)
        });
        keys
    }

    /// Checks that too few disks have survived to simply restart the old cluster.
    pub(crate) fn check_quorum_lost(&self) -> Result<()> {
        let disks = self.disks.len();
        let voters = self.voters.len();
        if disks > voters / 2 {
            return Err(ExitError::failed(format!(
                "{disks} of {voters} old disks are available, so nothing is lost; start these nodes, and \
                 replace the others with `quorate cluster replace`"
            )));
        }
        Ok(())
    }

    /// Returns the keys that were enabled and shared.
    pub(crate) fn shared(&self) -> impl Iterator<Item = &ExportedKey> {
        self.keys
            .values()
            .filter(|key| key.shared && key.enrolled.enabled)
    }

    /// Returns the highest level that a key may have signed on each chain.
    fn levels(&self, key: PublicKeyHash) -> impl Iterator<Item = (ChainId, Level)> {
        let levels = self.highest.iter().filter(move |((of, _), _)| *of == key);
        levels.map(|((_, chain), level)| (*chain, *level))
    }

    /// Returns the enrollments of all keys that were enabled.
    pub fn enrollments(&self, mut first: FirstLevels) -> Result<Vec<Enrollment>> {
        if mutant::active(Mutant::RecoveredFromBackup) {
            first.margin = 0;
            first
                .heads
                .values_mut()
                .for_each(|head| *head = Level::ZERO);
        }
        let enabled = self.keys.iter().filter(|(_, key)| key.enrolled.enabled);
        let enrollments = enabled.map(|(hash, key)| {
            let chains = match &key.enrolled.policy.chains {
                Chains::Any { .. } if first.heads.is_empty() && first.given.is_empty() => {
                    let what = "the current level is unknown; use `--head` or `--first-level`";
                    return Err(ExitError::new(Exit::Config, what));
                }
                Chains::Any { .. } => {
                    let known = self.levels(*hash).map(|(_, level)| level);
                    let highest = known.chain(first.heads.values().copied()).max();
                    let above = first.above(highest.unwrap_or(Level::ZERO))?;
                    let given = first.given.iter().map(|(_, level)| *level);
                    let first_level = given.fold(above, Ord::max);
                    Chains::Any { first_level }
                }
                Chains::Listed(listed) => {
                    let levels = listed.keys().map(|chain| {
                        let known = self.highest.get(&(*hash, *chain)).copied();
                        Ok((*chain, first.on(*chain, known)?))
                    });
                    Chains::Listed(levels.collect::<Result<_>>()?)
                }
            };
            let closed = self.closed(*hash, &chains, &first.heads).take(IMPORTS_MAX);
            let imports = closed.map(|(chain, level)| ImportedWatermark {
                chain,
                kind: None,
                level,
                round: None,
            });
            Ok(Enrollment {
                imports: imports.collect(),
                generation: 0,
                public_key: key.public_key.clone(),
                policy: Policy {
                    chains,
                    ..key.enrolled.policy.clone()
                },
            })
        });
        enrollments.collect()
    }

    /// Returns the levels up to which the old cluster may have signed with a key that now has these chains.
    pub(crate) fn closed(
        &self,
        key: PublicKeyHash,
        chains: &Chains,
        heads: &BTreeMap<ChainId, Level>,
    ) -> impl Iterator<Item = (ChainId, Level)> + use<> {
        let signed = self
            .signed
            .iter()
            .filter(|((of, _), _)| *of == key)
            .map(|((_, chain), level)| (*chain, *level));
        let heads = heads.iter().map(|(chain, head)| (*chain, *head));
        let mut all = migrate::highest(signed.chain(heads));
        all.retain(|chain, _| {
            chains.first_level(*chain).is_some() && !mutant::active(Mutant::HeadNotClosed)
        });
        all.into_iter()
    }
}

fn lost_clusters(backup: &WatermarkExport) -> Result<BTreeMap<[u8; 16], LostCluster>> {
    let own = backup
        .voters
        .iter()
        .map(|(id, member)| (&backup.cluster_id, *id, member.clone(), false));
    let earlier = [(&backup.old_nodes, false), (&backup.stopped_nodes, true)].into_iter();
    let earlier = earlier.flat_map(|(nodes, stopped)| {
        nodes.iter().map(move |node| {
            let (address, fingerprint) = (node.address.clone(), node.fingerprint);
            let member = Member {
                address,
                fingerprint,
            };
            (&node.cluster_id, node.id, member, stopped)
        })
    });
    let mut lost = BTreeMap::<_, LostCluster>::new();
    for (cluster, id, member, stopped) in own.chain(earlier) {
        let cluster = <[u8; 16]>::from_hex(cluster).map_err(|_invalid| {
            ExitError::failed(format!("{cluster:?} in the backup is no id of a cluster"))
        })?;
        let nodes = &mut lost.entry(cluster).or_default().nodes;
        nodes.insert(id, LostNode { member, stopped });
    }
    Ok(lost)
}

impl FirstLevels {
    /// Checks that a key which is enrolled already does not begin below a given first level. Without a head, nothing
    /// else covers the levels since the backup.
    pub(crate) fn check_above(&self, key: PublicKeyHash, chains: &Chains) -> Result<()> {
        let mut given = self
            .given
            .iter()
            .filter(|(chain, _)| !self.heads.contains_key(chain));
        let low = given.find(|(chain, level)| {
            chains
                .first_level(*chain)
                .is_some_and(|first| first < *level)
        });
        low.map_or(Ok(()), |(chain, level)| {
            Err(ExitError::failed(format!(
                "{key} is enrolled already, and may sign again what the old cluster has signed on \
                 {chain} below level {level}; run `quorate key disable {key}`, then this command again"
            )))
        })
    }

    /// Returns the first level on a chain. `known` is the highest level of the old cluster.
    fn on(&self, chain: ChainId, known: Option<Level>) -> Result<Level> {
        let given = self
            .given
            .iter()
            .filter(|(on, _)| *on == chain)
            .map(|(_, level)| *level)
            .max();
        let head = self.heads.get(&chain).copied();
        if head.or(given).is_none() {
            return Err(ExitError::new(
                Exit::Config,
                format!(
                    "the current level of {chain} is unknown; use `--head {chain}=URL` with the address of \
                     an octez-node, or `--first-level {chain}=LEVEL`"
                ),
            ));
        }
        let above = known.max(head).map(|level| self.above(level)).transpose()?;
        Ok(above.max(given).unwrap_or(Level::MAX))
    }

    /// Returns the first level above `level` and the margin.
    fn above(&self, level: Level) -> Result<Level> {
        let above = level
            .get()
            .checked_add(self.margin)
            .and_then(Level::new)
            .and_then(Level::next);
        above.ok_or_else(|| ExitError::failed(format!("no level is {} above {level}", self.margin)))
    }
}
