//! Stores the share of this node, for `quorate key import` and `quorate key seal`.

use std::path::Path;

use hsm::KeyName;
use node::admin::AdminClient;
use node::config::{Config, KeystoreConfig};
use node::exit::{Exit, ExitError};
use node::keys::NO_BAKERS;
use node::keys::share::ShareReport;
use node::keys::share_file::{self, Locked, ShareFile};
use raft_store::state::KeyRole;

use super::super::{output, runtime};
use super::keystore::StoredKey;
use super::shares::EXPERIMENTAL;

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
    if let Some(me) = status
        .ok()
        .and_then(|status| status.me)
        .filter(|me| *me != holder)
    {
        return Err(other_node(me));
    }
    let enrolled = reports
        .as_ref()
        .ok()
        .and_then(|reports| reports.enrolled(key));
    if enrolled.is_some_and(|enrolled| enrolled.policy.role == KeyRole::Baker) {
        output::note(&format!(
            "WARNING: {key} is enrolled as the key of your baker itself. As a shared key, it cannot vote, stake or pay"
        ));
    }
    for other_dir in config.keystores.iter().filter_map(KeystoreConfig::dir) {
        let stored = match other_dir.is_dir() {
            true => share_file::read_all(other_dir)?,
            false => Vec::new(),
        };
        for (path, stored) in stored.iter().filter(|(_, stored)| stored.key() == key) {
            let is_same_split = stored.sharing == share.sharing;
            // Two shares on one machine are the whole key.
            if is_same_split && stored.holder != holder {
                return Err(ExitError::failed(format!(
                    "this is the share of node {holder}, and {} is that of node {}; no machine may have two",
                    path.display(),
                    stored.holder
                )));
            }
            // Nothing would say which of them is the newer one.
            if !is_same_split && other_dir != dir {
                return Err(ExitError::failed(format!(
                    "{} is an earlier share of this key; store the new one in the same keystore",
                    path.display()
                )));
            }
        }
    }
    Ok(())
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
    let next = format!(
        "the share of node {} is in {}; {}\n\
         delete the file that you copied here. When the other nodes have their shares, run `quorate key enroll {}`, or \
         `quorate key check` if it is enrolled\n{EXPERIMENTAL}",
        share.holder,
        path.display(),
        ShareReport::new(&share.sharing, share.holder),
        share.key()
    );
    StoredKey::new(share.sharing.public_key(), Some(path), &KeyName::default())
        .report(config, &next, json)
}
