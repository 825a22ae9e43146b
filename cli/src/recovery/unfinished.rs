//! Keeps a script from enrolling a key as new while a recovery has yet to restore its watermarks and
//! its stop.

use node::admin::KeyReports;
use node::config::Config;
use node::exit::ExitError;
use tezos::PublicKeyHash;

use super::{backups, recovery_files};
use crate::Result;
use crate::keys_file::plan::to_state;
use crate::local::machine::Machine;

/// Refuses if one of these keys isn't enrolled, and may be part of an interrupted recovery.
pub(crate) fn check_can_enroll(
    config: &Config,
    reports: &KeyReports,
    keys: &[PublicKeyHash],
) -> Result<()> {
    let enrolled = to_state(reports).keys;
    let new_keys: Vec<_> = keys
        .iter()
        .filter(|key| !enrolled.contains_key(key))
        .collect();
    if new_keys.is_empty() {
        return Ok(());
    }

    // Every node can see this, even in a manual recovery. The first placeholder is disabled only once
    // all of them are enrolled.
    let has_fresh_placeholder = enrolled
        .values()
        .any(|key| key.enabled && key.is_placeholder());
    if has_fresh_placeholder
        || pending_keys(config)?
            .iter()
            .any(|key| new_keys.contains(&key))
    {
        return Err(ExitError::failed(
            "refused: this cluster has an unfinished recovery, so a new key could be missing its \
             watermarks and its safety stop.\n\
             Run the recovery command again first.\n\
             nothing was changed",
        ));
    }
    Ok(())
}

/// Returns the keys of a guided recovery that was started on this machine.
fn pending_keys(config: &Config) -> Result<Vec<PublicKeyHash>> {
    let Some(config_file) = config.file.clone() else {
        return Ok(Vec::new());
    };

    let backups = backups::read_each(&recovery_files::pending(&Machine { config_file })?)?;
    let keys = backups.iter().flat_map(|backup| &backup.keys);
    Ok(keys.map(|key| key.public_key_hash).collect())
}
