//! Deletes full keys from this node, if it can sign without them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use node::admin::KeyReports;
use node::config::Config;
use node::exit::ExitError;
use node::keys::whole_key_files;
use raft_store::disk;
use status::words::and;
use tezos::PublicKeyHash;

use super::keystore;
use super::shares::ShareDistribution;
use crate::Result;
use crate::local::{AdminClient, with_node};
use crate::ui::Prompt;

pub(crate) fn run(file: &Path, keys: &[PublicKeyHash], prompt: Prompt) -> Result<()> {
    let config = keystore::become_node_user(file)?;
    with_node(file, async |node| {
        for key in keys {
            check(&config, &node, *key).await?;
        }
        Ok(())
    })?;
    let paths: Vec<_> = keys.iter().flat_map(|key| files(&config, *key)).collect();
    if !paths.is_empty() {
        let question = format!(
            "This may be the only copy of {}. Without another one, its funds are lost, and it can never be split \
             again.\nDo you have a copy that is on no node, and have you seen that it opens?",
            and(keys)
        );
        prompt.confirm(&question)?;
    }
    for path in &paths {
        let removed =
            disk::remove(path).and_then(|()| path.parent().map_or(Ok(()), disk::sync_dir));
        removed.map_err(ExitError::io)?;
    }
    with_node(file, async |node| {
        node.reload(false).await?;
        let reports = node.keys().await?;
        let left = and(keys.iter().filter(|key| has_whole(&reports, **key)));
        left.is_empty().then_some(()).ok_or_else(|| {
            ExitError::failed(format!(
                "no file here has {left}, but the node can still sign with it alone. If it is in an HSM, that may \
                 have the only copy; only if you have another one, destroy it with the tools of the HSM. Then \
                 restart the node"
            ))
        })
    })?;

    Ok(())
}

/// Returns the files with a whole key, also those of an interrupted import.
pub(crate) fn files(config: &Config, key: PublicKeyHash) -> Vec<PathBuf> {
    whole_key_files(&config.keystores)
        .filter(|(other, _)| *other == key)
        .map(|(_, path)| path)
        .collect()
}

fn has_whole(reports: &KeyReports, key: PublicKeyHash) -> bool {
    let report = reports
        .keys
        .iter()
        .find(|report| report.public_key_hash == key);
    report.is_some_and(|it| it.loaded && it.shared.as_ref().is_none_or(|it| it.has_whole_key))
}

/// Checks that this node signs as well without a whole key.
async fn check(config: &Config, node: &AdminClient, key: PublicKeyHash) -> Result<()> {
    let (me, reports) = (node.status().await?.me, node.keys().await?);
    let has_it = has_whole(&reports, key) || !files(config, key).is_empty();
    let what = match (has_it, me) {
        (false, _) if reports.keys.iter().all(|it| it.public_key_hash != key) => {
            "is not known here; see `quorate key list`".to_owned()
        }
        _ if files(config, key).is_empty() && config.devices().any(|device| device.keys.contains(&key)) => {
            "is in a device, and only its tools can delete it there; to stop using it, remove it from `keys` in node.toml".to_owned()
        }
        (true, Some(me)) if reports.enrolled(key).is_some_and(|it| it.enabled) => {
            let shares = node.shares(false).await?.into_iter().filter_map(|(id, it)| Some((id, it.ok()?)));
            let (shares, members): (BTreeMap<_, _>, _) = (shares.collect(), [].into());
            let statuses = node.key_status(&[key]).await?;
            let errors = statuses
                .iter()
                .flat_map(|status| &status.keys)
                .filter(|it| it.deterministic.is_some() && it.error.is_some());
            match ShareDistribution::new(key, &shares, &members) {
                Some(shared) if shared.can_sign(me) == Some(true) && errors.count() == 0 => return Ok(()),
                Some(_) => "is enabled, and its shares cannot sign here yet; see `quorate key check`".to_owned(),
                None => format!("is enabled; if your baker no longer needs it, run `quorate key disable {key}` first"),
            }
        }
        _ => return Ok(()),
    };
    Err(ExitError::failed(format!(
        "{key} {what}. Nothing was deleted"
    )))
}
