//! Stores this node's shares of threshold keys, along with the authorized keys that they sign for.
//!
//! The checks here keep a node from collecting enough material to sign alone: another node's share,
//! a share of a retired split, or the full key.
//!
//! A share's `sharing` is the public data of its split.

use std::path::{Path, PathBuf};

use node::config::Config;
use node::exit::{Exit, ExitError};
use node::keys::share::ShareReport;
use node::keys::share_file::{self, ShareFile, ShareSecret};
use node::keys::threshold_keys::ThresholdKeys;
use rules::NodeId;
use rules::state::KeyRole;
use status::Facts;
use tezos::{Curve, PublicKey, PublicKeyHash, SecretKey};

use super::keystore::{StoredKey, StoredSecrets, facts_or_empty, full_key_files};
use super::shares::{UNEXPECTED_SHARE, experimental_notice};
use crate::Result;
use crate::local::{AdminClient, runtime};
use crate::ui::output;

#[derive(Default)]
pub(crate) struct ShareImport {
    /// The keys whose requests the shares will sign. If this is empty, the current ones are kept.
    pub(crate) authorized_keys: Vec<PublicKey>,
}

impl ShareImport {
    /// Stores shares that were read from `source` in `dir`, using `encrypt` to protect each secret.
    pub(super) fn store(
        &self,
        config: &Config,
        dir: &Path,
        mut shares: Vec<ShareFile>,
        source: Option<&Path>,
        encrypt: impl Fn(&ShareFile) -> Result<ShareSecret>,
    ) -> Result<StoredSecrets> {
        if let Some(first) = shares.first()
            && shares.iter().any(|share| share.holder != first.holder)
        {
            return Err(ExitError::failed(
                "this directory contains the shares of several nodes; pass only this node's file",
            ));
        }

        // Importing a file from the keystore itself is how an operator changes its password.
        let is_reimport = source
            .and_then(|path| path.canonicalize().ok())
            .is_some_and(|path| path.parent() == dir.canonicalize().ok().as_deref());

        // Check every share before prompting for a password, and decrypt them all before writing
        // any.
        for share in &shares {
            self.check_share(config, dir, share, is_reimport)?;
            warn_about_consequences(config, share.key())?;
        }
        for share in &mut shares {
            share.secret = encrypt(share)?;
        }

        let mut stored = StoredSecrets::default();
        for share in &shares {
            let path = share.store(dir, source)?;
            let signers = ShareReport::new(&share.sharing, share.holder);
            let note = format!(
                "Saved the share of node {} to {}; {signers}.",
                share.holder,
                path.display()
            );
            let key = StoredKey::in_file(share.sharing.public_key(), path);
            stored.keys.push((key, note));
        }
        let keys: Vec<_> = shares.iter().map(ShareFile::key).collect();
        self.record_authorized_keys(config, &keys)?;

        let next_step = if is_reimport {
            "The share is now encrypted with this keystore's password."
        } else {
            "Once the other nodes have their shares, run `quorate key enroll`, or `quorate key \
             check` if the key is already enrolled."
        };
        stored.notes = vec![next_step.to_owned(), experimental_notice()];
        Ok(stored)
    }

    /// Checks that a secret that didn't come in a share file can be stored as a full key.
    pub(super) fn check_full_key_is_allowed(
        &self,
        config: &Config,
        secret: &SecretKey,
    ) -> Result<()> {
        if !self.authorized_keys.is_empty() {
            return Err(ExitError::new(
                Exit::Config,
                "this command accepts `--authorized-key` only for shares; for a full key, pass it \
                 to `quorate key enroll`",
            ));
        }
        check_not_threshold_key(config, secret.public_key())
    }

    /// Changes the authorized keys of shares that are already stored.
    pub(crate) fn trust_existing(&self, config: &Config, keys: &[PublicKeyHash]) -> Result<()> {
        for key in keys {
            if stored_shares(config, *key).is_empty() {
                return Err(ExitError::failed(format!(
                    "this node has no share of {key}; see `quorate key list`"
                )));
            }
        }
        self.record_authorized_keys(config, keys)
    }

    fn record_authorized_keys(&self, config: &Config, keys: &[PublicKeyHash]) -> Result<()> {
        // Update even without new authorized keys, because that also records the stored splits.
        ThresholdKeys::update(config, |records| {
            if self.authorized_keys.is_empty() {
                return;
            }
            for key in keys {
                let record = records.by_key.entry(*key).or_default();
                record.trust(self.authorized_keys.clone());
            }
        })?;
        Ok(())
    }

    fn check_share(
        &self,
        config: &Config,
        dir: &Path,
        share: &ShareFile,
        is_reimport: bool,
    ) -> Result<()> {
        let key = share.key();
        let records = ThresholdKeys::load(config)?;
        if self.authorized_keys.is_empty()
            && records
                .authorized_keys(&key, &config.signer.bakers)
                .is_empty()
        {
            return Err(ExitError::new(
                Exit::Config,
                "a share signs only authenticated requests; copy your baker's authorized key from \
                 the baker host, and add `--authorized-key PUBLIC_KEY`",
            ));
        }

        // A stopped node provides no facts, but it notices a wrong share when it starts.
        let facts = facts_or_empty(config)?;
        check_holder(share, &facts)?;

        let existing = stored_shares(config, key);
        let is_split_stored = existing
            .iter()
            .any(|(_, stored)| stored.sharing == share.sharing);
        if !is_split_stored {
            check_no_holder_was_removed(share, &facts)?;
        }
        // Changing a stored share's password gives the node nothing new, even if it is retired.
        if !is_reimport {
            check_not_retired(share, &records)?;
        }
        check_compatible(share, dir, &existing)
    }
}

fn stored_shares(config: &Config, key: PublicKeyHash) -> Vec<(PathBuf, ShareFile)> {
    share_file::read_from_keystores(&config.keystores)
        .filter(|(_, share)| share.key() == key)
        .collect()
}

fn check_holder(share: &ShareFile, facts: &Facts) -> Result<()> {
    let holder = share.holder;
    let Some(own_id) = facts.me else {
        // The node is stopped or not in a cluster, so there is no ID to compare with.
        return Ok(());
    };
    if own_id == holder {
        return Ok(());
    }

    let fix = if share.sharing.holders().contains(&own_id.0) {
        format!("import node-{own_id} instead")
    } else {
        format!("split the key again, with {own_id} in `--nodes`")
    };
    Err(ExitError::failed(format!(
        "this share belongs to node {holder}, but {} is node {own_id}; delete the file from this \
         machine, and {fix}",
        facts.own_name()
    )))
}

fn check_no_holder_was_removed(share: &ShareFile, facts: &Facts) -> Result<()> {
    // IDs are never reused, so a gap is a removed node. A higher ID may be a node that has yet to
    // join.
    for holder in share.sharing.holders().iter().copied().map(NodeId) {
        let is_member = facts.nodes.iter().any(|node| node.id == holder);
        if !is_member && facts.nodes.iter().any(|node| node.id > holder) {
            return Err(ExitError::failed(format!(
                "this is an old share: its split includes node {holder}, which was removed; \
                 import the newest share"
            )));
        }
    }
    Ok(())
}

fn check_not_retired(share: &ShareFile, records: &ThresholdKeys) -> Result<()> {
    let key = share.key();
    let Some(record) = records.by_key.get(&key) else {
        return Ok(());
    };
    if !record.splits.is_retired(share) {
        return Ok(());
    }

    let next_number = match &record.splits.newest {
        Some(newest) => newest.number.saturating_add(1),
        None => 1,
    };
    Err(ExitError::failed(format!(
        "this share belongs to a retired split of {key}; import the newest share. If you just \
         created it from an older copy of the full key, split that again with `--number \
         {next_number}`"
    )))
}

/// Checks that `share` can be stored in `dir`, given the existing shares of the same key.
fn check_compatible(
    share: &ShareFile,
    dir: &Path,
    existing: &[(PathBuf, ShareFile)],
) -> Result<()> {
    for (path, stored) in existing {
        let is_same_split = stored.sharing == share.sharing;

        // Two shares of one split can be enough to reconstruct the key.
        if is_same_split && stored.holder != share.holder {
            return Err(ExitError::failed(format!(
                "this share belongs to node {}, but {} belongs to node {}; a machine must never \
                 hold two shares of the same split",
                share.holder,
                path.display(),
                stored.holder
            )));
        }

        // Across keystores, there may be no way to tell which share is newer.
        if !is_same_split && path.parent() != Some(dir) {
            return Err(ExitError::failed(format!(
                "{} is an earlier share of this key; store the new one in the same keystore",
                path.display()
            )));
        }
    }
    Ok(())
}

/// Explains what the operator gives up by turning an existing key into a threshold key.
fn warn_about_consequences(config: &Config, key: PublicKeyHash) -> Result<()> {
    let node = AdminClient::new(&config.admin_socket(), config.times.operator_deadline)?;
    // Shares can be imported while the node is stopped, which only costs the second warning.
    let reports = runtime()?.block_on(node.keys()).unwrap_or_default();

    if !full_key_files(config, key).is_empty() {
        output::danger(&format!(
            "this makes {key} a threshold key, and no node will accept its full key again"
        ));
    }
    if let Some(enrolled) = reports.enrolled(key)
        && (enrolled.policy.role == KeyRole::Baker || !enrolled.policy.operations.is_empty())
    {
        output::danger(&format!(
            "shares cannot sign operations. Once the full key is deleted, {key} cannot vote, \
             stake, transfer funds or sign messages"
        ));
    }
    Ok(())
}

/// Rejects the full key of a threshold key, and the secret of a share that was taken out of its
/// file.
fn check_not_threshold_key(config: &Config, public_key: &PublicKey) -> Result<()> {
    // Importing a key that is already here only changes its password.
    let key = public_key.hash();
    if key.curve() != Curve::Bls12_381 || !full_key_files(config, key).is_empty() {
        return Ok(());
    }

    for (_, ShareFile { sharing, .. }) in share_file::read_from_keystores(&config.keystores) {
        let is_share = sharing
            .holders()
            .iter()
            .any(|holder| sharing.public_share(*holder).as_ref() == Some(public_key));
        if is_share {
            return Err(ExitError::failed(UNEXPECTED_SHARE));
        }
    }

    if ThresholdKeys::load(config)?.by_key.contains_key(&key)
        || facts_or_empty(config)?.shared_keys.contains(&key)
    {
        return Err(ExitError::failed(format!(
            "this is the full key of the threshold key {key}, which must stay offline; nothing \
             was stored. Move it to your offline computer, and register a new key if an attacker \
             could have read it here"
        )));
    }
    Ok(())
}
