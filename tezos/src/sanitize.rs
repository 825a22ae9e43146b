//! Escapes untrusted text, so that it can't forge log lines, control a terminal, or inject anything
//! into a command that an operator copies.

use std::ffi::OsStr;

use serde::{Deserialize as _, Deserializer};

use crate::user_input::is_hidden;

/// The length at which untrusted text is truncated. It leaves room for a refusal that lists 64
/// authorized keys.
const CHARS_MAX: usize = 8_192;

/// Replaces invisible and control characters, except newlines, with `\u{...}` escapes.
#[must_use]
pub fn escape_invisible(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_hidden(c) && c != '\n' {
            escaped.extend(c.escape_unicode());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Reduces `text` to one printable line of bounded length. Call this wherever free-form text enters
/// the program.
#[must_use]
pub fn single_line(text: &str) -> String {
    let truncated: String = text.chars().take(CHARS_MAX).collect();
    escape_invisible(&truncated.replace('\n', " "))
}

/// Deserializes a string and sanitizes it with [`single_line`], for `#[serde(deserialize_with)]`.
///
/// # Errors
/// Returns an error if the value isn't a string.
pub fn deserialize_line<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    Ok(single_line(&text))
}

/// Like [`deserialize_line`], for an optional field.
///
/// # Errors
/// Returns an error if the value is present but isn't a string.
pub fn deserialize_optional_line<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    Ok(text.as_deref().map(single_line))
}

/// Quotes a value as a single shell argument, in the most readable form that is safe.
pub fn shell_quote(word: impl AsRef<OsStr>) -> String {
    let word = word.as_ref();
    let Some(text) = word.to_str() else {
        return ansi_c_quote(word);
    };

    // `#` starts a comment only at the beginning of a word.
    if text.starts_with(is_shell_safe) && text.chars().all(|c| is_shell_safe(c) || c == '#') {
        return text.to_owned();
    }

    // Our messages put commands between backticks, so a literal one would seem to end the command.
    if text.contains(|c| is_hidden(c) || c == '`') {
        return ansi_c_quote(word);
    }

    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Quotes `word` as `$'...'`, which can represent arbitrary bytes in printable ASCII.
fn ansi_c_quote(word: &OsStr) -> String {
    let mut escaped = String::new();
    for &byte in word.as_encoded_bytes() {
        let c = char::from(byte);
        if is_shell_safe(c) {
            escaped.push(c);
        } else {
            escaped.push_str(&format!(r"\x{byte:02x}"));
        }
    }
    format!("$'{escaped}'")
}

fn is_shell_safe(c: char) -> bool {
    c.is_ascii_alphanumeric() || "%+,-./:=@_".contains(c)
}
