//! Parses a line strictly. By default, serde ignores unknown fields and accepts missing ones as
//! `None`, so the checker could misread a misspelled field.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::{Error, Value};

use crate::history::Line;

/// Parses a line. Returns an error if it has unknown fields.
pub(crate) fn parse_line(text: &str) -> Result<Line, Error> {
    let line: Line = serde_json::from_str(text)?;
    let given: Value = serde_json::from_str(text)?;
    // A field was understood if it is written again.
    let understood = serde_json::to_value(&line)?;
    let event = given.get("event").and_then(Value::as_str).unwrap_or("");
    match find_unknown_field(&given, &understood, audit_only_fields(event)) {
        Some(field) => Err(Error::custom(format!("unknown field `{field}`"))),
        None => Ok(line),
    }
}

/// Requires an optional field to be present. Use it with `#[serde(deserialize_with = "present")]`.
pub(crate) fn present<'de, D, T>(from: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    Option::deserialize(from)
}

/// Returns the fields that the audit file has in addition. The checker does not need them.
fn audit_only_fields(event: &str) -> &'static [&'static str] {
    match event {
        "applied" => &["time", "recorded"],
        "released" => &["time", "replayed", "decided", "forwarded_by"],
        "proved" => &["time", "signature", "forwarded_by"],
        "refused" => &["time", "asked", "forwarded_by"],
        _ => &["time"],
    }
}

/// Finds the first unknown field.
fn find_unknown_field(given: &Value, understood: &Value, besides: &[&str]) -> Option<String> {
    match (given, understood) {
        (Value::Object(given), Value::Object(understood)) => given
            .iter()
            .filter(|(name, _)| !besides.contains(&name.as_str()))
            .find_map(|(name, inside)| match understood.get(name) {
                Some(understood) => find_unknown_field(inside, understood, &[]),
                None => Some(name.clone()),
            }),
        (Value::Array(given), Value::Array(understood)) => given
            .iter()
            .zip(understood)
            .find_map(|(given, understood)| find_unknown_field(given, understood, &[])),
        _ => None,
    }
}
