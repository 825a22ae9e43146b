//! Keeps a script from enrolling a key as new while a recovery has yet to restore its watermarks and
//! its stop.

use node::admin::KeyReports;
use node::config::Config;
use node::exit::ExitError;
use status::manual;
use status::phrasing::finish_recovery_advice;
use tezos::PublicKeyHash;

use super::{backups, recovery_files};
use crate::Result;
use crate::local::machine::Machine;

/// Refuses if one of these keys isn't enrolled, and may be part of an interrupted recovery.
pub(crate) fn check_can_enroll(
    config: &Config,
    reports: &KeyReports,
    keys: &[PublicKeyHash],
) -> Result<()> {
    let new_keys: Vec<_> = keys
        .iter()
        .filter(|key| reports.enrolled(**key).is_none())
        .collect();
    if new_keys.is_empty() {
        return Ok(());
    }

    let fix = if let Some(placeholder) = find_placeholder(reports) {
        finish_recovery_advice(placeholder)
    } else if reserved_keys(config)?
        .iter()
        .any(|key| new_keys.contains(&key))
    {
        format!(
            "To resume it, run `quorate recover`. If you can't, see {}.",
            manual::section("recovery", "Interrupted recoveries")
        )
    } else {
        return Ok(());
    };
    Err(ExitError::failed(format!(
        "refused: this cluster has an unfinished recovery, so a new key could be missing its \
         watermarks and its safety stop.\n{fix}\nnothing was changed"
    )))
}

/// Returns a placeholder, if any. It is replicated, so every node can tell that a recovery is
/// unfinished.
pub(crate) fn find_placeholder(reports: &KeyReports) -> Option<PublicKeyHash> {
    reports.keys.iter().find_map(|key| {
        let policy = &key.enrolled.as_ref()?.policy;
        policy
            .is_placeholder_for(&key.public_key)
            .then_some(key.public_key_hash)
    })
}

/// Returns the keys that a guided recovery on this machine must enroll itself.
fn reserved_keys(config: &Config) -> Result<Vec<PublicKeyHash>> {
    let Some(config_file) = config.file.clone() else {
        return Ok(Vec::new());
    };
    let machine = Machine { config_file };
    let files = recovery_files::pending(&machine)?;
    if files.is_empty() {
        return Ok(Vec::new());
    }

    // Scripts may enroll the enabled keys after the preflight check has refused a recovery.
    let old = backups::read(&files)?;
    if recovery_files::started_by(&machine)?.is_none() {
        return Ok(old.disabled());
    }
    Ok(old.keys.into_keys().collect())
}
