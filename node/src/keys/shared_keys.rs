//! What a node remembers of each shared key: its splits, and whose requests its share may sign.
//!
//! **Invariant:** what other nodes say can only take trust away. Only a command on this machine adds it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use raft_store::disk;
use rules::state::State;
use serde::{Deserialize, Serialize};
use tezos::{Digest, PublicKey, PublicKeyHash, SplitNumber};

use super::share_file::{self, ShareFile};
use crate::config::Config;
use crate::exit::{Exit, ExitError};

/// The file in the data directory.
pub const FILE: &str = "shared-keys.json";
const FORMAT: u32 = 1;

/// A record for each key that is shared.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct SharedKeys(pub BTreeMap<PublicKeyHash, Record>);

#[derive(Deserialize, Serialize)]
struct Json {
    format: u32,
    keys: BTreeMap<PublicKeyHash, Record>,
}

/// What a node remembers of one shared key.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Record {
    /// Its splits.
    pub splits: Splits,
    /// The request keys that the operator has named for it. If there are none, `bakers` of the configuration counts.
    trusted: Vec<PublicKey>,
    /// Those that the key has had as authorized keys.
    used: BTreeSet<PublicKeyHash>,
    revoked: BTreeSet<PublicKeyHash>,
    /// The highest generation of the key so far. After a restart, the state may show earlier ones.
    generation: u64,
}

/// What tells a retired split from a new one.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Splits {
    /// The split with the highest number.
    pub newest: Option<SplitNumber>,
    /// The splits whose shares were deleted. Those of version 0.6.0 have no number.
    pub deleted: BTreeSet<Digest>,
}

impl Splits {
    /// Notes a split whose signature was checked.
    pub fn add(&mut self, split: Option<SplitNumber>) {
        if split.as_ref().map(|it| it.number) > self.newest.as_ref().map(|it| it.number) {
            self.newest = split;
        }
    }

    /// Adds what another node or a backup knows of this key.
    pub fn merge(&mut self, other: Self, key: &PublicKey) {
        self.add(other.newest.filter(|split| split.is_of(key)));
        self.deleted.extend(other.deleted);
    }

    /// Returns whether a later split has replaced that of a share.
    pub fn retires(&self, share: &ShareFile) -> bool {
        let (id, number) = (share.sharing.id(), share.split.as_ref().map(|it| it.number));
        self.deleted.contains(&id)
            || self
                .newest
                .as_ref()
                .is_some_and(|it| it.id != id && Some(it.number) >= number)
    }
}

impl Record {
    /// Replaces the request keys.
    pub fn trust(&mut self, trusted: Vec<PublicKey>) {
        *self = Self {
            splits: self.splits.clone(),
            trusted,
            ..Self::default()
        };
    }
}

impl SharedKeys {
    /// Reads the file, and adds the keys of all share files.
    pub fn load(config: &Config) -> Result<Self, ExitError> {
        Self::of(&config.data_dir, share_file::stored(&config.keystores))
    }

    /// The same for the disk of a stopped node, whose configuration is not known.
    pub fn of_disk(data_dir: &Path) -> Result<Self, ExitError> {
        Self::of(
            data_dir,
            ["keys", "sealed"]
                .into_iter()
                .flat_map(|dir| share_file::read_all(&data_dir.join(dir)))
                .flatten(),
        )
    }

    fn of(
        data_dir: &Path,
        shares: impl Iterator<Item = (PathBuf, ShareFile)>,
    ) -> Result<Self, ExitError> {
        let mut all = read(&data_dir.join(FILE))?;
        for (_, share) in shares {
            all.0
                .entry(share.key())
                .or_default()
                .splits
                .add(share.split);
        }
        Ok(all)
    }

    /// Changes the file. The node and commands both do that, so it holds a lock.
    pub fn update(config: &Config, change: impl FnOnce(&mut Self)) -> Result<Self, ExitError> {
        let (path, lock) = (
            config.data_dir.join(FILE),
            config.data_dir.join("shared-keys.lock"),
        );
        let locked = File::create_new(&lock)
            .or_else(|_exists| File::open(&lock))
            .and_then(|file| file.lock().map(|()| file));
        let _locked = locked.map_err(|error| ExitError::io(disk::at(&lock, error)))?;
        let mut all = Self::load(config)?;
        change(&mut all);
        let json = serde_json::to_vec_pretty(&Json {
            format: FORMAT,
            keys: all.0.clone(),
        })
        .map_err(ExitError::io)?;
        disk::write_atomically(&path, &[&json, b"\n"]).map_err(ExitError::io)?;
        Ok(all)
    }

    /// Returns the keys whose requests the share of a key signs.
    pub fn bakers(&self, key: &PublicKeyHash, configured: &[PublicKey]) -> Vec<PublicKey> {
        let Some(record) = self.0.get(key) else {
            return configured.to_vec();
        };
        let all = if record.trusted.is_empty() {
            configured
        } else {
            &record.trusted
        };
        all.iter()
            .filter(|baker| !record.revoked.contains(&baker.hash()))
            .cloned()
            .collect()
    }

    /// Revokes each request key that a key no longer authorizes, or that belongs to another baker. Two keys are of one
    /// baker if they have ever had an authorized key in common.
    pub(super) fn follow(&mut self, state: &State, configured: &[PublicKey]) {
        for hash in Vec::from_iter(self.0.keys().copied()) {
            let (bakers, others) = (self.bakers(&hash, configured), self.clone());
            let (Some(record), Some(key)) = (self.0.get_mut(&hash), state.keys.get(&hash)) else {
                continue;
            };
            let (authorized, rest): (Vec<_>, _) = bakers
                .iter()
                .partition(|it| key.policy.authorized_keys.contains(it));
            // A mistyped `key edit` replaces nothing, and can be undone.
            if authorized.is_empty() || key.generation < record.generation {
                continue;
            }
            record.generation = key.generation;
            record
                .used
                .extend(authorized.into_iter().map(PublicKey::hash));
            // The operator has said nothing about this key, if `bakers` of the configuration counts.
            let foreign = others
                .0
                .values()
                .filter(|it| record.trusted.is_empty() && it.used.is_disjoint(&record.used));
            let taken: BTreeSet<_> = foreign
                .flat_map(|other| &other.used)
                .chain(&record.used)
                .collect();
            record.revoked.extend(
                rest.into_iter()
                    .map(PublicKey::hash)
                    .filter(|baker| taken.contains(baker)),
            );
        }
    }
}

fn read(path: &Path) -> Result<SharedKeys, ExitError> {
    let json = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(SharedKeys::default()),
        bytes => {
            serde_json::from_slice(&bytes.map_err(|error| ExitError::io(disk::at(path, error)))?)
        }
    };
    json.ok().filter(|json: &Json| json.format == FORMAT).map(|json| SharedKeys(json.keys)).ok_or_else(|| {
        let what = "is damaged, or of a later version; move it away, then run `quorate key trust` for each shared key";
        // After `Exit::Damaged`, the advice would be to replace the node.
        ExitError::new(Exit::Config, format!("{} {what}", path.display()))
    })
}
