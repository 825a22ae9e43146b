//! Exports high watermarks from a stopped node's disk, and for octez-signer.

use std::collections::BTreeMap;
use std::path::Path;

use node::admin::WatermarkExport;
use node::exit::ExitError;
use node::keys::shared_keys::SharedKeys;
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
    let export = recovery::export_disk(&DataDir::open(data_dir, None)?)?;
    Ok(export.with_shared(&SharedKeys::of_disk(data_dir)?))
}

pub(crate) fn write_octez_files(export: &WatermarkExport, dir: &Path) -> Result<()> {
    let failed = |what: String| ExitError::failed(format!("{what}\nnothing was written"));
    let mut present = BTreeMap::new();
    for (name, _) in octez::FILES {
        let path = dir.join(name);
        user::check_links(&path)?;
        if exists(&path) {
            let file = SignerFile::read(&path).map_err(failed)?;
            present.insert(name, file);
        }
    }
    let texts = present
        .iter()
        .map(|(name, file)| (*name, file.text.clone()));
    let files = octez::files(&export.keys, &texts.collect()).map_err(failed)?;
    // A signer that still runs would overwrite the files.
    for (name, _) in &files {
        if let Some(present) = present.remove(name) {
            present.check_not_in_use(SIGNER, now()).map_err(failed)?;
        }
    }
    disk::create_dir(dir).map_err(ExitError::io)?;
    for (name, text) in &files {
        let path = dir.join(name);
        disk::write_atomically(&path, &[text.as_bytes()]).map_err(ExitError::io)?;
        output::line(&format!("wrote {}", path.display()));
    }

    Ok(())
}

/// Checks that another signer may continue from these watermarks.
pub(crate) fn check_final(export: &WatermarkExport, include_enabled: bool) -> Result<()> {
    if !export.confirmed {
        return Err(ExitError::failed(
            "no majority confirmed that these are the highest watermarks, so another signer could \
                 sign twice; check `quorate cluster status`, then try again",
        ));
    }
    let enabled = export.keys.iter().filter(|key| key.enrolled.enabled);
    let enabled: Vec<String> = enabled.map(|key| key.public_key_hash.to_string()).collect();
    if enabled.is_empty() {
        return Ok(());
    }
    let keys = enabled.join(", ");
    if include_enabled {
        output::warning(&format!(
            "still enabled: {keys}. Never start another signer with these files"
        ));
        return Ok(());
    }
    Err(ExitError::failed(format!(
        "still enabled: {keys}. Another signer could sign what this cluster signs after the export; \
             run `quorate key disable` for each key until it says `done`, then export again"
    )))
}

/// Keeps only the `wanted` keys, or all of them if none is named.
pub(crate) fn select(export: &mut WatermarkExport, wanted: &[PublicKeyHash]) -> Result<()> {
    let is_enrolled = |hash: &&PublicKeyHash| {
        let mut keys = export.keys.iter();
        keys.any(|key| key.public_key_hash == **hash)
    };
    if let Some(unknown) = wanted.iter().find(|key| !is_enrolled(key)) {
        return Err(ExitError::failed(format!(
            "{unknown} is not enrolled; see `quorate key list`"
        )));
    }
    if !wanted.is_empty() {
        export
            .keys
            .retain(|key| wanted.contains(&key.public_key_hash));
    }
    Ok(())
}
