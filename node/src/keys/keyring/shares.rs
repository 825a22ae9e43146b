//! The shares in a keyring, and whether this node may use them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rules::state::Policy;
use tezos::{Digest, PublicKey, PublicKeyHash};

use super::Keyring;
use crate::config::KeystoreConfig;
use crate::exit::ExitError;
use crate::keys::share::{self, Holding, Holdings, Share};
use crate::keys::{SignError, share_file};

/// Why a node without `bakers` uses no share.
pub const NO_BAKERS: &str = "a shared key signs only what your baker has asked for; write the public key that signs its \
                             requests into node.toml, as `bakers = [\"edpk...\"]` under [signer], and restart the node";

impl Keyring {
    /// Sets the keys whose requests the shares may sign.
    #[must_use]
    pub fn with_bakers(self, bakers: Vec<PublicKey>) -> Self {
        Self { bakers, ..self }
    }

    /// Adds shares that are in no file.
    #[must_use]
    pub fn with_shares(self, shares: impl IntoIterator<Item = Arc<Share>>) -> Self {
        for one in shares {
            share::add(&mut self.shares.write(), one);
        }
        self
    }

    /// Sets the id of this node. The share of another node is not used from then on.
    pub fn set_node(&self, id: u64) {
        self.node.set(id).ok();
    }

    /// Returns the keys whose requests the shares may sign.
    pub fn bakers(&self) -> &[PublicKey] {
        &self.bakers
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
            Some(other) if shares.is_empty() => {
                Err(SignError::new(format!("this node has only the share of node {other}")))
            }
            Some(_) if self.bakers.is_empty() => Err(SignError::new(NO_BAKERS)),
            Some(_) => Ok(shares),
        }
    }

    /// Returns what this node has of a key, if any request could pass both this policy and `bakers`.
    pub fn usable_holding(&self, key: &PublicKeyHash, policy: &Policy) -> Option<Holding> {
        let authorized = &policy.authorized_keys;
        let fits = authorized.is_empty() || authorized.iter().any(|one| self.bakers.contains(one));
        self.holding(key).filter(|_| fits && self.shares(key).is_ok())
    }

    /// Checks that the requests which octez signs for this policy are those that the shares sign.
    pub(super) fn check_shared(&self, key: &PublicKeyHash, policy: Option<&Policy>) -> Result<(), SignError> {
        self.shares(key)?;
        if let Some(own) = self.bakers.iter().find(|baker| self.find(&baker.hash()).is_ok()) {
            return Err(SignError::new(format!(
                "this node has the secret key of {own}, which is in `bakers`, so it could pass as your baker; create \
                 another key on the baker's machine"
            )));
        }
        let Some(authorized) = policy.map(|policy| &policy.authorized_keys) else {
            return Ok(());
        };
        let options = self.bakers.iter().map(|baker| format!(" --authorized-key {baker}"));
        let edit = format!("`quorate key edit {key}{}`", options.collect::<String>());
        match authorized.iter().find(|one| !self.bakers.contains(one)) {
            Some(other) => Err(SignError::new(format!(
                "the authorized key {other} is not in `bakers` of this node. If your baker has that key, write it \
                 into node.toml there, and restart the node. Only if your baker has the keys of `bakers`, run {edit}"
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
        keys.filter_map(|key| Some((key, self.holding(&key)?))).collect()
    }

    /// Deletes the shares of these splits, on disk and in memory. Blocks like [`Self::reload`].
    pub(crate) fn delete_shares(&self, ids: &BTreeSet<Digest>, timeout: Duration) -> Result<(), ExitError> {
        let mut dirs = self.config.iter().filter_map(KeystoreConfig::dir);
        dirs.try_for_each(|dir| share_file::delete(dir, ids))?;
        self.reload(false, timeout).map(drop)
    }

    /// Lists what an operator must still do about the shares.
    pub(super) fn share_problems(&self) -> Vec<String> {
        let holdings = self.holdings();
        let no_bakers = (self.bakers.is_empty() && !holdings.is_empty()).then(|| NO_BAKERS.to_owned());
        let left = holdings.iter().filter_map(|(key, holding)| {
            let what = match holding.has_whole_key {
                true => "the whole key",
                false if holding.old().is_empty() => return None,
                false => "an old share",
            };
            Some(format!(
                "this node has {what} of {key} beside its share; when every node has its share, run `quorate key check`"
            ))
        });
        no_bakers.into_iter().chain(left).collect()
    }

    fn all_shares(&self, key: &PublicKeyHash) -> Vec<Arc<Share>> {
        let mut shares = self.shares.read().get(key).cloned().unwrap_or_default();
        shares.extend(self.stores().iter().flat_map(|store| store.shares(key)));
        shares
    }
}
