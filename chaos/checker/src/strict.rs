//! Parses a history line and rejects unknown fields.
//!
//! Serde ignores unknown fields by default, so a misspelled optional field would silently become
//! `None`. Its `deny_unknown_fields` attribute doesn't work with the flattened fields of a
//! [`Line`].

use serde::de::Error as _;
use serde_json::{Error, Value};

use crate::history::Line;

pub(crate) fn parse_line(text: &str) -> Result<Line, Error> {
    let line: Line = serde_json::from_str(text)?;

    // Only the known fields survive a round trip through `Line`.
    let input: Value = serde_json::from_str(text)?;
    let known = serde_json::to_value(&line)?;

    let event = input.get("event").and_then(Value::as_str).unwrap_or("");
    match find_unknown_field(&input, &known, audit_only_fields(event)) {
        Some(field) => Err(Error::custom(format!("unknown field `{field}`"))),
        None => Ok(line),
    }
}

/// Returns the extra fields that `event` has in an audit file, which the checker doesn't need.
fn audit_only_fields(event: &str) -> &'static [&'static str] {
    match event {
        "applied" => &["time", "recorded"],
        "released" => &["time", "replayed", "decided", "forwarded_by"],
        "proved" => &["time", "signature", "forwarded_by"],
        "refused" => &["time", "asked", "forwarded_by"],
        _ => &["time"],
    }
}

/// Searches `input` recursively for a field that `known` lacks. The `ignored` fields are allowed,
/// but only at the top level.
fn find_unknown_field(input: &Value, known: &Value, ignored: &[&str]) -> Option<String> {
    match (input, known) {
        (Value::Object(input), Value::Object(known)) => input
            .iter()
            .filter(|(name, _)| !ignored.contains(&name.as_str()))
            .find_map(|(name, value)| match known.get(name) {
                Some(known) => find_unknown_field(value, known, &[]),
                None => Some(name.clone()),
            }),
        (Value::Array(input), Value::Array(known)) => input
            .iter()
            .zip(known)
            .find_map(|(input, known)| find_unknown_field(input, known, &[])),
        _ => None,
    }
}
