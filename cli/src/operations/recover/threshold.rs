//! Preserves the guarantees of threshold keys across a recovery: no node holds the full key, and
//! shares from a retired [split](tezos::Sharing) stay unusable.
//!
//! A key can be split into shares many times, and only shares of the same split can be combined.
//! The offline file with the full key counts the splits, and each share carries its split's number
//! unless it was made without that counter. The new nodes don't know this history, so it comes from
//! the backups (`OldCluster`).

use node::admin::ExportedKey;
use node::config::Config;
use node::exit::ExitError;
use node::keys::share::resplit_command;
use node::keys::share_file;
use node::keys::threshold_keys::ThresholdKeys;

use crate::Result;
use crate::local::{AdminClient, user};
use crate::recovery::OldCluster;
use crate::ui::{Progress, output};

/// Checks that no node holds a threshold key in full, and that this node has no retired share.
///
/// Only the local share is compared with the backups, because that takes its split number, which
/// nodes leave out when they list their shares. The others learn of the newest split after
/// `restore_records`.
///
/// An unreachable node reports no keys, so it passes unchecked.
pub(super) async fn check(config: &Config, node: &AdminClient, old: &OldCluster) -> Result<()> {
    let _progress = Progress::start("Checking the key shares");
    for key in old.threshold_keys() {
        let hash = key.public_key_hash;
        let shares = node.shares().await?;
        let resplit = format!(
            "run `{}` on the offline computer, and import the new shares",
            resplit_command(shares.keys().copied())
        );

        for report in node.key_status(&[hash]).await? {
            let held_shares = match shares.get(&report.node) {
                Some(Ok(listed)) => listed.holdings.get(&hash),
                Some(Err(_)) | None => None,
            };
            let has_full_key = match held_shares {
                Some(held_shares) => held_shares.has_whole_key,
                // A node reports `deterministic` only for a key that is in one of its keystores.
                // As it has listed no share, we take that to be the full key.
                None => report.keys.iter().any(|key| key.is_held()),
            };

            if has_full_key {
                let name = node.status().await?.node_name(report.node);
                return Err(ExitError::failed(format!(
                    "{hash} is a threshold key, but {name} holds the full key, so nothing was \
                     changed. Run `quorate key delete {hash}` there. Then {resplit}"
                )));
            }
        }

        check_local_share(config, key, &resplit)?;
    }
    Ok(())
}

/// Refuses a retired share, and warns about one from the split that the lost cluster was using.
fn check_local_share(config: &Config, key: &ExportedKey, resplit: &str) -> Result<()> {
    let hash = key.public_key_hash;

    // A key's shares are all in one keystore, which lists them from oldest to newest. Earlier ones
    // are expected to be retired, because a node keeps them until every node has the new one.
    let newest_share = share_file::read_from_keystores(&config.keystores)
        .map(|(_, share)| share)
        .filter(|share| share.key() == hash)
        .last();
    let Some(share) = newest_share else {
        return Ok(());
    };
    let Some(splits) = &key.splits else {
        // The backups have no history to compare the share with.
        return Ok(());
    };

    if splits.is_retired(&share) {
        // An older copy of the full key has a stale counter, so without `--number`, its next split
        // would count as retired too.
        let next_number = match &splits.newest {
            Some(newest) => newest.number.saturating_add(1),
            None => 1,
        };
        return Err(ExitError::failed(format!(
            "this node's share of {hash} is from a retired split, so nothing was changed; \
             {resplit}. If you use an older copy of the full key, add `--number {next_number}`"
        )));
    }

    let is_split_of_lost_cluster = share.split.is_some() && share.split == splits.newest;
    if is_split_of_lost_cluster {
        output::danger(&format!(
            "the shares of {hash} can be combined with those on the lost disks. As soon as \
             possible, {resplit}"
        ));
    }
    Ok(())
}

/// Copies the history of each key's splits from the backups to this node, which tells its peers.
pub(super) async fn restore_records(
    config: &Config,
    node: &AdminClient,
    old: &OldCluster,
) -> Result<()> {
    let keys: Vec<_> = old.keys.values().filter(|key| key.shared).collect();
    if keys.is_empty() {
        return Ok(());
    }

    // The file must belong to the node's user. Switching users is permanent but affects only one
    // thread, so the rest of the recovery keeps its privileges.
    user::on_own_thread(|| {
        user::become_owner(config)?;
        ThresholdKeys::update(config, |records| {
            for key in &keys {
                let splits = &mut records
                    .by_key
                    .entry(key.public_key_hash)
                    .or_default()
                    .splits;
                splits.merge(key.splits.clone().unwrap_or_default(), &key.public_key);
            }
        })
    })?;

    // The node picks up the file when it reloads.
    node.reload().await?;
    Ok(())
}
