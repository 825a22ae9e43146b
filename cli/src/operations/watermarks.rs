//! Exports high watermarks from a stopped node's disk, and converts them for octez-signer.

use std::collections::BTreeMap;
use std::path::Path;

use node::admin::WatermarkExport;
use node::exit::ExitError;
use node::facts::load_names;
use node::keys::threshold_keys::ThresholdKeys;
use raft_store::data_dir::DataDir;
use raft_store::disk;
use tezos::PublicKeyHash;

use crate::local::signer_files::{SIGNER, SignerFile, exists, now};
use crate::local::user;
use crate::migrate::octez;
use crate::ui::output;
use crate::{Result, recovery};

/// Exports the disk of a stopped node. The calling thread permanently becomes that node's user.
pub(crate) fn export_disk(data_dir: &Path) -> Result<WatermarkExport> {
    user::become_owner_of(data_dir)?;
    // We don't have that node's configuration, so we can't locate a mirror of its rollback guard.
    let mut export = recovery::stopped_node::export_disk(&DataDir::open(data_dir, None)?)?;
    export.names = load_names(data_dir);
    Ok(export.with_threshold_records(&ThresholdKeys::load_from_data_dir(data_dir)?))
}

/// Merges the watermarks into the files in octez-signer's base directory.
pub(crate) fn write_octez_files(export: &WatermarkExport, dir: &Path) -> Result<()> {
    let mut existing = BTreeMap::new();
    for (name, _) in octez::FILES {
        let path = dir.join(name);
        user::check_links(&path)?;
        if exists(&path) {
            existing.insert(name, SignerFile::read(&path).map_err(nothing_written)?);
        }
    }

    let texts = existing
        .iter()
        .map(|(name, file)| (*name, file.text.clone()))
        .collect();
    let merged = octez::files(&export.keys, &texts).map_err(nothing_written)?;

    // A signer that is still running would overwrite our changes.
    for (name, _) in &merged {
        if let Some(file) = existing.remove(name) {
            file.check_not_in_use(SIGNER, now())
                .map_err(nothing_written)?;
        }
    }

    disk::create_dir(dir)?;
    for (name, text) in &merged {
        let path = dir.join(name);
        disk::write_atomically(&path, &[text.as_bytes()])?;
        output::line(&format!("wrote {}", path.display()));
    }
    Ok(())
}

fn nothing_written(reason: String) -> ExitError {
    ExitError::failed(format!("{reason}\nnothing was written"))
}

/// Checks that another signer can safely continue from these watermarks.
pub(crate) fn check_final(export: &WatermarkExport, include_enabled: bool) -> Result<()> {
    if !export.confirmed {
        return Err(ExitError::failed(
            "no quorum confirmed that these watermarks are current, so another signer could double \
             sign with them; check `quorate status`, then try again",
        ));
    }

    let enabled: Vec<_> = export
        .keys
        .iter()
        .filter(|key| key.enrolled.enabled)
        .map(|key| key.public_key_hash.to_string())
        .collect();
    if enabled.is_empty() {
        return Ok(());
    }

    let keys = enabled.join(", ");
    if include_enabled {
        output::warning(&format!(
            "still enabled: {keys}. Never start another signer with these files, because it could \
             double sign"
        ));
        return Ok(());
    }
    Err(ExitError::failed(format!(
        "still enabled: {keys}. The cluster can keep signing after the export, so another signer \
         could double sign. Run `quorate key disable` for each key until it says `done`, then \
         export again"
    )))
}

/// Keeps only the `wanted` keys, or all of them if none is named.
pub(crate) fn select(export: &mut WatermarkExport, wanted: &[PublicKeyHash]) -> Result<()> {
    if wanted.is_empty() {
        return Ok(());
    }

    for hash in wanted {
        if !export.keys.iter().any(|key| key.public_key_hash == *hash) {
            return Err(ExitError::failed(format!(
                "{hash} is not enrolled; see `quorate key list`"
            )));
        }
    }

    export
        .keys
        .retain(|key| wanted.contains(&key.public_key_hash));
    Ok(())
}
