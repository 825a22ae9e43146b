//! The shares in a keyring, and whether this node may use them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::keys::whole_key_files;
use raft_store::replica::Replica;
use raft_store::state_machine::{lock_blocking, run_blocking};
use rules::state::Policy;
use tezos::{Digest, PublicKey, PublicKeyHash, SplitNumber};

use super::Keyring;
use crate::config::{Config, KeystoreConfig};
use crate::exit::ExitError;
use crate::keys::share::{Holding, Holdings, Share};
use crate::keys::shared_keys::SharedKeys;
use crate::keys::{SignError, share_file};

/// Says why a node that trusts no request key uses no share.
pub fn no_bakers(key: &PublicKeyHash) -> String {
    format!(
        "a shared key signs only what your baker has asked for; {}",
        trust(key)
    )
}

/// The command has no key from the cluster's state, because a hacked node can write that.
fn trust(key: &PublicKeyHash) -> String {
    format!(
        "copy the public key that signs its requests from the baker's machine, and run `quorate key trust {key} \
         --authorized-key PUBLIC_KEY` on this node"
    )
}

impl Keyring {
    /// Sets the keys whose requests the shares may sign.
    #[must_use]
    pub fn with_bakers(self, bakers: Vec<PublicKey>) -> Self {
        Self { bakers, ..self }
    }

    /// Reads what this node remembers of shared keys, and keeps that in its data directory.
    pub fn with_records(self, config: &Config) -> Result<Self, ExitError> {
        *self.records.write() = SharedKeys::load(config)?;
        Ok(Self {
            home: Some(config.clone()),
            ..self.with_bakers(config.signer.bakers.clone())
        })
    }

    pub(super) fn reload_records(&self) -> Result<(), ExitError> {
        if let Some(home) = &self.home {
            let _one_at_a_time = self.remembering.lock();
            *self.records.write() = SharedKeys::load(home)?;
        }
        Ok(())
    }

    /// Returns what this node remembers of shared keys.
    pub fn records(&self) -> SharedKeys {
        self.records.read().clone()
    }

    pub(crate) fn knows_as_shared(&self, key: &PublicKeyHash) -> bool {
        self.records.read().0.contains_key(key)
    }

    /// Changes the records. The file is written only if they differ.
    fn remember(&self, change: impl Fn(&mut SharedKeys)) -> Result<(), ExitError> {
        let _one_at_a_time = lock_blocking(&self.remembering);
        let mut records = self.records();
        change(&mut records);
        if records == *self.records.read() {
            return Ok(());
        }
        // A revocation counts also while the disk is full.
        *self.records.write() = records;
        if let Some(home) = &self.home {
            *self.records.write() = run_blocking(|| SharedKeys::update(home, change))?;
        }
        Ok(())
    }

    /// Follows the authorized keys in the state, and notes the splits that other nodes know.
    pub(crate) fn follow(&self, replica: &Replica, splits: &[(PublicKeyHash, SplitNumber)]) {
        let stored = self.remember(|records| {
            let state = replica.state();
            for (hash, split) in splits {
                let known = records
                    .0
                    .get(hash)
                    .and_then(|record| record.splits.newest.as_ref());
                let is_newer = known.is_none_or(|known| known.number < split.number);
                if is_newer
                    && state
                        .keys
                        .get(hash)
                        .is_some_and(|key| split.is_of(&key.public_key))
                {
                    records
                        .0
                        .entry(*hash)
                        .or_default()
                        .splits
                        .add(Some(split.clone()));
                }
            }
            records.follow(&state, &self.bakers);
        });
        stored.unwrap_or_else(
            |error| tracing::error!(%error, "cannot store what is known of shared keys"),
        );
    }

    /// Adds shares that are in no file.
    #[must_use]
    pub fn with_shares(self, shares: impl IntoIterator<Item = Arc<Share>>) -> Self {
        for one in shares {
            self.files.add_share(one);
        }
        self
    }

    /// Sets the id of this node. The share of another node is not used from then on.
    pub fn set_node(&self, id: u64) {
        self.node.set(id).ok();
    }

    /// Returns the keys whose requests the share of a key may sign.
    pub fn bakers(&self, key: &PublicKeyHash) -> Vec<PublicKey> {
        self.records.read().bakers(key, &self.bakers)
    }

    /// Returns the keys that this node can sign with alone, and those in files that it has not opened.
    pub fn whole_keys(&self) -> impl Iterator<Item = PublicKeyHash> + use<> {
        let whole = run_blocking(|| Vec::from_iter(whole_key_files(&self.config))).into_iter();
        let loaded = self
            .public_keys()
            .into_iter()
            .map(|key| key.hash())
            .filter(|key| self.find(key).is_ok());
        BTreeSet::from_iter(loaded.chain(whole.map(|(key, _)| key))).into_iter()
    }

    /// Returns whether this node has a share of a key, and not the whole key.
    pub fn is_shared(&self, key: &PublicKeyHash) -> bool {
        !self.all_shares(key).is_empty() && self.find(key).is_err()
    }

    /// Returns this node's own shares of a key, the newest last.
    pub fn shares(&self, key: &PublicKeyHash) -> Result<Vec<Arc<Share>>, SignError> {
        let mut shares = self.all_shares(key);
        let newest = shares.last().map(|share| share.holder());
        shares.retain(|share| self.node.get().is_none_or(|me| *me == share.holder()));
        match newest {
            None => Err(SignError::new("this node has no share of the key")),
            Some(other) if shares.is_empty() => Err(SignError::new(format!(
                "this node has only the share of node {other}"
            ))),
            Some(_) if self.bakers(key).is_empty() => Err(SignError::new(no_bakers(key))),
            Some(_) => Ok(shares),
        }
    }

    /// Returns what this node has of a key, if any request could pass both this policy and `bakers`.
    pub fn usable_holding(&self, key: &PublicKeyHash, policy: &Policy) -> Option<Holding> {
        let authorized = &policy.authorized_keys;
        let fits =
            authorized.is_empty() || authorized.iter().any(|one| self.bakers(key).contains(one));
        self.holding(key)
            .filter(|_| fits && self.shares(key).is_ok())
    }

    /// Checks that the requests which octez signs for this policy are those that the shares sign.
    pub(super) fn check_shared(
        &self,
        key: &PublicKeyHash,
        policy: Option<&Policy>,
    ) -> Result<(), SignError> {
        self.shares(key)?;
        let bakers = self.bakers(key);
        if let Some(own) = bakers.iter().find(|baker| self.find(&baker.hash()).is_ok()) {
            return Err(SignError::new(format!(
                "this node has the secret key of {own}, which signs requests, so it could pass as your baker; create \
                 another key on the baker's machine"
            )));
        }
        let Some(authorized) = policy.map(|policy| &policy.authorized_keys) else {
            return Ok(());
        };
        let options = bakers
            .iter()
            .map(|baker| format!(" --authorized-key {baker}"));
        let edit = format!("`quorate key edit {key}{}`", options.collect::<String>());
        match authorized.iter().find(|one| !bakers.contains(one)) {
            Some(other) => Err(SignError::new(format!(
                "this node does not trust the authorized key {other}. If your baker has a new key, {}. Only if it \
                 has the keys in this command, run {edit}",
                trust(key)
            ))),
            None if authorized.is_empty() => Err(SignError::new(format!(
                "the key has no authorized key, so octez does not sign its requests; run {edit}"
            ))),
            None => Ok(()),
        }
    }

    /// Returns what this node has of a key, if that includes a share.
    pub fn holding(&self, key: &PublicKeyHash) -> Option<Holding> {
        let shares = self.all_shares(key);
        (!shares.is_empty()).then(|| Holding {
            shares: shares.iter().map(|share| share.report()).collect(),
            has_whole_key: self.find(key).is_ok(),
        })
    }

    /// Returns what this node has of all shared keys.
    pub fn holdings(&self) -> Holdings {
        let keys = self.public_keys().into_iter().map(|key| key.hash());
        keys.filter_map(|key| Some((key, self.holding(&key)?)))
            .collect()
    }

    /// Returns the keys whose newest share here is not of their newest split.
    pub(crate) fn retired(&self) -> Vec<PublicKeyHash> {
        let newest = |key| {
            self.records
                .read()
                .0
                .get(&key)?
                .splits
                .newest
                .as_ref()
                .map(|split| split.id)
        };
        let lacks = |(key, holding): &(_, Holding)| {
            newest(*key).is_some_and(|id| holding.shares.iter().all(|it| it.id != id))
        };
        self.holdings()
            .into_iter()
            .filter(lacks)
            .map(|(key, _)| key)
            .collect()
    }

    /// Deletes the shares of these splits, on disk and in memory. Blocks like [`Self::reload`].
    pub(crate) fn delete_shares(
        &self,
        ids: &BTreeSet<Digest>,
        timeout: Duration,
    ) -> Result<(), ExitError> {
        for (key, holding) in self.holdings() {
            let old = holding.old();
            self.remember(|records| {
                records
                    .0
                    .entry(key)
                    .or_default()
                    .splits
                    .deleted
                    .extend(old.intersection(ids))
            })?;
        }
        let mut dirs = self.config.iter().filter_map(KeystoreConfig::dir);
        dirs.try_for_each(|dir| share_file::delete(dir, ids))?;
        self.reload(false, timeout).map(drop)
    }

    /// Lists what an operator must still do about the shares.
    pub(super) fn share_problems(&self) -> Vec<String> {
        let left = self.holdings().into_iter().filter_map(|(key, holding)| match self.bakers(&key).is_empty() {
            true => Some(no_bakers(&key)),
            false => (!holding.old().is_empty()).then(|| {
                format!("this node has an old share of {key}; when every node has the new one, run `quorate key check`")
            }),
        });
        left.collect()
    }

    fn all_shares(&self, key: &PublicKeyHash) -> Vec<Arc<Share>> {
        self.stores().flat_map(|store| store.shares(key)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn waiting_for_a_hung_write_does_not_stall_other_tasks() {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .build()
            .unwrap();
        let keyring = Arc::new(Keyring::default());
        let _hung_write = keyring.remembering.lock();

        let (sender, receiver) = mpsc::channel();
        let waiting = Arc::clone(&keyring);
        runtime.spawn(async move {
            tokio::spawn(async move { sender.send(()) });
            waiting.remember(|_| {})
        });
        receiver
            .recv_timeout(Duration::from_secs(20))
            .expect("the worker is blocked");
    }
}
