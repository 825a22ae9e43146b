//! Collects the previous signer's high watermarks for `quorate key enroll --watermarks`, from its
//! files or from values that the operator types.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::SystemTime;

use node::input;
use rules::command::ImportedWatermark;
use rules::state::Chains;
use status::phrasing::duration;
use tezos::{ChainId, Kind, Level, PublicKeyHash, Round};

use crate::local::signer_files::{self, SignerFile};
use crate::migrate::{self, Content, ForeignWatermark, GatheredWatermarks};

/// A baker's file that is older than this is probably a copy, or from the wrong wallet.
const STALE_S: u64 = 3600;

/// The value of one `--watermarks`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum WatermarkSource {
    /// `[KIND:]CHAIN=LEVEL[/ROUND]`.
    Manual(ImportedWatermark),
    /// `SIGNER:PATH`.
    Files(SignerFormat, PathBuf),
}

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
            && let Some(format) = SignerFormat::from_name(name)
        {
            return input::expand_path_argument(path).map(|path| Self::Files(format, path));
        }
        parse_manual(text).map(Self::Manual)
    }
}

fn parse_manual(text: &str) -> Result<ImportedWatermark, String> {
    let (scope, level) = text.split_once('=').ok_or(
        "expected [KIND:]CHAIN=LEVEL[/ROUND], or octez:PATH, octez-baker:PATH, signatory:PATH, \
         tacoinfra:PATH, dynamodb:PATH, quorate:FILE",
    )?;
    let (kind, chain) = match scope.split_once(':') {
        Some((kind, chain)) => (Some(parse_field::<Kind>(kind)?), chain),
        None => (None, scope),
    };
    let (level, round) = match level.split_once('/') {
        Some((level, round)) => (level, Some(parse_field::<Round>(round)?)),
        None => (level, None),
    };

    Ok(ImportedWatermark {
        chain: parse_field::<ChainId>(chain)?,
        kind,
        level: parse_field::<Level>(level)?,
        round,
    })
}

fn parse_field<T: FromStr<Err: std::fmt::Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error| format!("{text:?}: {error}"))
}

/// Reads every source and merges the watermarks of `keys`. `chains` are the chains to sign on, if
/// the operator has named them.
///
/// The error has a line for each file that is invalid, or so recent that its signer may still be
/// running. If all files are readable, it has a line for each unusable watermark.
pub(crate) fn gather(
    sources: &[WatermarkSource],
    keys: &[PublicKeyHash],
    chains: Option<&Chains>,
    now: SystemTime,
) -> Result<GatheredWatermarks, String> {
    let mut collected = Collected::default();
    let mut warnings = Vec::new();
    let mut errors = Vec::new();
    for source in sources {
        match source {
            WatermarkSource::Manual(import) => collected.manual.push(import.clone()),
            WatermarkSource::Files(format, path) => {
                match format.read(path, keys, chains, now, &mut warnings) {
                    Ok(content) => collected.add(*format, path, content),
                    Err(error) => errors.push(error),
                }
            }
        }
    }

    errors.extend(collected.dynamodb_errors(keys));
    if !errors.is_empty() {
        return Err(errors.join("\n"));
    }

    let mut gathered = migrate::gather(&collected.by_path, keys, &collected.manual, chains)?;
    gathered.lines.extend(collected.reminders);
    gathered.warnings = warnings;
    Ok(gathered)
}

/// What the readable sources contain, before it is merged.
#[derive(Default)]
struct Collected {
    /// The watermarks that the operator has typed.
    manual: Vec<ImportedWatermark>,
    /// The watermarks from files, each list with the path that it came from.
    by_path: Vec<(String, Vec<ForeignWatermark>)>,
    /// A copy of those that came from DynamoDB exports, which are checked for gaps as a whole.
    table_rows: Vec<ForeignWatermark>,
    /// How to export each DynamoDB table that a file only names.
    export_instructions: Vec<String>,
    /// What the operator must verify, shown along with a successful result.
    reminders: Vec<String>,
}

impl Collected {
    fn add(&mut self, format: SignerFormat, path: &Path, content: Content) {
        let name = path.display().to_string();
        match content {
            Content::Rows(watermarks) => {
                // An operator exports these files, so their age doesn't show whether the signer has
                // stopped.
                if matches!(format, SignerFormat::DynamoDb | SignerFormat::Quorate) {
                    self.reminders.push(format!(
                        "{name}: make sure that the key has signed nothing elsewhere since this \
                         was exported"
                    ));
                }
                if format == SignerFormat::DynamoDb {
                    self.table_rows.extend(watermarks.clone());
                }
                self.by_path.push((name, watermarks));
            }
            Content::Table { export } => {
                self.export_instructions.push(format!(
                    "{name}: the high watermarks are in a DynamoDB table; stop that signer, run \
                     `{export}`, and pass that file with `--watermarks dynamodb:FILE`. Use a \
                     separate file for each table"
                ));
                // An export doesn't name its table, and can span several files, so only the
                // operator can tell whether every table is covered.
                self.reminders.push(format!(
                    "{name}: make sure that the exports include this signer's table, or the key \
                     could double sign. To export it, use a separate file name in this command, \
                     so that you don't overwrite another table's export: `{export}`"
                ));
            }
        }
    }

    /// Returns the errors for a DynamoDB export that is missing or incomplete.
    fn dynamodb_errors(&self, keys: &[PublicKeyHash]) -> Vec<String> {
        // A file that only names a table is an error unless an export was passed as well.
        if self.table_rows.is_empty() {
            return self.export_instructions.clone();
        }

        keys.iter()
            .flat_map(|key| missing_rows(&self.table_rows, *key, &self.manual))
            .collect()
    }
}

/// Returns an error for each kind of message that has no watermark. A DynamoDB export can span
/// several files, so a missing row may mean that one of them was forgotten.
fn missing_rows(
    table_rows: &[ForeignWatermark],
    key: PublicKeyHash,
    manual: &[ImportedWatermark],
) -> Vec<String> {
    let key = key.to_string();
    let mut rows_by_chain: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for row in table_rows.iter().filter(|row| row.key == key) {
        rows_by_chain.entry(&row.chain).or_default().push(row);
    }

    let mut errors = Vec::new();
    for (chain, rows) in rows_by_chain {
        let level = rows.iter().map(|row| row.level).max().unwrap_or_default();
        for &kind in Kind::ALL {
            let is_exported = rows.iter().any(|row| row.kind == Ok(kind));
            let is_manual = manual.iter().any(|import| {
                import.chain.to_string() == chain && import.kind.is_none_or(|only| only == kind)
            });

            if !is_exported && !is_manual {
                errors.push(format!(
                    "the table has no {kind} watermark for {key} on {chain}. If the export spans \
                     several files, pass all of them or their directory. If the key has never \
                     signed this kind of message, add `--watermarks {kind}:{chain}={level}`"
                ));
            }
        }
    }
    errors
}

impl SignerFormat {
    fn from_name(name: &str) -> Option<Self> {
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
        warnings: &mut Vec<String>,
    ) -> Result<Content, String> {
        let watermarks =
            match self {
                Self::Octez => {
                    let files = signer_files::read_octez_signer(path, now)?;
                    migrate::collect_all_errors(files.iter().map(|(kind, file)| {
                        migrate::octez::watermarks(&file.name, *kind, &file.text)
                    }))
                }
                Self::Signatory => {
                    let files = signer_files::read_signatory(path, now)?;
                    migrate::collect_all_errors(files.iter().map(|(chain, file)| {
                        migrate::signatory::watermarks(&file.name, &chain.to_string(), &file.text)
                    }))
                }
                Self::OctezBaker => {
                    let files = signer_files::read_octez_baker(path, now)?;
                    warnings.extend(stale_file_warnings(path, &files, now));
                    migrate::collect_all_errors(files.iter().map(|(chain, file)| {
                        migrate::octez_baker::watermarks(&file.name, *chain, &file.text)
                    }))
                }
                Self::DynamoDb if path.is_dir() => {
                    let files = signer_files::read_dynamodb_export(path)?;
                    migrate::collect_all_errors(files.iter().map(|file| exported_rows(file, keys)))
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

fn exported_rows(
    file: &SignerFile,
    keys: &[PublicKeyHash],
) -> Result<Vec<ForeignWatermark>, String> {
    match migrate::content(&file.name, &file.text, keys)? {
        Content::Rows(rows) => Ok(rows),
        Content::Table { export } => Err(format!(
            "{}: the high watermarks are in a table; run `{export}`",
            file.name
        )),
    }
}

/// Warns about each chain whose files are all old, however recent those of other chains are.
fn stale_file_warnings(
    path: &Path,
    files: &[(ChainId, SignerFile)],
    now: SystemTime,
) -> Vec<String> {
    let mut newest = BTreeMap::new();
    for (chain, file) in files {
        let age_s = newest.entry(chain).or_insert(u64::MAX);
        *age_s = file.age_s(now).min(*age_s);
    }

    let stale = newest.into_iter().filter(|(_, age_s)| *age_s > STALE_S);
    let warnings = stale.map(|(chain, age_s)| {
        format!(
            "{}: this baker has signed nothing for {} on {chain}. If the key has signed there \
             since then, this is an old copy or another wallet; use the right one, or `--head`",
            path.display(),
            duration(age_s)
        )
    });
    warnings.collect()
}

#[cfg(test)]
mod tests;
