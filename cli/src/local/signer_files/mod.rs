//! Reads the files of another signer on this machine.

use std::path::Path;
use std::time::{Duration, SystemTime};

use node::input::{self, EXPORT_BYTES_MAX};
use tezos::printed::shell;
use tezos::{ChainId, Kind};

use crate::migrate::all;
use crate::migrate::octez::{FILES, kind_of};
use crate::migrate::octez_baker::chain_of;

/// How long a file must not have changed. A signer that runs writes several times a minute.
const IDLE_TIME_MIN: Duration = Duration::from_secs(60);

/// What writes the files of a signer.
pub(crate) const SIGNER: &str = "the old signer";

/// The content of a file.
#[derive(Clone, Debug)]
pub(crate) struct SignerFile {
    /// Its path, for messages.
    pub(crate) name: String,
    /// Its content.
    pub(crate) text: String,
    changed: SystemTime,
}

impl SignerFile {
    /// Reads an exported file, or one that another signer wrote.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let name = path.display().to_string();
        let unreadable = |error| format!("{name}: cannot be read: {}", input::with_advice(&error));
        std::fs::metadata(path).map_err(unreadable)?;
        let text = input::file(path, EXPORT_BYTES_MAX)?;
        let json = input::json(&text).map_err(|what| format!("{name}: {what}"))?;
        // After reading, to notice a change meanwhile.
        let changed = std::fs::metadata(path)
            .and_then(|metadata| metadata.modified())
            .map_err(unreadable)?;
        Ok(Self {
            text: json.to_owned(),
            changed,
            name,
        })
    }

    /// Returns how many seconds ago it was changed.
    pub(crate) fn age_s(&self, now: SystemTime) -> u64 {
        now.duration_since(self.changed)
            .unwrap_or_default()
            .as_secs()
    }

    /// Checks that its program, the old signer or the baker, no longer writes this file.
    pub(crate) fn check_not_in_use(self, program: &str, now: SystemTime) -> Result<Self, String> {
        let name = &self.name;
        let changed = match now.duration_since(self.changed) {
            Ok(age) if age >= IDLE_TIME_MIN => return Ok(self),
            Ok(age) => format!("{} seconds ago", age.as_secs()),
            Err(_) => "in the future, by this machine's clock".to_owned(),
        };
        let touch = match now < self.changed {
            true => format!("run `touch {}`, ", shell(name)),
            false => String::new(),
        };
        Err(format!(
            "{name}: changed {changed}, so {program} may still run. Stop it, {touch}wait a minute, and try again. A copy \
             must be made after it has stopped"
        ))
    }
}

/// Returns the time, to compare it with that of a file.
#[expect(
    clippy::disallowed_methods,
    reason = "it may refuse a file of a signer that still runs, and allows nothing"
)]
pub(crate) fn now() -> SystemTime {
    SystemTime::now()
}

/// Reads octez-signer's files: a base directory, or one file.
pub(crate) fn of_octez(path: &Path, now: SystemTime) -> Result<Vec<(Kind, SignerFile)>, String> {
    let no_watermarks = |what: &str| format!("{}: {what}", path.display());
    if path.is_file() {
        let name = path.file_name().and_then(|name| name.to_str());
        let kind = name.and_then(kind_of).ok_or_else(|| {
            no_watermarks(
                "is not one of octez-signer's *_high_watermarks; use a file with its original name",
            )
        })?;
        return read_all([(kind, path.to_owned())], SIGNER, now);
    }
    let there = FILES.iter().filter(|(name, _)| exists(&path.join(name)));
    let there: Vec<(&str, Kind)> = there.copied().collect();
    // Octez v23 renamed two files and left the old ones. Beside a new name, an old file without its
    // successor is outdated, so its kind counts as missing.
    let renamed = there.iter().any(|(name, _)| is_renamed(name));
    let has_newer = |kind: Kind| {
        let newer = |(name, of): &(&str, Kind)| *of == kind && !is_old(name);
        there.iter().any(newer)
    };
    let files: Vec<_> = there
        .iter()
        .filter(|(name, kind)| !renamed || !is_old(name) || has_newer(*kind))
        .map(|(name, kind)| (*kind, path.join(name)))
        .collect();
    if !exists(path) {
        return Err(no_watermarks("does not exist"));
    }
    if files.is_empty() {
        return Err(no_watermarks(
            "has no *_high_watermarks; use octez-signer's base directory (its --base-dir, by default ~/.tezos-signer). \
             If octez-signer ran without --check-high-watermark, it has none: use those of the baker, \
             `--watermarks octez-baker:~tezos/.tezos-client`, or `--head http://127.0.0.1:8732`",
        ));
    }
    read_all(files, SIGNER, now)
}

/// Reads octez-baker's files: the directory of its wallet, or one file.
pub(crate) fn of_octez_baker(
    path: &Path,
    now: SystemTime,
) -> Result<Vec<(ChainId, SignerFile)>, String> {
    let paths = match path.is_file() {
        true => vec![path.to_owned()],
        false => listed(path)?,
    };
    let files = paths.into_iter().filter_map(|path| {
        let chain = chain_of(path.file_name()?.to_str()?)?;
        Some((chain, path))
    });
    let files: Vec<_> = files.collect();
    if files.is_empty() {
        return Err(format!(
            "{}: found no file with a name such as NetXdQprcVkpa_highwatermarks; use the wallet of octez-baker (its --base-dir, by default \
             ~/.tezos-client of its user)",
            path.display()
        ));
    }
    read_all(files, "the baker", now)
}

/// Reads the files of a table that was exported into a directory.
pub(crate) fn of_table(path: &Path) -> Result<Vec<SignerFile>, String> {
    // AWS puts a list of the files beside them.
    let data = path.join("data");
    let mut paths = listed(if data.is_dir() { &data } else { path })?;
    paths.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        path.is_file() && !name.starts_with("manifest") && !name.starts_with('_')
    });
    match paths.is_empty() {
        true => Err(format!("{}: has no exported files", path.display())),
        false => all(paths.iter().map(|path| SignerFile::read(path))),
    }
}

/// Returns whether a path exists, also as a broken link. Only a file that is certainly absent may be
/// ignored.
pub(crate) fn exists(path: &Path) -> bool {
    let looked = path.symlink_metadata();
    !looked.is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
}

/// Returns whether only octez-signer before v23 writes this name.
fn is_old(name: &str) -> bool {
    name.contains("endorsement")
}

/// Returns whether only octez-signer since v23 writes this name.
fn is_renamed(name: &str) -> bool {
    name.contains("attestation")
}

/// Reads Signatory's files: a base directory, its `watermark_v2`, or one file.
pub(crate) fn of_signatory(
    path: &Path,
    now: SystemTime,
) -> Result<Vec<(ChainId, SignerFile)>, String> {
    let no_watermarks = |path: &Path, what: &str| format!("{}: {what}", path.display());
    let has = |name: &str| path.join(name).is_dir();
    let paths = match path.is_file() {
        true => vec![path.to_owned()],
        false if has("watermark_v2") => listed(&path.join("watermark_v2"))?,
        false if has("watermark_v1") || has("watermark") => {
            return Err(no_watermarks(
                path,
                "has high watermarks only in an old format; start a current version of Signatory once to convert them, \
                 then stop it",
            ));
        }
        false => listed(path)?,
    };
    let json = paths
        .into_iter()
        .filter(|path| path.extension().is_some_and(|ending| ending == "json"));
    let mut files = Vec::new();
    for path in json {
        let chain = path
            .file_stem()
            .and_then(|name| name.to_str())
            .and_then(|name| name.parse::<ChainId>().ok());
        let chain = chain.ok_or_else(|| {
            no_watermarks(
                &path,
                "is not named after a chain, like NetXdQprcVkpaWU.json",
            )
        })?;
        files.push((chain, path));
    }
    if files.is_empty() {
        return Err(no_watermarks(
            path,
            "has no watermark_v2 with a file for each chain; use Signatory's base_dir. If its watermark backend is aws, \
             export its DynamoDB table and use `dynamodb:PATH`",
        ));
    }
    read_all(files, SIGNER, now)
}

/// Returns the sorted paths in a directory.
pub(crate) fn listed(directory: &Path) -> Result<Vec<std::path::PathBuf>, String> {
    let failed = |error: std::io::Error| {
        format!(
            "{}: cannot be listed: {}",
            directory.display(),
            input::with_advice(&error)
        )
    };
    let entries = std::fs::read_dir(directory).map_err(failed)?;
    let paths = entries.map(|entry| entry.map(|entry| entry.path()));
    let mut paths: Vec<_> = paths.collect::<Result<_, _>>().map_err(failed)?;
    paths.sort();
    Ok(paths)
}

fn read_all<T>(
    files: impl IntoIterator<Item = (T, std::path::PathBuf)>,
    program: &str,
    now: SystemTime,
) -> Result<Vec<(T, SignerFile)>, String> {
    all(files.into_iter().map(|(what, path)| {
        let file = SignerFile::read(&path)?.check_not_in_use(program, now)?;
        Ok((what, file))
    }))
}

#[cfg(test)]
mod tests;
