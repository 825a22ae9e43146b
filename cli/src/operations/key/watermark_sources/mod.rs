//! `--watermarks`: high watermarks of another signer, from its files or entered by hand.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::SystemTime;

use node::input;
use rules::command::ImportedWatermark;
use rules::state::Chains;
use status::words::duration;
use tezos::{ChainId, Kind, Level, PublicKeyHash, Round};

use crate::local::signer_files::{self, SignerFile};
use crate::migrate::{self, Content, ForeignWatermark, Gathered};
use crate::ui::output;

/// The age from which on the file of a baker is probably the wrong one.
const STALE_S: u64 = 3600;

/// The value of one `--watermarks`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum WatermarkSource {
    /// `[KIND:]CHAIN=LEVEL[/ROUND]`.
    Manual(ImportedWatermark),
    /// `SIGNER:PATH`.
    Files(SignerFormat, PathBuf),
}

/// The format of the files of another signer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum SignerFormat {
    Octez,
    /// octez-baker's own files.
    OctezBaker,
    Signatory,
    /// An exported table, or the `keys.json` that names the table.
    DynamoDb,
    /// A backup.
    Quorate,
}

impl FromStr for WatermarkSource {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some((name, path)) = text.split_once(':')
            && let Some(layout) = SignerFormat::named(name)
        {
            return input::argument(path).map(|path| Self::Files(layout, path));
        }
        typed(text).map(Self::Manual)
    }
}

impl WatermarkSource {
    /// Returns the file with the authorized keys of the same signer, if it has one.
    pub(crate) fn authorized_keys(&self) -> Option<PathBuf> {
        let Self::Files(SignerFormat::Octez, dir) = self else {
            return None;
        };
        Some(dir.join("authorized_keys")).filter(|file| file.exists())
    }
}

fn typed(text: &str) -> Result<ImportedWatermark, String> {
    fn part<T: FromStr<Err: std::fmt::Display>>(text: &str) -> Result<T, String> {
        text.parse().map_err(|error| format!("{text:?}: {error}"))
    }
    let expected = || {
        "expected [KIND:]CHAIN=LEVEL[/ROUND], or octez:PATH, octez-baker:PATH, signatory:PATH, tacoinfra:PATH, \
         dynamodb:PATH, quorate:FILE"
            .to_owned()
    };
    let (place, level) = text.split_once('=').ok_or_else(expected)?;
    let (kind, chain) = match place.split_once(':') {
        Some((kind, chain)) => (Some(part::<Kind>(kind)?), chain),
        None => (None, place),
    };
    let (level, round) = match level.split_once('/') {
        Some((level, round)) => (level, Some(part::<Round>(round)?)),
        None => (level, None),
    };
    Ok(ImportedWatermark {
        chain: part::<ChainId>(chain)?,
        kind,
        level: part::<Level>(level)?,
        round,
    })
}

/// Reads every source, and gathers the watermarks of `keys`. `chains` are those to sign on, if given.
///
/// # Errors
/// Returns an error for each file that is invalid, or that changed in the last minute before `now`, because
/// its signer still runs. Then one for each watermark that cannot be used.
pub(crate) fn gather(
    sources: &[WatermarkSource],
    keys: &[PublicKeyHash],
    chains: Option<&Chains>,
    now: SystemTime,
) -> Result<Gathered, String> {
    let (mut by_hand, mut found) = (Vec::new(), Vec::new());
    let (mut reminders, mut not_exported, mut errors) = (Vec::new(), Vec::new(), Vec::new());
    let mut tables = Vec::new();
    for source in sources {
        let (layout, path) = match source {
            WatermarkSource::Manual(import) => {
                by_hand.push(import.clone());
                continue;
            }
            WatermarkSource::Files(layout, path) => (*layout, path),
        };
        let name = path.display().to_string();
        match layout.read(path, keys, chains, now) {
            Ok(Content::Rows(watermarks)) => {
                // An operator exports these files, so their age says nothing.
                if matches!(layout, SignerFormat::DynamoDb | SignerFormat::Quorate) {
                    reminders.push(format!(
                        "{name}: make sure that the key has signed nothing elsewhere since this was exported"
                    ));
                }
                if layout == SignerFormat::DynamoDb {
                    tables.extend(watermarks.clone());
                }
                found.push((name, watermarks));
            }
            Ok(Content::Table { export }) => not_exported.push(format!(
                "{name}: the high watermarks are in a DynamoDB table; stop that signer, run `{export}`, and add \
                 `--watermarks dynamodb:watermarks.json`"
            )),
            Err(error) => errors.push(error),
        }
    }
    match tables.is_empty() {
        true => errors.extend(not_exported),
        false => errors.extend(
            keys.iter()
                .flat_map(|key| missing_rows(&tables, *key, &by_hand)),
        ),
    }
    if !errors.is_empty() {
        return Err(errors.join("\n"));
    }
    let mut gathered = migrate::gather(&found, keys, &by_hand, chains)?;
    gathered.lines.extend(reminders);
    Ok(gathered)
}

/// Returns an error for each kind of message without a row. A table has one for each kind that was signed, but its
/// export can be in several files.
fn missing_rows(
    tables: &[ForeignWatermark],
    key: PublicKeyHash,
    by_hand: &[ImportedWatermark],
) -> Vec<String> {
    let is_own = |row: &&ForeignWatermark| row.key == key.to_string();
    let own: Vec<_> = tables.iter().filter(is_own).collect();
    let chains: BTreeSet<&str> = own.iter().map(|row| row.chain.as_str()).collect();
    let all = chains
        .iter()
        .flat_map(|chain| Kind::ALL.iter().map(move |kind| (*chain, *kind)));
    let missing = all.filter(|(chain, kind)| {
        let has = |row: &&ForeignWatermark| row.chain == *chain && row.kind == Ok(*kind);
        let typed = |typed: &ImportedWatermark| {
            typed.chain.to_string() == *chain && typed.kind.is_none_or(|one| one == *kind)
        };
        !own.iter().any(has) && !by_hand.iter().any(typed)
    });
    let errors = missing.map(|(chain, kind)| {
        let levels = own.iter().filter(|row| row.chain == chain);
        let level = levels.map(|row| row.level).max().unwrap_or_default();
        format!(
            "the table has no {kind} watermark of {key} on {chain}. If it was exported into several files, name all of them, or \
             their directory. If there never was one, add `--watermarks {kind}:{chain}={level}`"
        )
    });
    errors.collect()
}

impl SignerFormat {
    fn named(name: &str) -> Option<Self> {
        match name {
            "octez" => Some(Self::Octez),
            "octez-baker" => Some(Self::OctezBaker),
            "signatory" => Some(Self::Signatory),
            "dynamodb" | "tacoinfra" => Some(Self::DynamoDb),
            "quorate" => Some(Self::Quorate),
            _ => None,
        }
    }

    fn read(
        self,
        path: &Path,
        keys: &[PublicKeyHash],
        chains: Option<&Chains>,
        now: SystemTime,
    ) -> Result<Content, String> {
        let watermarks =
            match self {
                Self::Octez => {
                    let files = signer_files::of_octez(path, now)?;
                    migrate::all(files.iter().map(|(kind, file)| {
                        migrate::octez::watermarks(&file.name, *kind, &file.text)
                    }))
                }
                Self::Signatory => {
                    let files = signer_files::of_signatory(path, now)?;
                    migrate::all(files.iter().map(|(chain, file)| {
                        migrate::signatory_watermarks(&file.name, &chain.to_string(), &file.text)
                    }))
                }
                Self::OctezBaker => {
                    let files = signer_files::of_octez_baker(path, now)?;
                    warn_if_stale(path, &files, now);
                    migrate::all(files.iter().map(|(chain, file)| {
                        migrate::octez_baker::watermarks(&file.name, *chain, &file.text)
                    }))
                }
                Self::DynamoDb if path.is_dir() => {
                    let files = signer_files::of_table(path)?;
                    let contents = files.iter().map(|file| {
                        match migrate::content(&file.name, &file.text, keys)? {
                            Content::Rows(rows) => Ok(rows),
                            Content::Table { export } => Err(format!(
                                "{}: the high watermarks are in a table; run `{export}`",
                                file.name
                            )),
                        }
                    });
                    migrate::all(contents)
                }
                Self::DynamoDb => {
                    let file = SignerFile::read(path)?;
                    return migrate::content(&file.name, &file.text, keys);
                }
                Self::Quorate => {
                    let SignerFile { name, text, .. } = SignerFile::read(path)?;
                    migrate::quorate::watermarks(&name, &text, keys, chains).map(|rows| vec![rows])
                }
            };
        Ok(Content::Rows(watermarks?.concat()))
    }
}

/// Warns of each chain whose files are old. A newer file of another chain says nothing about it.
fn warn_if_stale(path: &Path, files: &[(ChainId, SignerFile)], now: SystemTime) {
    let mut newest = BTreeMap::new();
    for (chain, file) in files {
        let age_s = newest.entry(chain).or_insert(u64::MAX);
        *age_s = file.age_s(now).min(*age_s);
    }
    for (chain, age_s) in newest.into_iter().filter(|(_, age_s)| *age_s > STALE_S) {
        output::danger(&format!(
            "{}: this baker has signed nothing for {} on {chain}. If the key has signed there since then, \
             this is an old copy or another wallet; use the right one, or `--head`",
            path.display(),
            duration(age_s)
        ));
    }
}

#[cfg(test)]
mod tests;
