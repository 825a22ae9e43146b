//! Preserves the guarantees of threshold keys across a recovery: no node holds the full key, and
//! shares from a retired split stay unusable.
//!
//! A split is *retired* once it has been deleted or superseded by a newer one.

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
pub(super) async fn check(config: &Config, node: &AdminClient, old: &OldCluster) -> Result<()> {
    let _progress = Progress::start("Checking the key shares");
    for key in old.threshold_keys() {
        let hash = key.public_key_hash;
        // `false` only lists the shares, without deleting old ones.
        let shares = node.shares(false).await?;
        let resplit = format!(
            "run `{}` on the offline computer, and import the new shares",
            resplit_command(shares.keys().copied())
        );

        for report in node.key_status(&[hash]).await? {
            let held_shares = shares
                .get(&report.node)
                .and_then(|response| response.as_ref().ok()?.holdings.get(&hash));
            let has_full_key = match held_shares {
                Some(held_shares) => held_shares.has_whole_key,
                // A node reports this property only for a key that is in one of its keystores.
                None => report.keys.iter().any(|key| key.deterministic.is_some()),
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

fn check_local_share(config: &Config, key: &ExportedKey, resplit: &str) -> Result<()> {
    let hash = key.public_key_hash;
    let share = share_file::read_from_keystores(&config.keystores)
        .map(|(_, share)| share)
        .filter(|share| share.key() == hash)
        .last();
    let (Some(share), Some(splits)) = (share, &key.splits) else {
        return Ok(());
    };

    if splits.is_retired(&share) {
        let next_number = match &splits.newest {
            Some(newest) => newest.number.saturating_add(1),
            None => 1,
        };
        return Err(ExitError::failed(format!(
            "this node's share of {hash} is from a retired split, so nothing was changed; \
             {resplit}. If you use an older copy of the full key, add `--number {next_number}`"
        )));
    }

    if share.split.is_some() && share.split == splits.newest {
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

    user::on_own_thread(|| {
        user::become_owner(config)?;
        ThresholdKeys::update(config, |records| {
            for key in &keys {
                let splits = &mut records.0.entry(key.public_key_hash).or_default().splits;
                splits.merge(key.splits.clone().unwrap_or_default(), &key.public_key);
            }
        })
    })?;

    node.reload(false).await?;
    Ok(())
}
