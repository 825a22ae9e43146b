//! Deserializes `node.toml` and collects every error with its line number, so that the operator can
//! fix them all at once.

use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use toml::Spanned;
use toml::de::{DeTable, DeValue, ValueDeserializer};

use super::diagnostics::{Diagnostic, Diagnostics};
use super::normalize::normalize_strings;

/// A parsed TOML document and the errors found in it so far.
#[derive(Debug)]
pub(super) struct Checker<'a> {
    file: &'a Path,
    text: &'a str,
    /// The document as written, with source spans. It includes the settings that are invalid.
    settings: DeValue<'a>,
    errors: Vec<Diagnostic>,
}

impl<'a> Checker<'a> {
    /// Parses `text`, the content of `file`. Fails on syntax errors and unexpanded shell variables.
    pub(super) fn new(text: &'a str, file: &'a Path) -> Result<Self, Diagnostics> {
        let (table, errors) = DeTable::parse_recoverable(text);
        let mut checker = Self {
            file,
            text,
            settings: DeValue::Table(table.into_inner()),
            errors: Vec::new(),
        };

        for error in errors {
            let text = format!("{}; fix the TOML syntax of this line", error.message());
            checker.error_at(error.span(), "", text);
        }
        checker.finish()?;

        let dir = file.parent().unwrap_or_else(|| Path::new(""));
        for (span, text) in normalize_strings(&mut checker.settings, dir) {
            checker.error_at(Some(span), "", text);
        }
        checker.finish()?;
        Ok(checker)
    }

    /// Deserializes the valid settings, and records an error for each of the others.
    ///
    /// serde stops at the first error, so we remove the offending setting and try again until the
    /// rest deserializes.
    pub(super) fn read<T: DeserializeOwned>(&mut self) -> Result<T, Diagnostics> {
        let mut settings = Spanned::new(0..self.text.len(), self.settings.clone());
        loop {
            let error = match T::deserialize(ValueDeserializer::from(settings.clone())) {
                Ok(file) => return Ok(file),
                Err(error) => error,
            };

            let text = match misplaced_top_level_setting::<T>(error.message()) {
                Some(name) => {
                    format!(
                        "{name} is a top-level setting; move it above the first [table] of the \
                         file"
                    )
                }
                None => format!("{}{}", error.message(), advice(error.message())),
            };

            let field = match error.span() {
                Some(span) => remove_setting_at(settings.get_mut(), &span),
                None => None,
            };
            self.error_at(error.span(), field.as_deref().unwrap_or_default(), text);
            if field.is_none() {
                // Nothing was removed, so another attempt would fail the same way.
                self.finish()?;
            }
        }
    }

    /// Records an error for a dotted path such as `keystore.0.dir`. If the file doesn't contain
    /// that setting, the error points to the nearest enclosing table.
    pub(super) fn error(&mut self, field: &str, text: impl Into<String>) {
        let span = self.nearest_span(field);
        self.error_at(span, field, text.into());
    }

    /// Records an error if `field` is absent. A setting that is present but invalid has already
    /// been reported.
    pub(super) fn require(&mut self, field: &str, advice: &str) {
        if !self.is_set(field) {
            self.error(field, format!("is missing; {advice}"));
        }
    }

    fn error_at(&mut self, span: Option<Range<usize>>, field: &str, text: String) {
        let line = match span.and_then(|span| self.text.as_bytes().get(..span.start)) {
            Some(before) => before.split(|byte| *byte == b'\n').count(),
            None => 0,
        };
        self.errors.push(Diagnostic {
            line,
            field: field.to_owned(),
            text,
        });
    }

    /// Returns whether the file contains this setting, even if its value is invalid.
    pub(super) fn is_set(&self, field: &str) -> bool {
        self.find(field).is_some()
    }

    /// Locates `field`, or else the closest enclosing table that the file contains.
    fn nearest_span(&self, field: &str) -> Option<Range<usize>> {
        if let Some(setting) = self.find(field) {
            return Some(setting.span());
        }
        let (table, _name) = field.rsplit_once('.')?;
        self.nearest_span(table)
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

    /// Resolves `path` relative to the configuration file's directory.
    pub(super) fn path(&self, path: &Path) -> PathBuf {
        let dir = self.file.parent().unwrap_or_else(|| Path::new(""));
        dir.join(path)
    }

    pub(super) const fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    /// Fails with the errors recorded so far, if there are any.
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

/// Returns the advice to append to a serde error.
fn advice(error: &str) -> &'static str {
    match error {
        "invalid type: map, expected a sequence" => "; use double brackets, as in [[keystore]]",
        _ if error.starts_with("unknown field") => "; fix its name or remove it",
        _ if error.starts_with("unknown variant") => "; use one of these",
        _ if error.starts_with("missing field") => "; add it",
        _ if error.starts_with("invalid ") || error.starts_with("data did not") => {
            "; use a value of the expected type"
        }
        // Our own deserializers include their advice in the error.
        _ => "",
    }
}

/// If `error` is about a top-level setting of `T` that appears inside a table, returns its name.
/// TOML tables have no closing marker, so this happens whenever such a setting is appended to the
/// file.
fn misplaced_top_level_setting<T: DeserializeOwned>(error: &str) -> Option<&str> {
    let (name, _) = error.strip_prefix("unknown field `")?.split_once('`')?;
    // Provoke an "unknown field" error at the top level, where serde lists the valid names.
    let known = toml::from_str::<T>("\"\" = 0").err()?.to_string();
    known.contains(&format!("`{name}`")).then_some(name)
}

/// Removes the setting whose name or value is at `span`, and returns its path.
fn remove_setting_at(value: &mut DeValue<'_>, span: &Range<usize>) -> Option<String> {
    match value {
        DeValue::Table(table) => {
            let found = table
                .iter()
                .find(|(name, value)| name.span() == *span || value_is_at(value, span));
            if let Some(name) = found.map(|(name, _)| name.get_ref().to_string()) {
                table.remove(name.as_str());
                return Some(name);
            }

            for (name, value) in table.iter_mut() {
                if let Some(path) = remove_setting_at(value.get_mut(), span) {
                    return Some(format!("{}.{path}", name.get_ref()));
                }
            }
            None
        }
        DeValue::Array(array) => {
            for (index, value) in array.iter_mut().enumerate() {
                if let Some(path) = remove_setting_at(value.get_mut(), span) {
                    return Some(format!("{index}.{path}"));
                }
            }
            None
        }
        DeValue::String(_)
        | DeValue::Integer(_)
        | DeValue::Float(_)
        | DeValue::Boolean(_)
        | DeValue::Datetime(_) => None,
    }
}

/// Also matches an array with an item at `span`, because items can't be removed individually.
fn value_is_at(value: &Spanned<DeValue<'_>>, span: &Range<usize>) -> bool {
    let items = value.get_ref().as_array();
    value.span() == *span
        || items.is_some_and(|items| items.iter().any(|item| item.span() == *span))
}

/// Deserializes an integer in `MIN..=MAX`.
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
