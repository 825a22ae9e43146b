//! Decides which shares of threshold keys a node may use, and for whom.
//!
//! Holding a share doesn't make it usable, so there are several views. `all_shares` and
//! `held_shares` cover everything that is loaded, which status reports and deletion need. `shares`
//! returns those that this node may sign with. `usable_held_shares` also considers the key's
//! policy, and is what the node advertises in its capabilities.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use raft_store::replica::Replica;
use rules::state::Policy;
use tezos::{Digest, PublicKey, PublicKeyHash, SplitNumber};

use super::trust::{check_authorized_keys, no_authorized_key_message};
use super::{Keyring, PastFailures};
use crate::config::KeystoreConfig;
use crate::exit::ExitError;
use crate::keys::share::{HeldShares, HeldSharesByKey, Share};
use crate::keys::threshold_keys::ThresholdKeys;
use crate::keys::{SignError, share_file};

/// A view of a keyring's shares, together with the trust state that they depend on. It owns
/// neither, because shares are loaded and reloaded along with the full keys.
#[derive(Clone, Copy, Debug)]
pub struct ShareRing<'a> {
    keyring: &'a Keyring,
}

impl<'a> ShareRing<'a> {
    pub(super) const fn of(keyring: &'a Keyring) -> Self {
        Self { keyring }
    }

    /// Returns whether this node holds a share of `key` but not the full key.
    pub fn has_only_share(self, key: &PublicKeyHash) -> bool {
        !self.all_shares(key).is_empty() && !self.keyring.has_full_key(key)
    }

    /// Returns whether `key` is known to be a threshold key, even if this node holds no share of
    /// it.
    pub(crate) fn is_threshold_key(self, key: &PublicKeyHash) -> bool {
        self.keyring.trust.contains(key)
    }

    /// Returns the shares of `key` that this node can use, from oldest to newest.
    ///
    /// Older splits are included until their shares are deleted. The nodes import a new split one
    /// at a time, and until enough of them have it, only the old one can sign.
    pub fn shares(self, key: &PublicKeyHash) -> Result<Vec<Arc<Share>>, SignError> {
        let mut shares = self.all_shares(key);
        let Some(newest_holder) = shares.last().map(|share| share.holder()) else {
            return Err(SignError::new("this node has no share of the key"));
        };

        if let Some(&node_id) = self.keyring.node_id.get() {
            shares.retain(|share| share.holder() == node_id);
        }
        if shares.is_empty() {
            return Err(SignError::new(format!(
                "this node's share belongs to node {newest_holder}"
            )));
        }

        if self.share_authorized_keys(key).is_empty() {
            return Err(SignError::new(no_authorized_key_message(key)));
        }
        Ok(shares)
    }

    /// Returns the authorized keys that this node trusts to request partial signatures for `key`.
    pub fn share_authorized_keys(self, key: &PublicKeyHash) -> Vec<PublicKey> {
        self.keyring.trust.authorized_keys(key)
    }

    /// Returns a copy of the local trust state.
    pub fn trust_state(self) -> ThresholdKeys {
        self.keyring.trust.snapshot()
    }

    /// Updates the local trust state from the replicated state and the splits that peers report.
    pub(crate) fn sync_trust_state(
        self,
        replica: &Replica,
        splits: &[(PublicKeyHash, SplitNumber)],
    ) {
        self.keyring.trust.sync(replica, splits);
    }

    /// Describes this node's shares of `key`, if it has any.
    pub fn held_shares(self, key: &PublicKeyHash) -> Option<HeldShares> {
        let shares = self.all_shares(key);
        if shares.is_empty() {
            return None;
        }

        Some(HeldShares {
            shares: shares.iter().map(|share| share.report()).collect(),
            has_whole_key: self.keyring.has_full_key(key),
        })
    }

    pub fn all_held_shares(self) -> HeldSharesByKey {
        self.keyring
            .public_keys()
            .iter()
            .map(PublicKey::hash)
            .filter_map(|key| Some((key, self.held_shares(&key)?)))
            .collect()
    }

    /// Like [`Self::held_shares`], but only if some request could satisfy both `policy` and the
    /// local trust state.
    pub fn usable_held_shares(self, key: &PublicKeyHash, policy: &Policy) -> Option<HeldShares> {
        let authorized = &policy.authorized_keys;
        let accepts_requests = authorized.is_empty()
            || authorized
                .iter()
                .any(|baker| self.share_authorized_keys(key).contains(baker));

        let held = self.held_shares(key)?;
        if !accepts_requests || self.shares(key).is_err() {
            return None;
        }
        Some(held)
    }

    /// Returns the keys for which this node holds shares, but none from the newest known split.
    pub(crate) fn keys_with_retired_shares(self) -> Vec<PublicKeyHash> {
        let mut retired = Vec::new();
        for (key, held) in self.all_held_shares() {
            if let Some(newest) = self.keyring.trust.newest_split(&key)
                && held.shares.iter().all(|share| share.id != newest)
            {
                retired.push(key);
            }
        }
        retired
    }

    /// Deletes the shares of these splits, on disk and in memory. Blocks like [`Keyring::reload`].
    pub(crate) fn delete_shares(
        self,
        ids: &BTreeSet<Digest>,
        timeout: Duration,
    ) -> Result<(), ExitError> {
        // Record the deletion first, so that even after a crash the shares can't be imported again.
        for (key, held) in self.all_held_shares() {
            let old = held.old_split_ids();
            self.keyring.trust.update(|records| {
                let splits = &mut records.by_key.entry(key).or_default().splits;
                splits.deleted.extend(old.intersection(ids));
            })?;
        }

        for dir in self.keyring.config.iter().filter_map(KeystoreConfig::dir) {
            share_file::delete(dir, ids)?;
        }
        // Drop the shares from memory.
        self.keyring.reload(PastFailures::Keep, timeout)?;
        Ok(())
    }

    /// Checks that this node's share of `key` would sign the baker's requests, and only those.
    pub(super) fn check_threshold_key(
        self,
        key: &PublicKeyHash,
        policy: Option<&Policy>,
    ) -> Result<(), SignError> {
        self.shares(key)?;

        let trusted = self.share_authorized_keys(key);
        if let Some(baker) = trusted
            .iter()
            .find(|baker| self.keyring.has_full_key(&baker.hash()))
        {
            return Err(SignError::new(format!(
                "this node has the secret key of the authorized key {baker}, so it could \
                 impersonate your baker; create a new authorized key on the baker host"
            )));
        }

        match policy {
            Some(policy) => check_authorized_keys(key, &policy.authorized_keys, &trusted),
            None => Ok(()),
        }
    }

    pub(super) fn share_problems(self) -> Vec<String> {
        let mut problems = Vec::new();
        for (key, held) in self.all_held_shares() {
            if self.share_authorized_keys(&key).is_empty() {
                problems.push(no_authorized_key_message(&key));
            } else if !held.old_split_ids().is_empty() {
                problems.push(format!(
                    "this node has an old share of {key}; when every node has the new one, run \
                     `quorate key check`"
                ));
            }
        }
        problems
    }

    /// Warns about any full keys on a node that also knows of threshold keys.
    pub(super) fn full_key_warning(self) -> Option<String> {
        let full_keys: Vec<_> = self.keyring.full_keys().collect();
        if full_keys.is_empty() || self.keyring.trust.is_empty() {
            return None;
        }

        let keys = status::phrasing::join_with_and(full_keys);
        Some(format!(
            "this node holds the full key for {keys}; run `quorate key check` for details"
        ))
    }

    fn all_shares(self, key: &PublicKeyHash) -> Vec<Arc<Share>> {
        self.keyring
            .stores()
            .flat_map(|store| store.shares(key))
            .collect()
    }
}
