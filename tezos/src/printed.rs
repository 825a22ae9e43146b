//! Prepares text from outside for the places that we write to: the terminal, the log, and commands that people copy.

use std::ffi::OsStr;
use std::fmt::Write as _;

use serde::{Deserialize as _, Deserializer};

use crate::typed::is_hidden;

/// The length at which a text from outside is cut. A refusal that names 64 authorized keys is shorter.
const CHARS_MAX: usize = 8_192;

/// Returns a text with the code of each character that a terminal would hide or execute. Line breaks stay.
#[must_use]
pub fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        match is_hidden(c) && c != '\n' {
            true => shown.extend(c.escape_unicode()),
            false => shown.push(c),
        }
    }
    shown
}

/// Returns a text as one visible line. Call it where free text arrives.
#[must_use]
pub fn line(text: &str) -> String {
    visible(
        &text
            .chars()
            .take(CHARS_MAX)
            .collect::<String>()
            .replace('\n', " "),
    )
}

/// Reads a field with free text as one [`line()`], with `#[serde(deserialize_with)]`.
///
/// # Errors
/// Returns an error if it is no text.
pub fn read_line<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    String::deserialize(from).map(|text| line(&text))
}

/// The same for an optional field.
///
/// # Errors
/// Returns the same errors.
pub fn read_some_line<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<String>::deserialize(from)?.as_deref().map(line))
}

/// Quotes a path or another value as one word of a shell.
pub fn shell(word: impl AsRef<OsStr>) -> String {
    let word = word.as_ref();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "%+,-./:=@_".contains(c);
    match word.to_str() {
        Some(text)
            if text.starts_with(is_plain) && text.chars().all(|c| is_plain(c) || c == '#') =>
        {
            text.to_owned()
        }
        // Our messages have commands between backticks.
        Some(text) if !text.contains(|c| is_hidden(c) || c == '`') => {
            format!("'{}'", text.replace('\'', r"'\''"))
        }
        Some(_) | None => {
            let mut quoted = "$'".to_owned();
            for byte in word.as_encoded_bytes() {
                match char::from(*byte) {
                    c if is_plain(c) => quoted.push(c),
                    _ => drop(write!(quoted, r"\x{byte:02x}")),
                }
            }
            quoted + "'"
        }
    }
}
