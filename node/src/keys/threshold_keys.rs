//! A node's local trust state for threshold keys, stored in `shared-keys.json`.
//!
//! For each key, the node records which splits are retired, and which authorized keys (the keys
//! that bakers authenticate with) can request a partial signature. This can't be part of the
//! replicated state, which a compromised leader controls.
//!
//! A key's policy, which is replicated, also lists authorized keys. A split is *retired* once it
//! has been deleted or superseded.
//!
//! The file determines three things:
//!
//! - **The newest split.** Each key's highest signed split number spreads through peer status
//!   messages and backups. A node refuses a share with a lower number, or one that it has
//!   previously deleted.
//! - **Which keys are threshold keys.** A signed split number marks an enrolled key as a threshold
//!   key permanently. Without one, a member's report counts only while that member is in the
//!   cluster.
//! - **The trusted authorized keys.** Only `key trust`, `key import` and the `bakers` setting can
//!   add one.
//!
//! A node revokes an authorized key when the policy drops it and lists another key that the node
//! trusts. It also revokes one that belongs to a different baker (see `revocable_for`).
//!
//! **Invariant:** information from other nodes can only revoke trust. Only the operator of this
//! host can grant it.
//!
//! The asymmetry is safe because a false revocation can only stop the key from signing, whereas
//! false trust would let the leader pose as the baker. For the same reason, a revocation lasts even
//! if the policy lists that authorized key again. Otherwise, the leader could reinstate a stolen
//! one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use raft_store::data_dir::layout;
use raft_store::disk::FileError;
use rules::state::State;
use serde::{Deserialize, Serialize};
use tezos::{Digest, PublicKey, PublicKeyHash, SplitNumber};

use super::share_file::{self, ShareFile};
use crate::config::Config;
use crate::exit::{Exit, ExitError};
use crate::input;
use crate::json_file;

const FORMAT: u32 = 1;

/// The trust state of every threshold key that this node knows about.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ThresholdKeys {
    pub by_key: BTreeMap<PublicKeyHash, TrustRecord>,
}

impl ThresholdKeys {
    /// Reads the file, and merges in the splits of the share files on disk.
    pub fn load(config: &Config) -> Result<Self, ExitError> {
        Self::load_with_shares(
            &config.data_dir,
            share_file::read_from_keystores(&config.keystores),
        )
    }

    /// Like [`Self::load`], for a stopped node whose configuration is unknown. Assumes the default
    /// keystore directories.
    pub fn load_from_data_dir(data_dir: &Path) -> Result<Self, ExitError> {
        let shares = [layout::KEY_FILES, layout::SEALED_FILES]
            .into_iter()
            .flat_map(|dir| share_file::read_all(&data_dir.join(dir)))
            .flatten();
        Self::load_with_shares(data_dir, shares)
    }

    fn load_with_shares(
        data_dir: &Path,
        shares: impl Iterator<Item = (PathBuf, ShareFile)>,
    ) -> Result<Self, ExitError> {
        let mut records = read(&data_dir.join(layout::THRESHOLD_KEYS))?;
        // A share on disk proves that its split exists, even if the file doesn't record it yet.
        // `add` keeps only the newest split, so an old share can't roll the record back.
        for (_, share) in shares {
            let record = records.by_key.entry(share.key()).or_default();
            record.splits.add(share.split);
        }
        Ok(records)
    }

    /// Applies `change` to the file, and returns the new state.
    pub fn update(config: &Config, change: impl FnOnce(&mut Self)) -> Result<Self, ExitError> {
        // Both the node and commands update the file, so lock it from the read until the write.
        let lock_path = config.data_dir.join(layout::THRESHOLD_KEYS_LOCK);
        let _lock = lock(&lock_path).map_err(FileError::at(&lock_path))?;

        let mut records = Self::load(config)?;
        change(&mut records);

        let json = Json {
            format: FORMAT,
            keys: records.by_key.clone(),
        };
        json_file::write(&config.data_dir.join(layout::THRESHOLD_KEYS), &json)?;
        Ok(records)
    }

    /// Reapplies the changes that an earlier write failed to save, for example on a full disk.
    ///
    /// This is a three-way merge: `saved` is the file as the node last saw it, `current` is the
    /// node's state in memory, and `self` is the file now, which a command may have edited.
    pub(super) fn merge_unsaved(&mut self, saved: &Self, current: &Self) {
        for (key, unsaved) in &current.by_key {
            if saved.by_key.get(key) == Some(unsaved) {
                continue;
            }

            let record = self.by_key.entry(*key).or_default();
            // A retired split must stay retired, so keep the history from both sides.
            let mut splits = record.splits.clone();
            splits.add(unsaved.splits.newest.clone());
            splits.deleted.extend(&unsaved.splits.deleted);

            // If the operator has run `key trust` in the meantime, that decision stands.
            let before = saved.by_key.get(key).cloned().unwrap_or_default();
            if record.has_same_trust(&before) {
                record.clone_from(unsaved);
            }
            record.splits = splits;
        }
    }

    /// Returns the authorized keys that are trusted for `key`. `configured` is the `bakers`
    /// setting.
    pub fn authorized_keys(&self, key: &PublicKeyHash, configured: &[PublicKey]) -> Vec<PublicKey> {
        let Some(record) = self.by_key.get(key) else {
            return configured.to_vec();
        };

        let trusted = if record.trusted.is_empty() {
            configured
        } else {
            &record.trusted
        };
        trusted
            .iter()
            .filter(|baker| !record.revoked.contains(&baker.hash()))
            .cloned()
            .collect()
    }

    pub(super) fn newest_split(&self, key: &PublicKeyHash) -> Option<&SplitNumber> {
        self.by_key.get(key)?.splits.newest.as_ref()
    }

    /// Revokes the authorized keys that a policy has dropped, or that belong to a different baker.
    pub(super) fn apply_revocations(&mut self, state: &State, configured: &[PublicKey]) {
        let hashes: Vec<_> = self.by_key.keys().copied().collect();
        for hash in hashes {
            let authorized_keys = self.authorized_keys(&hash, configured);
            let (Some(record), Some(key)) = (self.by_key.get_mut(&hash), state.keys.get(&hash))
            else {
                continue;
            };

            let (listed, unlisted): (Vec<_>, Vec<_>) = authorized_keys
                .iter()
                .partition(|baker| key.policy.authorized_keys.contains(baker));
            // A policy without any trusted key may be a mistyped `key edit`. Ignore it, so that the
            // edit can be undone.
            if listed.is_empty() || key.generation < record.generation {
                continue;
            }
            record.generation = key.generation;
            record
                .ever_listed
                .extend(listed.into_iter().map(PublicKey::hash));

            // This runs on every heartbeat, so compare with the other records only when necessary.
            if unlisted.is_empty() {
                continue;
            }
            let mut record = record.clone();
            let revocable = self.revocable_for(&record);
            for baker in unlisted {
                if revocable.contains(&baker.hash()) {
                    record.revoked.insert(baker.hash());
                }
            }
            self.by_key.insert(hash, record);
        }
    }

    /// Returns the authorized keys that `record` must revoke unless its policy lists them.
    ///
    /// An authorized key that no policy has listed yet isn't among them. The operator trusts a new
    /// one on each node and adds it to the policy in separate steps, and it must survive in
    /// between.
    fn revocable_for(&self, record: &TrustRecord) -> BTreeSet<PublicKeyHash> {
        let mut revocable = record.ever_listed.clone();

        // The `bakers` setting doesn't say which threshold key each entry is for, so we infer it:
        // two threshold keys belong to different bakers if they never had an authorized key in
        // common.
        if record.trusted.is_empty() {
            for other in self.by_key.values() {
                if other.ever_listed.is_disjoint(&record.ever_listed) {
                    revocable.extend(&other.ever_listed);
                }
            }
        }
        revocable
    }
}

/// The trust state of one threshold key.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct TrustRecord {
    pub splits: SplitHistory,
    /// The authorized keys that the operator has trusted. If empty, the `bakers` setting applies.
    trusted: Vec<PublicKey>,
    /// The trusted keys that the key's policy has listed at some point.
    #[serde(rename = "used")]
    ever_listed: BTreeSet<PublicKeyHash>,
    revoked: BTreeSet<PublicKeyHash>,
    /// The newest policy [generation](rules::state::EnrolledKey::generation) seen so far. After a
    /// restart, the replicated state can briefly show older policies, which must not revoke
    /// anything.
    generation: u64,
}

impl TrustRecord {
    /// Replaces the trusted keys, and forgets all revocations.
    pub fn trust(&mut self, trusted: Vec<PublicKey>) {
        *self = Self {
            splits: self.splits.clone(),
            trusted,
            ..Self::default()
        };
    }

    fn has_same_trust(&self, other: &Self) -> bool {
        self.trusted == other.trusted
            && self.ever_listed == other.ever_listed
            && self.revoked == other.revoked
            && self.generation == other.generation
    }
}

/// The history needed to recognize a share from a retired split.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct SplitHistory {
    /// The split with the highest number.
    pub newest: Option<SplitNumber>,
    /// The splits whose shares were deleted. These are IDs because version 0.6.0 didn't number its
    /// splits.
    pub deleted: BTreeSet<Digest>,
}

impl SplitHistory {
    /// Records `split` if it is the newest so far. The caller must have verified its signature.
    pub fn add(&mut self, split: Option<SplitNumber>) {
        if let Some(split) = split
            && self
                .newest
                .as_ref()
                .is_none_or(|newest| split.number > newest.number)
        {
            self.newest = Some(split);
        }
    }

    /// Merges in the history from another node or a backup, ignoring a split that `key` didn't
    /// sign.
    pub fn merge(&mut self, other: Self, key: &PublicKey) {
        self.add(other.newest.filter(|split| split.is_certified_by(key)));
        self.deleted.extend(other.deleted);
    }

    /// Returns whether `share` belongs to a split that was deleted or superseded.
    pub fn is_retired(&self, share: &ShareFile) -> bool {
        let id = share.sharing.id();
        if self.deleted.contains(&id) {
            return true;
        }

        // An unnumbered split counts as older than any numbered one. If two different splits have
        // the same number, the one that was recorded first wins, as in `add`.
        let number = share.split.as_ref().map(|split| split.number);
        self.newest
            .as_ref()
            .is_some_and(|newest| newest.id != id && Some(newest.number) >= number)
    }
}

#[derive(Deserialize, Serialize)]
struct Json {
    format: u32,
    keys: BTreeMap<PublicKeyHash, TrustRecord>,
}

fn read(path: &Path) -> Result<ThresholdKeys, ExitError> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(ThresholdKeys::default());
        }
        Err(error) => return Err(FileError::new(path, error).into()),
    };

    if let Ok(json) = serde_json::from_slice::<Json>(&bytes)
        && json.format == FORMAT
    {
        return Ok(ThresholdKeys { by_key: json.keys });
    }

    // A corrupt format number looks like a newer one.
    let problem = if input::has_newer_format(&bytes, FORMAT) {
        "has a newer format; reinstall the newer version of Quorate, and keep the file. If this \
         node never ran a newer version, the file is damaged"
    } else {
        "is damaged"
    };

    let message = format!(
        "{} {problem}: move it aside, remove any revoked key from `signer.bakers`, then run \
         `quorate key trust` for each threshold key",
        path.display()
    );
    Err(ExitError::new(Exit::Config, message))
}

/// Blocks until `path` is locked. Dropping the returned file releases the lock.
fn lock(path: &Path) -> io::Result<File> {
    // Locking doesn't need write access, so an existing file only has to be readable.
    let file = File::create_new(path).or_else(|_exists| File::open(path))?;
    file.lock()?;
    Ok(file)
}
