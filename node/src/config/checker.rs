//! Reads `node.toml`, and finds all errors in it.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use tezos::typed::trim;
use toml::Spanned;
use toml::de::{DeTable, DeValue, ValueDeserializer};

use super::File;
use crate::input;

/// An error in `node.toml`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Diagnostic {
    /// The line, counted from 1; 0 for the whole file.
    pub line: usize,
    /// The setting, such as `signer.listen`.
    pub field: String,
    /// What is wrong, and what to do.
    pub text: String,
}

/// All errors in a file, by line. Never empty.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Diagnostics {
    /// The file.
    pub file: PathBuf,
    /// The errors.
    pub errors: Vec<Diagnostic>,
}

impl std::error::Error for Diagnostics {}

impl fmt::Display for Diagnostics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.file.display();
        for (index, error) in self.errors.iter().enumerate() {
            if index > 0 {
                writeln!(f)?;
            }
            match error.line {
                0 => write!(f, "{file}: ")?,
                line => write!(f, "{file}:{line}: ")?,
            }
            if !error.field.is_empty() {
                write!(f, "{}: ", error.field)?;
            }
            f.write_str(&error.text)?;
        }
        Ok(())
    }
}

/// Collects the errors in a file.
#[derive(Debug)]
pub(super) struct Checker<'a> {
    file: &'a Path,
    text: &'a str,
    /// All settings in the file, with their places.
    settings: DeValue<'a>,
    errors: Vec<Diagnostic>,
}

impl<'a> Checker<'a> {
    /// Parses the text of `file`.
    pub(super) fn new(text: &'a str, file: &'a Path) -> Result<Self, Diagnostics> {
        let (table, errors) = DeTable::parse_recoverable(text);
        let mut checker = Self {
            file,
            text,
            settings: DeValue::Table(table.into_inner()),
            errors: Vec::new(),
        };
        for error in errors {
            let text = input::odd_character(text, &error).unwrap_or_else(|| {
                format!("{}; fix the TOML syntax of this line", error.message())
            });
            checker.error_at(error.span(), "", text);
        }
        checker.finish()?;
        let dir = file.parent().unwrap_or_else(|| Path::new(""));
        let mut wrong = Vec::new();
        tidy(&mut checker.settings, dir, &mut wrong);
        for (span, text) in wrong {
            checker.error_at(Some(span), "", text);
        }
        checker.finish()?;
        Ok(checker)
    }

    /// Reads the settings, except those that have errors.
    ///
    /// serde stops at the first error. So this removes the setting with the error and reads the rest again,
    /// until there is no error.
    pub(super) fn read(&mut self) -> Result<File, Diagnostics> {
        let mut settings = Spanned::new(0..self.text.len(), self.settings.clone());
        loop {
            let error = match File::deserialize(ValueDeserializer::from(settings.clone())) {
                Ok(file) => return Ok(file),
                Err(error) => error,
            };
            let text = match misplaced_top_level_setting(error.message()) {
                Some(name) => {
                    format!(
                        "{name} is a setting of the whole node; write it above the first [table] of the file"
                    )
                }
                None => format!("{}{}", error.message(), advice(error.message())),
            };
            let field = error.span().and_then(|at| remove(settings.get_mut(), &at));
            self.error_at(error.span(), field.as_deref().unwrap_or_default(), text);
            if field.is_none() {
                self.finish()?;
            }
        }
    }

    /// Adds an error about a setting such as `keystore.0.dir`. If that is not in the file, its line is that
    /// of its table.
    pub(super) fn error(&mut self, field: &str, text: impl Into<String>) {
        let mut tables = std::iter::successors(Some(field), |path| Some(path.rsplit_once('.')?.0));
        let span = tables.find_map(|path| self.find(path)).map(Spanned::span);
        self.error_at(span, field, text.into());
    }

    /// Adds an error about a missing setting, unless the file has it with another error.
    pub(super) fn require(&mut self, field: &str, write: &str) {
        if !self.is_set(field) {
            self.error(field, format!("is missing; {write}"));
        }
    }

    fn error_at(&mut self, span: Option<Range<usize>>, field: &str, text: String) {
        let before = span.and_then(|span| self.text.as_bytes().get(..span.start));
        let line_feeds = |text: &[u8]| text.iter().filter(|byte| **byte == b'\n').count();
        self.errors.push(Diagnostic {
            line: before.map_or(0, |before| line_feeds(before).saturating_add(1)),
            field: field.to_owned(),
            text,
        });
    }

    /// Returns whether the file has this setting, right or wrong.
    pub(super) fn is_set(&self, field: &str) -> bool {
        self.find(field).is_some()
    }

    fn find(&self, field: &str) -> Option<&Spanned<DeValue<'a>>> {
        let (table, name) = match field.rsplit_once('.') {
            Some((table, name)) => (self.find(table)?.get_ref(), name),
            None => (&self.settings, field),
        };
        match name.parse::<usize>() {
            Ok(index) => table.get(index),
            Err(_) => table.get(name),
        }
    }

    /// Returns a path in the file, which is relative to the directory of the file.
    pub(super) fn path(&self, path: &Path) -> PathBuf {
        let dir = self.file.parent().unwrap_or_else(|| Path::new(""));
        dir.join(path)
    }

    pub(super) const fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    /// Returns all errors, by line.
    pub(super) fn finish(&mut self) -> Result<(), Diagnostics> {
        if self.errors.is_empty() {
            return Ok(());
        }
        self.errors.sort_by_key(|error| error.line);
        self.errors.dedup();
        Err(Diagnostics {
            file: self.file.to_owned(),
            errors: std::mem::take(&mut self.errors),
        })
    }
}

/// Says what to do about an error of serde.
fn advice(error: &str) -> &'static str {
    match error {
        "invalid type: map, expected a sequence" => {
            "; write the name in two brackets, [[keystore]]"
        }
        _ if error.starts_with("unknown field") => "; fix its name or remove it",
        _ if error.starts_with("unknown variant") => "; write one of these",
        _ if error.starts_with("missing field") => "; add it",
        _ if error.starts_with("invalid ") || error.starts_with("data did not") => {
            "; write a value of the expected type"
        }
        // Our own functions say what to do.
        _ => "",
    }
}

/// Returns the name of a setting without a table that stands in one. TOML has no end of a table, so this happens to
/// each such line at the end of a file.
fn misplaced_top_level_setting(error: &str) -> Option<&str> {
    let (name, _) = error.strip_prefix("unknown field `")?.split_once('`')?;
    // The error for an unknown setting lists all others.
    let known = toml::from_str::<File>("\"\" = 0").err()?.to_string();
    known.contains(&format!("`{name}`")).then_some(name)
}

/// Settings whose texts are names in an HSM, or values for its library. They may have any characters.
const VERBATIM_SETTINGS: [&str; 6] = [
    "environment",
    "label",
    "sealing_key",
    "serial",
    "token",
    "uri",
];

/// Reads each text as its author meant it: without spaces around it, and with the home directory in place of
/// `~`. A path that exists as it is written stays.
fn tidy(value: &mut DeValue<'_>, dir: &Path, wrong: &mut Vec<(Range<usize>, String)>) {
    let mut tidy_one = |value: &mut Spanned<DeValue<'_>>| {
        let span = value.span();
        let DeValue::String(text) = value.get_mut() else {
            return tidy(value.get_mut(), dir, wrong);
        };
        // The password or token in a URL may have any character.
        if text.contains("://") || text.contains('@') && !text.contains('/') {
            return *text = trim(text).to_owned().into();
        }
        match input::path(text) {
            Ok(meant) if meant == Path::new(&**text) || dir.join(&**text).exists() => {}
            Ok(meant) => *text = meant.to_string_lossy().into_owned().into(),
            Err(_) if dir.join(&**text).exists() => {}
            Err(error) => wrong.push((span, error)),
        }
    };
    match value {
        DeValue::Table(table) => table
            .iter_mut()
            .filter(|(name, _)| !VERBATIM_SETTINGS.contains(&&**name.get_ref()))
            .for_each(|(_, value)| tidy_one(value)),
        DeValue::Array(array) => array.iter_mut().for_each(tidy_one),
        DeValue::String(_)
        | DeValue::Integer(_)
        | DeValue::Float(_)
        | DeValue::Boolean(_)
        | DeValue::Datetime(_) => {}
    }
}

/// Removes the setting whose name or value is at `span`, and returns its path.
fn remove(value: &mut DeValue<'_>, span: &Range<usize>) -> Option<String> {
    match value {
        DeValue::Table(table) => {
            let is_there = |value: &Spanned<DeValue<'_>>| value.span() == *span;
            let found = table.iter().find(|(name, value)| {
                // An item of a list cannot be removed, so the whole list is.
                let items = value.get_ref().as_array();
                name.span() == *span
                    || is_there(value)
                    || items.is_some_and(|items| items.iter().any(is_there))
            });
            if let Some(name) = found.map(|(name, _)| name.get_ref().to_string()) {
                table.remove(name.as_str());
                return Some(name);
            }
            table.iter_mut().find_map(|(name, value)| {
                let below = remove(value.get_mut(), span)?;
                Some(format!("{}.{below}", name.get_ref()))
            })
        }
        DeValue::Array(array) => array.iter_mut().enumerate().find_map(|(index, value)| {
            let below = remove(value.get_mut(), span)?;
            Some(format!("{index}.{below}"))
        }),
        DeValue::String(_)
        | DeValue::Integer(_)
        | DeValue::Float(_)
        | DeValue::Boolean(_)
        | DeValue::Datetime(_) => None,
    }
}

/// Reads a number between `MIN` and `MAX`.
pub(super) fn number<'de, const MIN: u64, const MAX: u64, T, D>(
    deserializer: D,
) -> Result<T, D::Error>
where
    T: TryFrom<u64>,
    D: Deserializer<'de>,
{
    let number = u64::deserialize(deserializer)?;
    match T::try_from(number) {
        Ok(value) if (MIN..=MAX).contains(&number) => Ok(value),
        _ => Err(D::Error::custom(format!(
            "{number} is not between {MIN} and {MAX}; fix it, or remove the line"
        ))),
    }
}
