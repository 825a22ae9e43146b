//! Writes and reads backups, which contain the signing policies and high watermarks but no secrets.

use std::path::{Path, PathBuf};

use node::admin::{BackupKind, EXPORT_FORMAT, WatermarkExport};
use node::exit::ExitError;
use raft_store::disk;
use rules::command::OperatorCommand;
use rules::state::Policy;
use serde_json::Value;
use tezos::sanitize;

use crate::local::machine::{Machine, systemctl};
use crate::local::signer_files::{SignerFile, list_dir};
use crate::local::{AdminClient, user};
use crate::recovery::OldCluster;
use crate::ui::{Progress, output};
use crate::{Result, migrate};

/// How many backups to keep on a machine without the backup service.
const KEEP: usize = 30;

/// Backs up the running node. A failure is only a warning, because `quorate check` keeps reporting
/// the missing backup.
pub(crate) async fn back_up(machine: &Machine) {
    if let Err(error) = try_back_up(machine).await {
        output::warning(&format!("could not back up the watermarks: {error}"));
    }
}

async fn try_back_up(machine: &Machine) -> Result<()> {
    let _progress = Progress::start("Backing up the watermarks");
    if machine.is_service() {
        systemctl("start quorate-backup")?;
        return Ok(());
    }

    let node = machine.admin_client()?;
    let export = node.watermarks().await?;
    let dir = machine.path_in_config_dir("backups");
    write(&export, &dir)?;
    prune(&export, &dir, KEEP)?;

    // The backup is usable even if there is no quorum to record it.
    record(&node, &export).await.ok();
    Ok(())
}

/// Writes a backup into a directory, and returns its path.
pub(crate) fn write(export: &WatermarkExport, dir: &Path) -> Result<PathBuf> {
    user::check_links(dir)?;
    disk::create_dir(dir)?;
    Ok(export.write_into(dir, BackupKind::Requested)?)
}

/// Tells the cluster about a backup, so that its status shows it.
pub(crate) async fn record(node: &AdminClient, export: &WatermarkExport) -> Result<()> {
    let entry = export.applied;
    node.propose(OperatorCommand::BackedUp { entry }).await?;
    Ok(())
}

/// Deletes all but the newest backups of the node that made this export.
pub(crate) fn prune(export: &WatermarkExport, dir: &Path, keep: usize) -> Result<()> {
    for (kind, keep) in [(BackupKind::Requested, keep), (BackupKind::AfterChange, 1)] {
        export.prune(dir, kind, keep)?;
    }
    Ok(())
}

/// Reads backups and directories of backups, and combines what they say about their cluster.
pub(crate) fn read(paths: &[PathBuf]) -> Result<OldCluster> {
    OldCluster::new(read_each(paths)?)
}

/// Reads backups and directories of backups, without combining them.
pub(crate) fn read_each(paths: &[PathBuf]) -> Result<Vec<WatermarkExport>> {
    list_files(paths)?
        .iter()
        .map(|file| read_file(file))
        .collect()
}

/// Leaves out the backups that a working cluster has written itself, unless there are no others.
///
/// A new cluster writes one as soon as it has a key, possibly beside those that it's recovering
/// from. That must not keep the same command from finishing an interrupted recovery.
pub(crate) async fn without_own(paths: &[PathBuf], node: &AdminClient) -> Result<Vec<PathBuf>> {
    let own_cluster = match node.status().await {
        Ok(status) if status.fault_tolerance.is_some() => status.facts.cluster_id,
        Ok(_) | Err(_) => return Ok(paths.to_vec()),
    };

    let mut others = Vec::new();
    for file in list_files(paths)? {
        if Some(read_file(&file)?.cluster_id) != own_cluster {
            others.push(file);
        }
    }
    if others.is_empty() {
        return Ok(paths.to_vec());
    }
    Ok(others)
}

fn list_files(paths: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in paths {
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }

        let mut backups = list_dir(path).map_err(ExitError::failed)?;
        backups.retain(|file| {
            file.extension()
                .is_some_and(|extension| extension == "json")
        });
        if backups.is_empty() {
            return Err(ExitError::failed(format!(
                "no backups found in {}; pass the directory that contains the .json files",
                path.display()
            )));
        }
        files.extend(backups);
    }
    Ok(files)
}

fn read_file(path: &Path) -> Result<WatermarkExport> {
    let file = SignerFile::read(path).map_err(ExitError::failed)?;
    let problem = match serde_json::from_str::<WatermarkExport>(&file.text) {
        Ok(export) if export.format == EXPORT_FORMAT => return Ok(export),
        Ok(export) => format!(
            "unsupported backup format {}; use the version of Quorate that wrote it",
            export.format
        ),
        Err(error) => diagnose(&file, &error),
    };
    Err(ExitError::failed(format!("{}: {problem}", path.display())))
}

/// Explains why a file doesn't parse as a backup.
fn diagnose(file: &SignerFile, error: &serde_json::Error) -> String {
    // An unrelated file could contain a secret, so we don't repeat the parser's message for it.
    if migrate::quorate::Backup::parse(&file.name, &file.text).is_err() {
        return format!(
            "not a Quorate backup (invalid at line {} column {}); leave this file out",
            error.line(),
            error.column()
        );
    }

    let problem = match find_invalid_policy(&file.text) {
        Some(problem) => problem,
        // Every policy has a role, so a backup without any role predates the export of policies.
        None if file.text.contains("\"role\"") => error.to_string(),
        None => {
            return format!(
                "this backup is from an earlier version and contains no signing policies. Shut \
                 down all old nodes permanently, then run `quorate key enroll KEY --role ROLE \
                 --watermarks {} --head http://127.0.0.1:8732` for each key",
                sanitize::shell_quote(format!("quorate:{}", file.name))
            );
        }
    };
    format!(
        "{}; correct that, or use another backup",
        sanitize::single_line(&problem)
    )
}

/// Parses each policy separately, because the error for a whole backup doesn't name the field.
fn find_invalid_policy(text: &str) -> Option<String> {
    let backup: Value = serde_json::from_str(text).ok()?;
    let error = backup
        .get("keys")?
        .as_array()?
        .iter()
        .filter(|key| key.get("role").is_some())
        .find_map(|key| serde_path_to_error::deserialize::<_, Policy>(key).err())?;

    Some(format!(
        "the field `{}` of a key is invalid: {}",
        error.path(),
        error.inner()
    ))
}
