//! Writes and reads backups of the policies and high watermarks.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use node::admin::{EXPORT_FORMAT, WatermarkExport};
use node::exit::ExitError;
use raft_store::disk;
use rules::command::OperatorCommand;
use rules::state::Policy;
use serde_json::Value;
use tezos::printed::{line, shell};

use crate::local::machine::{Machine, systemctl};
use crate::local::signer_files::{SignerFile, listed};
use crate::local::{AdminClient, user};
use crate::recovery::OldCluster;
use crate::ui::output;
use crate::{Result, migrate};

/// How many backups to keep on a machine without the backup service.
const KEEP: usize = 30;

/// Backs up the running node. A failure is only noted, because `quorate check` keeps reporting it.
pub(crate) async fn back_up(machine: &Machine) {
    if let Err(error) = try_back_up(machine).await {
        output::note(&format!("There is no backup yet: {error}"));
    }
}

async fn try_back_up(machine: &Machine) -> Result<()> {
    if machine.is_service() {
        return systemctl("start quorate-backup").map(drop);
    }

    let node = machine.node()?;
    let export = node.watermarks().await?;
    let dir = machine.beside("backups");
    write(&export, &dir)?;
    prune(&export, &dir, KEEP)?;

    // The backup is usable even if there is no quorum to record it.
    record(&node, &export).await.ok();
    Ok(())
}

/// Writes a backup into a directory, and returns its path.
pub(crate) fn write(export: &WatermarkExport, dir: &Path) -> Result<PathBuf> {
    user::check_links(dir)?;
    disk::create_dir(dir).map_err(ExitError::io)?;
    export.write_into(dir).map_err(ExitError::io)
}

/// Tells the cluster about a backup, so that its status shows it.
pub(crate) async fn record(node: &AdminClient, export: &WatermarkExport) -> Result<()> {
    let entry = export.applied;
    node.propose(OperatorCommand::BackedUp { entry }).await?;
    Ok(())
}

/// Deletes all but the newest backups of the node that made this export.
pub(crate) fn prune(export: &WatermarkExport, dir: &Path, keep: usize) -> Result<()> {
    let mut backups = listed(dir).map_err(ExitError::io)?;
    backups.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with(&export.prefix()) && name.ends_with(".json")
    });
    // The new one always stays.
    let old = backups.len().saturating_sub(keep.max(1));
    for path in backups.iter().take(old) {
        fs::remove_file(path).map_err(ExitError::io)?;
    }
    Ok(())
}

/// Reads backups.
pub(crate) fn read(files: &[PathBuf]) -> Result<OldCluster> {
    OldCluster::new(read_each(files)?)
}

/// Reads backups and directories of them, without combining them.
pub(crate) fn read_each(files: &[PathBuf]) -> Result<Vec<WatermarkExport>> {
    let mut all = Vec::new();
    for path in files {
        let inside = fs::read_dir(path).map(|dir| dir.flatten().map(|file| file.path()));
        match inside.map(|it| {
            Vec::from_iter(it.filter(|file| file.extension().is_some_and(|it| it == "json")))
        }) {
            Ok(found) if found.is_empty() => {
                return Err(ExitError::failed(format!(
                    "{} has no backup; name the directory that contains the .json files",
                    path.display()
                )));
            }
            Ok(found) => all.extend(BTreeSet::from_iter(found)),
            Err(_file) => all.push(path.clone()),
        }
    }
    let exports = all.iter().map(|file| {
        let failed = |what: String| ExitError::failed(format!("{}: {what}", file.display()));
        let SignerFile { name, text, .. } = SignerFile::read(file).map_err(ExitError::failed)?;
        let export: WatermarkExport = serde_json::from_str(&text).map_err(|error| {
            failed(match migrate::quorate::Backup::parse(&name, &text) {
                Ok(_) if let Some(wrong) = wrong_policy(&text) => {
                    format!("{wrong}; correct that, or use another backup")
                }
                Ok(_) if text.contains("\"role\"") => {
                    format!("{}; correct that, or use another backup", line(&error.to_string()))
                }
                Ok(_) => format!(
                    "this backup of an earlier version does not say what the keys may sign; switch off all old nodes \
                     permanently, then run `quorate key enroll KEY --role ROLE --watermarks {} --head \
                     http://127.0.0.1:8732` for each key",
                    shell(format!("quorate:{name}"))
                ),
                Err(_) => {
                    let (line, column) = (error.line(), error.column());
                    format!("not a backup of Quorate: wrong at line {line} column {column}; leave this file out")
                }
            })
        })?;
        if export.format != EXPORT_FORMAT {
            let format = export.format;
            let what = format!("it has format {format}; use the version that wrote it");
            return Err(failed(what));
        }
        Ok(export)
    });
    exports.collect()
}

/// Names the field in the policy of a key that cannot be read. The error of a whole backup does not.
fn wrong_policy(text: &str) -> Option<String> {
    let backup: Value = serde_json::from_str(text).ok()?;
    let mut keys = backup
        .get("keys")?
        .as_array()?
        .iter()
        .filter(|key| key.get("role").is_some());
    let error = keys.find_map(|key| serde_path_to_error::deserialize::<_, Policy>(key).err())?;
    Some(line(&format!(
        "the field `{}` of a key is wrong: {}",
        error.path(),
        error.inner()
    )))
}
