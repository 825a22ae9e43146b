//! Stores the share of this node, for `quorate key import` and `quorate key seal`.

use std::path::{Path, PathBuf};

use hsm::KeyName;
use node::config::{Config, KeystoreConfig};
use node::exit::{Exit, ExitError};
use node::keys::share::ShareReport;
use node::keys::share_file::{self, Locked, ShareFile};
use node::keys::{NO_BAKERS, sealed};
use rules::state::{KeyRole, Policy};
use tezos::{Curve, PublicKeyHash, SecretKey};

use super::keystore::StoredKey;
use super::shares::EXPERIMENTAL;
use crate::local::{AdminClient, output, runtime};

/// Checks that this node may have a share in `dir`. Call it before the password is asked for.
pub(super) fn check(config: &Config, dir: &Path, share: &ShareFile) -> Result<(), ExitError> {
    if config.signer.bakers.is_empty() {
        return Err(ExitError::new(Exit::Config, NO_BAKERS));
    }
    let (holder, key) = (share.holder, share.key());
    let other_node = |me: u64| {
        let next = match share.sharing.holders().contains(&me) {
            true => format!("import node-{me}.share here"),
            false => format!("split the key again, with {me} in `--nodes`"),
        };
        ExitError::failed(format!(
            "this is the share of node {holder}, and this is node {me}; delete the file from this machine, and {next}"
        ))
    };
    let node = AdminClient::new(&config.admin_socket(), config.times.operator_deadline)?;
    // A node that is off notices a wrong share when it starts.
    let (status, reports) = runtime()?.block_on(async { tokio::join!(node.status(), node.keys()) });
    let (me, nodes) = status.map_or((None, Vec::new()), |status| (status.me, status.facts.nodes));
    if let Some(me) = me.filter(|me| *me != holder) {
        return Err(other_node(me));
    }
    // No id is used twice, and a higher one may be that of the next node.
    let is_removed = |id: &&u64| nodes.iter().all(|node| node.id != **id) && nodes.iter().any(|node| node.id > **id);
    let removed = share.sharing.holders().iter().find(is_removed);
    let enrolled = reports.as_ref().ok().and_then(|reports| reports.enrolled(key));
    let signs_more = |policy: &Policy| policy.role == KeyRole::Baker || !policy.operations.is_empty();
    if enrolled.is_some_and(|enrolled| signs_more(&enrolled.policy)) {
        output::note(&format!(
            "WARNING: a share never signs an operation. Once the whole key is gone, {key} cannot vote, stake, pay or \
             sign a text"
        ));
    }
    let stored = stored(config, key)?;
    let is_new = stored.iter().all(|(_, it)| it.sharing != share.sharing);
    for (path, stored) in &stored {
        let (is_same_split, shown) = (stored.sharing == share.sharing, path.display());
        let what = match removed {
            // Two shares on one machine are the whole key.
            _ if is_same_split && stored.holder != holder => format!(
                "this is the share of node {holder}, and {shown} is that of node {}; no machine may have two",
                stored.holder
            ),
            Some(removed) if is_new => format!(
                "this is an old share: it fits that of node {removed}, which was removed; delete all files of that split"
            ),
            // Nothing would say which of them is the newer one.
            _ if !is_same_split && path.parent() != Some(dir) => {
                format!("{shown} is an earlier share of this key; store the new one in the same keystore")
            }
            Some(_) | None => continue,
        };
        return Err(ExitError::failed(what));
    }
    Ok(())
}

/// Checks that a whole key does not come to a node that has only a share of it.
pub(super) fn check_not_shared(config: &Config, secret: &SecretKey) -> Result<(), ExitError> {
    let key = secret.public_key().hash();
    let mut dirs = config.keystores.iter().filter_map(KeystoreConfig::dir);
    let has_it = |dir: &Path| dir.join(format!("{key}.key")).exists() || sealed::path(dir, &key).exists();
    if key.curve() != Curve::Bls12_381 || dirs.any(has_it) {
        return Ok(());
    }
    stored(config, key)?.last().map_or(Ok(()), |(path, _)| {
        Err(ExitError::failed(format!(
            "this is the whole key of {key}, which no online machine should have; nothing was stored. Delete the file \
             here, and register a new key if a thief may have read it. To stop sharing the key, first delete {}",
            path.display()
        )))
    })
}

/// Returns the shares of a key in all keystores.
fn stored(config: &Config, key: PublicKeyHash) -> Result<Vec<(PathBuf, ShareFile)>, ExitError> {
    let dirs = config.keystores.iter().filter_map(KeystoreConfig::dir);
    let mut all = dirs.filter(|dir| dir.is_dir()).map(share_file::read_all).collect::<Result<Vec<_>, _>>()?.concat();
    all.retain(|(_, share)| share.key() == key);
    Ok(all)
}

/// Stores a share with its newly locked secret, and makes a running node load it.
pub(super) fn store(
    config: &Config,
    dir: &Path,
    (share, secret): (ShareFile, Locked),
    source: Option<&Path>,
    json: bool,
) -> Result<(), ExitError> {
    let share = ShareFile { secret, ..share };
    let path = share.store(dir, source)?;
    let is_new_password = source.is_some_and(|it| it.canonicalize().ok() == path.canonicalize().ok());
    let next = match is_new_password {
        true => "it now has the password of this keystore".to_owned(),
        false => format!(
            "delete the file that you copied here. When the other nodes have their shares, run `quorate key enroll {}`, \
             or `quorate key check` if it is enrolled",
            share.key()
        ),
    };
    let next = format!(
        "the share of node {} is in {}; {}\n{next}\n{EXPERIMENTAL}",
        share.holder,
        path.display(),
        ShareReport::new(&share.sharing, share.holder),
    );
    StoredKey::new(share.sharing.public_key(), Some(path), &KeyName::default()).report(config, &next, json)
}
