//! Reads JSON that was captured from a terminal or received from another machine.

use serde::de::DeserializeOwned;
use serde_json::Value;
use tezos::sanitize::single_line;

/// Extracts the JSON from an exported file, skipping prompts and messages before and after it.
pub fn extract_json(text: &str) -> Result<&str, String> {
    let mut json = text.trim();
    while let Some((line, rest)) = json.split_once('\n')
        && is_terminal_output(line)
    {
        json = rest.trim_start();
    }
    while let Some((rest, line)) = json.rsplit_once('\n')
        && is_terminal_output(line)
    {
        json = rest.trim_end();
    }

    match json.chars().next() {
        None => {
            Err("is empty, so the export or the copy probably failed; export it again".to_owned())
        }
        Some('{' | '[') => Ok(json),
        Some(_) => Err("is not JSON; export it as JSON".to_owned()),
    }
}

/// A truncated line of JSON still contains brackets or quotes. Such a line has to be kept, so that
/// parsing fails instead of silently losing a record.
fn is_terminal_output(line: &str) -> bool {
    if line.contains(['{', '}', '"']) {
        return false;
    }

    let is_shell_prompt = line.starts_with('[') && line.contains('@');
    is_shell_prompt || !line.contains(['[', ']'])
}

/// Parses untrusted JSON, reducing every string to one printable line so that it is safe to
/// display.
pub fn parse_untrusted_json<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    serde_json::from_value(sanitize(serde_json::from_slice(json)?))
}

fn sanitize(value: Value) -> Value {
    match value {
        Value::String(text) => single_line(&text).into(),
        Value::Array(items) => items.into_iter().map(sanitize).collect(),
        Value::Object(fields) => fields
            .into_iter()
            .map(|(name, value)| (single_line(&name), sanitize(value)))
            .collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => value,
    }
}
