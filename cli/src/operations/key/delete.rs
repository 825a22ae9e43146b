//! Deletes full keys from this node, provided that it doesn't need them to sign.

use std::collections::BTreeSet;
use std::path::Path;

use node::admin::KeyReports;
use node::config::Config;
use node::exit::ExitError;
use node::keys::KeyStatus;
use raft_store::disk;
use rules::NodeId;
use status::phrasing::join_with_and;
use tezos::PublicKeyHash;

use super::keystore::{self, full_key_files};
use super::owners::with_bakers;
use super::shares::{ShareDistribution, responding_nodes};
use crate::Result;
use crate::local::{AdminClient, with_node};
use crate::ui::{Progress, Prompt};

/// What is left of the deleted keys.
#[derive(Default)]
pub(crate) struct Remains {
    /// The names of the other nodes that hold one of the keys.
    pub(crate) holders: Vec<String>,
    /// The names of the nodes, including this one, that hold a share of one.
    pub(crate) share_holders: Vec<String>,
    /// The names of the nodes that didn't say.
    pub(crate) silent: Vec<String>,
}

pub(crate) fn run(file: &Path, keys: &[PublicKeyHash], prompt: Prompt) -> Result<Remains> {
    let config = keystore::become_node_user(file)?;
    let reports = with_node(file, async |node| {
        let _progress = Progress::start("Checking whether the keys are still needed");
        for key in keys {
            check_deletable(&config, &node, *key).await?;
        }
        node.keys().await
    })?;

    let paths: Vec<_> = keys
        .iter()
        .flat_map(|key| full_key_files(&config, *key))
        .collect();
    if !paths.is_empty() {
        prompt.confirm(&format!(
            "This may be the only copy of {}. Without a backup, you lose its funds and can never \
             split it again.\n\
             Do you have a backup outside the cluster, and have you checked that you can decrypt \
             it?",
            with_bakers(keys, &reports)
        ))?;
    }

    for path in &paths {
        disk::remove(path)?;
        if let Some(dir) = path.parent() {
            disk::sync_dir(dir)?;
        }
    }
    with_node(file, async |node| {
        unload(&node, keys).await?;
        find_remains(&node, keys).await
    })
}

/// A key that is still enabled has been replaced by its shares, which the other nodes must keep.
async fn find_remains(node: &AdminClient, keys: &[PublicKeyHash]) -> Result<Remains> {
    let _progress = Progress::start("Checking the other nodes");
    let enabled = node.keys().await?.enabled();
    let retired = Vec::from_iter(keys.iter().copied().filter(|key| !enabled.contains(key)));
    let status = node.status().await?;

    let mut remains = Remains::default();
    if retired.is_empty() || status.me.is_none() {
        return Ok(remains);
    }

    let shares = responding_nodes(node.shares().await?);
    for report in node.key_status(&retired).await? {
        let name = status.node_name(report.node);
        // Without its list of shares, a node's share would look like a full key.
        let Some(listed) = shares.get(&report.node).filter(|_| report.error.is_none()) else {
            remains.silent.push(name);
            continue;
        };
        let shares_of = |key: &KeyStatus| listed.holdings.get(&key.key);
        let has_full_key = |key: &KeyStatus| match shares_of(key) {
            Some(held) => held.has_whole_key,
            None => key.is_held(),
        };

        if report.keys.iter().any(|key| shares_of(key).is_some()) {
            remains.share_holders.push(name.clone());
        }
        if Some(report.node) != status.me && report.keys.iter().any(has_full_key) {
            remains.holders.push(name);
        }
    }
    Ok(remains)
}

async fn check_deletable(config: &Config, node: &AdminClient, key: PublicKeyHash) -> Result<()> {
    let own_id = node.status().await?.me;
    let reports = node.keys().await?;
    let has_file = !full_key_files(config, key).is_empty();

    let is_known = reports
        .keys
        .iter()
        .any(|report| report.public_key_hash == key);
    if !has_file && !is_known {
        return Err(refusal(
            key,
            "is unknown to this node; see `quorate key list`",
        ));
    }
    if !has_file && config.devices().any(|device| device.keys.contains(&key)) {
        return Err(refusal(
            key,
            "is in a hardware signer, so only that device's tools can delete it. To stop using \
             the key, remove it from `keys` in node.toml",
        ));
    }

    let has_full_key = has_file || is_full_key_loaded(&reports, key);
    let is_enabled = reports.enrolled(key).is_some_and(|key| key.enabled);
    if has_full_key
        && is_enabled
        && let Some(own_id) = own_id
    {
        return check_shares_can_sign(node, own_id, key).await;
    }
    Ok(())
}

/// An enabled key can be deleted only if its shares are ready to take over.
async fn check_shares_can_sign(
    node: &AdminClient,
    own_id: NodeId,
    key: PublicKeyHash,
) -> Result<()> {
    let shares = responding_nodes(node.shares().await?);
    let statuses = node.key_status(&[key]).await?;

    // Any split that can sign will do, whether or not it matches the membership.
    let members = BTreeSet::new();
    let Some(distribution) = ShareDistribution::new(key, &shares, &members) else {
        return Err(refusal(
            key,
            &format!(
                "is enabled; if your baker no longer needs it, run `quorate key disable {key}` \
                 first"
            ),
        ));
    };

    let has_failing_holder = statuses
        .iter()
        .flat_map(|node| &node.keys)
        .any(|status| status.is_held() && status.error.is_some());
    if has_failing_holder || distribution.can_sign(own_id) != Some(true) {
        return Err(refusal(
            key,
            "is enabled, and its shares cannot sign here yet; see `quorate key check`",
        ));
    }
    Ok(())
}

/// Makes the running node drop the deleted keys, and verifies that it has.
async fn unload(node: &AdminClient, keys: &[PublicKeyHash]) -> Result<()> {
    let _progress = Progress::start("Reloading the keystores");
    node.reload().await?;

    let reports = node.keys().await?;
    let remaining = join_with_and(
        keys.iter()
            .filter(|key| is_full_key_loaded(&reports, **key)),
    );
    if remaining.is_empty() {
        return Ok(());
    }
    Err(ExitError::failed(format!(
        "this node has no key file for {remaining}, but can still sign with the full key. If the \
         key is in an HSM, that may be the only copy. Make sure that you have another one before \
         you destroy it with the HSM's tools, then restart the node"
    )))
}

fn is_full_key_loaded(reports: &KeyReports, key: PublicKeyHash) -> bool {
    reports
        .keys
        .iter()
        .filter(|report| report.public_key_hash == key && report.loaded)
        .any(|report| {
            report
                .shared
                .as_ref()
                .is_none_or(|holding| holding.has_whole_key)
        })
}

fn refusal(key: PublicKeyHash, reason: &str) -> ExitError {
    ExitError::failed(format!("{key} {reason}. Nothing was deleted"))
}
