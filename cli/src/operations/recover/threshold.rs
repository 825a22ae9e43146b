//! Keeps a shared key shared in a recovery, and its retired splits retired.

use node::config::Config;
use node::exit::ExitError;
use node::keys::share::split_again;
use node::keys::share_file;
use node::keys::shared_keys::SharedKeys;

use crate::Result;
use crate::local::{AdminClient, user};
use crate::recovery::OldCluster;
use crate::ui::output;

/// Checks that no node has the whole key of a shared one, and that this node has no retired share.
pub(crate) async fn check(config: &Config, node: &AdminClient, old: &OldCluster) -> Result<()> {
    for key in old.shared() {
        let (hash, shares) = (key.public_key_hash, node.shares(false).await?);
        let split = format!(
            "on the offline computer, run `{}`, and import the new shares",
            split_again(shares.keys().copied())
        );
        for status in node.key_status(&[hash]).await? {
            let holding = shares
                .get(&status.node)
                .and_then(|it| it.as_ref().ok()?.holdings.get(&hash));
            if holding.map_or_else(
                || status.keys.iter().any(|it| it.deterministic.is_some()),
                |it| it.has_whole_key,
            ) {
                return Err(ExitError::failed(format!(
                    "{hash} is shared, and node {} has its whole key, so nothing was changed. Run `quorate key delete \
                     {hash}` there. Then, {split}",
                    status.node
                )));
            }
        }
        let own = share_file::stored(&config.keystores)
            .filter(|(_, share)| share.key() == hash)
            .last();
        let Some(((_, own), splits)) = own.zip(key.splits.as_ref()) else {
            continue;
        };
        if splits.retires(&own) {
            let next = splits
                .newest
                .as_ref()
                .map_or(1, |newest| newest.number.saturating_add(1));
            return Err(ExitError::failed(format!(
                "the share of {hash} here is of a retired split, so nothing was changed; {split}. With an older copy \
                 of the whole key, add `--number {next}`"
            )));
        } else if own.split.is_some() && own.split == splits.newest {
            output::danger(&format!(
                "the shares of {hash} fit those on the lost disks. Soon, {split}"
            ));
        }
    }
    Ok(())
}

/// Gives this node what the backups know of shared keys. It tells the others.
pub(crate) async fn remember(config: &Config, node: &AdminClient, old: &OldCluster) -> Result<()> {
    let shared = || old.keys.values().filter(|key| key.shared);
    if shared().next().is_none() {
        return Ok(());
    }
    let store = || {
        user::become_owner(config)?;
        SharedKeys::update(config, |records| {
            for key in shared() {
                let splits = &mut records.0.entry(key.public_key_hash).or_default().splits;
                splits.merge(key.splits.clone().unwrap_or_default(), &key.public_key);
            }
        })
    };
    user::on_own_thread(store)?;
    node.reload(false).await.map(drop)
}
