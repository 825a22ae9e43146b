//! Locates and reads another signer's watermark files, which [`crate::migrate`] then parses.
//!
//! A recently modified file is refused, because its signer may still be running and signing above
//! the watermarks that we would import.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use node::input::{self, EXPORT_BYTES_MAX};
use tezos::sanitize::shell_quote;
use tezos::{ChainId, Kind};

use crate::migrate::collect_all_errors;
use crate::migrate::octez::{FILES, kind_of};
use crate::migrate::octez_baker::chain_of;

/// How long a file must have been unchanged. An active signer writes several times a minute.
const IDLE_TIME_MIN: Duration = Duration::from_mins(1);

/// How messages refer to the program that wrote a signer's files.
pub(crate) const SIGNER: &str = "the old signer";

#[derive(Clone, Debug)]
pub(crate) struct SignerFile {
    /// The path, for use in messages.
    pub(crate) name: String,
    pub(crate) text: String,
    modified: SystemTime,
}

impl SignerFile {
    /// Reads a JSON file, without checking whether it's still in use.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let name = path.display().to_string();
        let text =
            input::read_text_file(path, EXPORT_BYTES_MAX).map_err(|error| error.with_advice())?;
        let json = input::extract_json(&text).map_err(|error| format!("{name}: {error}"))?;

        // Get the time after reading, so that we notice a concurrent write.
        let modified = fs::metadata(path)
            .and_then(|metadata| metadata.modified())
            .map_err(|error| format!("{name}: cannot be read: {error}"))?;
        Ok(Self {
            text: json.to_owned(),
            modified,
            name,
        })
    }

    /// Returns the number of seconds since the file was modified.
    pub(crate) fn age_s(&self, now: SystemTime) -> u64 {
        now.duration_since(self.modified)
            .unwrap_or_default()
            .as_secs()
    }

    /// Checks that `program`, the old signer or the baker, has stopped writing to the file.
    pub(crate) fn check_not_in_use(self, program: &str, now: SystemTime) -> Result<Self, String> {
        let name = &self.name;
        let problem = match now.duration_since(self.modified) {
            Ok(age) if age >= IDLE_TIME_MIN => return Ok(self),
            Ok(age) => format!(
                "changed {} seconds ago, so {program} may still be running. Stop it",
                age.as_secs()
            ),
            Err(_) => format!(
                "its modification time is in the future, so {program} may still be running. Stop \
                 it, run `touch {}`",
                shell_quote(name)
            ),
        };

        Err(format!(
            "{name}: {problem}, wait a minute, and try again. If you use a copy of the file, make \
             it after {program} has stopped"
        ))
    }
}

/// Returns the wall-clock time, for comparison with modification times.
#[expect(
    clippy::disallowed_methods,
    reason = "the time can cause a file to be refused, but never authorizes a signature"
)]
pub(crate) fn now() -> SystemTime {
    SystemTime::now()
}

/// Reads octez-signer's watermarks, given its base directory or a single file.
pub(crate) fn read_octez_signer(
    path: &Path,
    now: SystemTime,
) -> Result<Vec<(Kind, SignerFile)>, String> {
    if path.is_file() {
        let Some(kind) = path.file_name().and_then(|name| kind_of(name.to_str()?)) else {
            return Err(format!(
                "{} is not one of octez-signer's *_high_watermarks files; keep the original file \
                 name, because it identifies the message type",
                path.display()
            ));
        };
        return read_all([(kind, path.to_owned())], SIGNER, now);
    }
    if !exists(path) {
        return Err(format!("{} does not exist", path.display()));
    }

    let files = octez_files(path);
    if files.is_empty() {
        return Err(format!(
            "{} has no *_high_watermarks files; use octez-signer's --base-dir (by default \
             ~/.tezos-signer). If octez-signer ran without --check-high-watermark, it kept no \
             watermarks, so use `--watermarks octez-baker:~tezos/.tezos-client` or \
             `--head http://127.0.0.1:8732` instead",
            path.display()
        ));
    }
    read_all(files, SIGNER, now)
}

fn octez_files(dir: &Path) -> Vec<(Kind, PathBuf)> {
    let mut files: Vec<(&str, Kind)> = FILES
        .into_iter()
        .filter(|(name, _)| exists(&dir.join(name)))
        .collect();

    // Octez v23 switched from "endorsement" to "attestation" in two file names, and left the old
    // files behind. Once a signer has been upgraded, an old file is stale and can't stand in for
    // its successor, so we treat that message type as missing.
    let was_upgraded = files.iter().any(|(name, _)| name.contains("attestation"));
    if was_upgraded {
        let current_kinds: Vec<Kind> = files
            .iter()
            .filter(|(name, _)| !name.contains("endorsement"))
            .map(|(_, kind)| *kind)
            .collect();
        files.retain(|(_, kind)| current_kinds.contains(kind));
    }

    files
        .into_iter()
        .map(|(name, kind)| (kind, dir.join(name)))
        .collect()
}

/// Reads octez-baker's watermarks, given its base directory or a single file.
pub(crate) fn read_octez_baker(
    path: &Path,
    now: SystemTime,
) -> Result<Vec<(ChainId, SignerFile)>, String> {
    let paths = if path.is_file() {
        vec![path.to_owned()]
    } else {
        list_dir(path)?
    };
    let files: Vec<_> = paths
        .into_iter()
        .filter_map(|path| {
            let chain = chain_of(path.file_name()?.to_str()?)?;
            Some((chain, path))
        })
        .collect();

    if files.is_empty() {
        return Err(format!(
            "{}: found no file with a name such as NetXdQprcVkpa_highwatermarks; use \
             octez-baker's --base-dir (by default .tezos-client in its user's home directory)",
            path.display()
        ));
    }
    read_all(files, "the baker", now)
}

/// Reads a DynamoDB table that was exported to a directory. Recent files are accepted, because
/// their age shows when the export was made, not when the signer last wrote to the table.
pub(crate) fn read_dynamodb_export(path: &Path) -> Result<Vec<SignerFile>, String> {
    // An export to S3 keeps the rows in `data`, and adds manifests and marker files.
    let data = path.join("data");
    let mut paths = list_dir(if data.is_dir() { &data } else { path })?;
    paths.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        path.is_file() && !name.starts_with("manifest") && !name.starts_with('_')
    });

    if paths.is_empty() {
        return Err(format!("{} has no exported files", path.display()));
    }
    collect_all_errors(paths.iter().map(|path| SignerFile::read(path)))
}

/// Reads Signatory's watermarks, given its base directory, its `watermark_v2` or a single file.
pub(crate) fn read_signatory(
    path: &Path,
    now: SystemTime,
) -> Result<Vec<(ChainId, SignerFile)>, String> {
    let mut files = Vec::new();
    for file in signatory_candidates(path)? {
        if file.extension().is_none_or(|extension| extension != "json") {
            continue;
        }
        let Some(chain) = file
            .file_stem()
            .and_then(|stem| stem.to_str()?.parse().ok())
        else {
            return Err(format!(
                "{} is not named after a chain, like NetXdQprcVkpaWU.json",
                file.display()
            ));
        };
        files.push((chain, file));
    }

    if files.is_empty() {
        return Err(format!(
            "{} has no watermark_v2 directory with a file for each chain; use Signatory's \
             base_dir. If its watermark backend is `aws`, export the DynamoDB table and use \
             `dynamodb:PATH`",
            path.display()
        ));
    }
    read_all(files, SIGNER, now)
}

fn signatory_candidates(path: &Path) -> Result<Vec<PathBuf>, String> {
    if path.is_file() {
        return Ok(vec![path.to_owned()]);
    }

    let current = path.join("watermark_v2");
    if current.is_dir() {
        return list_dir(&current);
    }
    if path.join("watermark_v1").is_dir() || path.join("watermark").is_dir() {
        return Err(format!(
            "{} has high watermarks only in an old format; start a current version of Signatory \
             once to convert them, then stop it",
            path.display()
        ));
    }
    list_dir(path)
}

/// Returns `false` only if a path is definitely absent. A broken link or an inaccessible file could
/// be hiding watermarks, so it must not be skipped.
pub(crate) fn exists(path: &Path) -> bool {
    match path.symlink_metadata() {
        Ok(_) => true,
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Returns the sorted paths in a directory, without the hidden ones.
pub(crate) fn list_dir(directory: &Path) -> Result<Vec<PathBuf>, String> {
    let cannot_list = |error: io::Error| {
        format!(
            "{}: cannot be listed: {}",
            directory.display(),
            input::with_advice(&error)
        )
    };

    let mut paths = Vec::new();
    for entry in fs::read_dir(directory).map_err(cannot_list)? {
        paths.push(entry.map_err(cannot_list)?.path());
    }
    paths.retain(|path| !input::is_hidden(path));
    paths.sort();
    Ok(paths)
}

/// Reads files that must no longer be in use, keeping the label that comes with each path.
fn read_all<T>(
    files: impl IntoIterator<Item = (T, PathBuf)>,
    program: &str,
    now: SystemTime,
) -> Result<Vec<(T, SignerFile)>, String> {
    collect_all_errors(files.into_iter().map(|(label, path)| {
        let file = SignerFile::read(&path)?.check_not_in_use(program, now)?;
        Ok((label, file))
    }))
}

#[cfg(test)]
mod tests;
