//! Stores the shares of this node, for `quorate key import` and `quorate key seal`, and whose requests they sign.

use std::path::Path;

use hsm::KeyName;
use node::config::Config;
use node::exit::{Exit, ExitError};
use node::keys::share::ShareReport;
use node::keys::share_file::{self, Locked, ShareFile};
use node::keys::shared_keys::SharedKeys;
use rules::state::{KeyRole, Policy};
use status::Facts;
use tezos::{Curve, PublicKey, PublicKeyHash, SecretKey};

use super::delete::files;
use super::keystore::{Stored, StoredKey};
use super::shares::{EXPERIMENTAL, UNEXPECTED_SHARE};
use crate::Result;
use crate::local::{AdminClient, runtime};
use crate::ui::output;

/// The keys whose requests a share signs. If there are none, the earlier ones stay.
#[derive(Default)]
pub(crate) struct ShareImport {
    pub(crate) authorized_key: Vec<PublicKey>,
}

impl ShareImport {
    /// Stores shares, each with the secret that `lock` returns.
    pub(crate) fn store(
        &self,
        config: &Config,
        dir: &Path,
        shares: Vec<ShareFile>,
        source: Option<&Path>,
        lock: impl Fn(&ShareFile) -> Result<Locked>,
    ) -> Result<Stored> {
        let keys: Vec<_> = shares.iter().map(ShareFile::key).collect();
        if shares.iter().any(|share| {
            shares
                .first()
                .is_some_and(|first| first.holder != share.holder)
        }) {
            return Err(ExitError::failed(
                "this directory has the shares of several nodes; name the file of this node",
            ));
        }
        let is_stored = source
            .and_then(|it| it.canonicalize().ok())
            .is_some_and(|it| it.parent() == dir.canonicalize().ok().as_deref());
        // Before the password is asked for.
        shares
            .iter()
            .try_for_each(|share| self.check(config, dir, share, is_stored))?;
        let locked = shares.into_iter().map(|share| {
            Ok(ShareFile {
                secret: lock(&share)?,
                ..share
            })
        });

        let mut stored = Stored::default();
        for share in locked.collect::<Result<Vec<_>>>()? {
            let path = share.store(dir, source)?;
            let (holder, report) = (share.holder, ShareReport::new(&share.sharing, share.holder));
            let what = format!(
                "the share of node {holder} is in {}; {report}",
                path.display()
            );
            let key = StoredKey::new(share.sharing.public_key(), Some(path), &KeyName::default());
            stored.keys.push((key, what));
        }
        self.trust(config, &keys)?;
        stored.notes.push(match is_stored {
                true => "it now has the password of this keystore",
                false => {
                    "when the other nodes have their shares, run `quorate key enroll`, or `quorate key check` if that is done"
                }
            });
        stored.notes.push(EXPERIMENTAL);
        Ok(stored)
    }

    /// Checks a secret that is no share.
    pub(crate) fn check_full_key(&self, config: &Config, secret: &SecretKey) -> Result<()> {
        if !self.authorized_key.is_empty() {
            let what = "`--authorized-key` is for shares here; for a whole key, give it to `quorate key enroll`";
            return Err(ExitError::new(Exit::Config, what));
        }
        check_not_shared(config, secret)
    }

    /// Changes the authorized keys of shares that are already stored.
    pub(crate) fn trust_existing(&self, config: &Config, keys: &[PublicKeyHash]) -> Result<()> {
        let has_share = |key: &&PublicKeyHash| {
            share_file::stored(&config.keystores).any(|(_, it)| it.key() == **key)
        };
        if let Some(key) = keys.iter().find(|key| !has_share(key)) {
            return Err(ExitError::failed(format!(
                "this node has no share of {key}; see `quorate key list`"
            )));
        }
        self.trust(config, keys)
    }

    fn trust(&self, config: &Config, keys: &[PublicKeyHash]) -> Result<()> {
        let trust = |records: &mut SharedKeys| {
            for key in keys.iter().filter(|_| !self.authorized_key.is_empty()) {
                records
                    .0
                    .entry(*key)
                    .or_default()
                    .trust(self.authorized_key.clone());
            }
        };
        SharedKeys::update(config, trust).map(drop)
    }

    /// Checks that this node may have a share in `dir`.
    fn check(&self, config: &Config, dir: &Path, share: &ShareFile, is_stored: bool) -> Result<()> {
        let (holder, key, records) = (share.holder, share.key(), SharedKeys::load(config)?);
        if self.authorized_key.is_empty() && records.bakers(&key, &config.signer.bakers).is_empty()
        {
            let what = "a share signs only what your baker has asked for; copy the public key that signs its requests \
                        from the baker's machine, and add `--authorized-key PUBLIC_KEY`";
            return Err(ExitError::new(Exit::Config, what));
        }
        // A node that is off notices a wrong share when it starts.
        let Facts { me, nodes, .. } = facts(config)?;
        if let Some(me) = me.filter(|me| *me != holder) {
            let next = match share.sharing.holders().contains(&me) {
                true => format!("import that of node-{me} here"),
                false => format!("split the key again, with {me} in `--nodes`"),
            };
            return Err(ExitError::failed(format!(
                "this is the share of node {holder}, and this is node {me}; delete the file from this machine, and {next}"
            )));
        }
        let stored: Vec<_> = share_file::stored(&config.keystores)
            .filter(|(_, it)| it.key() == key)
            .collect();
        // No id is used twice, and a higher one may be that of the next node.
        let is_removed = |id: &&u64| {
            nodes.iter().all(|node| node.id != **id) && nodes.iter().any(|node| node.id > **id)
        };
        let is_new = stored.iter().all(|(_, it)| it.sharing != share.sharing);
        if let Some(removed) = share
            .sharing
            .holders()
            .iter()
            .find(is_removed)
            .filter(|_| is_new)
        {
            return Err(ExitError::failed(format!(
                "this is an old share: it fits that of node {removed}, which was removed; import the newest one"
            )));
        }
        if let Some(splits) = records
            .0
            .get(&key)
            .map(|it| &it.splits)
            .filter(|it| it.retires(share) && !is_stored)
        {
            let next = splits
                .newest
                .as_ref()
                .map_or(1, |newest| newest.number.saturating_add(1));
            return Err(ExitError::failed(format!(
                "this share is of a retired split of {key}; import the newest one. If you have just made it from an older \
                 copy of the whole key, split that again with `--number {next}`"
            )));
        }
        for (path, stored) in &stored {
            let (is_same_split, shown) = (stored.sharing == share.sharing, path.display());
            return Err(ExitError::failed(match is_same_split {
                // Two shares on one machine are the whole key.
                true if stored.holder != holder => format!(
                    "this is the share of node {holder}, and {shown} is that of node {}; no machine may have two",
                    stored.holder
                ),
                // Nothing may say which of them is the newer one.
                false if path.parent() != Some(dir) => {
                    format!(
                        "{shown} is an earlier share of this key; store the new one in the same keystore"
                    )
                }
                true | false => continue,
            }));
        }
        warn_of_operations(config, key)
    }
}

fn warn_of_operations(config: &Config, key: PublicKeyHash) -> Result<()> {
    let node = AdminClient::new(&config.admin_socket(), config.times.operator_deadline)?;
    let reports = runtime()?.block_on(node.keys()).ok();
    let signs_more =
        |policy: &Policy| policy.role == KeyRole::Baker || !policy.operations.is_empty();
    if !files(config, key).is_empty() {
        output::danger(&format!(
            "from now on {key} is shared, and no node will accept its whole key again"
        ));
    }
    if reports.is_some_and(|reports| {
        reports
            .enrolled(key)
            .is_some_and(|enrolled| signs_more(&enrolled.policy))
    }) {
        output::danger(&format!(
            "a share never signs an operation. Once the whole key is gone, {key} cannot vote, stake, pay or sign a text"
        ));
    }
    Ok(())
}

/// Returns what the node knows, or nothing if it is off.
pub(crate) fn facts(config: &Config) -> Result<Facts> {
    let node = AdminClient::new(&config.admin_socket(), config.times.operator_deadline)?;
    Ok(runtime()?.block_on(node.status()).unwrap_or_default().facts)
}

/// Checks that a secret is neither the whole key of a shared one, nor a share.
fn check_not_shared(config: &Config, secret: &SecretKey) -> Result<()> {
    let (public_key, key) = (secret.public_key(), secret.public_key().hash());
    // A key that is here already only gets a new password.
    if key.curve() != Curve::Bls12_381 || !files(config, key).is_empty() {
        return Ok(());
    }
    for (_, ShareFile { sharing, .. }) in share_file::stored(&config.keystores) {
        if sharing
            .holders()
            .iter()
            .any(|holder| sharing.public_share(*holder).as_ref() == Some(public_key))
        {
            return Err(ExitError::failed(UNEXPECTED_SHARE));
        }
    }
    match SharedKeys::load(config)?.0.contains_key(&key)
        || facts(config)?.shared_keys.contains(&key)
    {
        true => Err(ExitError::failed(format!(
            "{key} is shared, and this is its whole key, which no online machine should have; nothing was stored. Move \
             it to your offline computer, and register a new key if a thief may have read it here"
        ))),
        false => Ok(()),
    }
}
