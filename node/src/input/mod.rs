//! Reads the files that people save, copy and export. Editors, shells and terminals change them: they add a
//! byte order mark, use UTF-16, or mix messages into the output of a command.
//!
//! **Invariant:** no error repeats the content, because it may be a secret.

mod errors;

use std::env;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde_json::Value;
use tezos::printed::line;
use tezos::typed::trim;
use zeroize::Zeroizing;

pub use errors::{
    check_not_secret, odd_character, starts_secret_key, with_advice, without_secrets,
};

/// The maximum size of a configuration file, a certificate and other files that people write.
pub const WRITTEN_BYTES_MAX: usize = 1024 * 1024;

/// The maximum size of an exported file. A thousand keys on four chains take one mebibyte.
pub const EXPORT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// How compressed files start, and what opens them.
const COMPRESSION_FORMATS: [(&[u8], &str); 5] = [
    (b"\x1f\x8b", "gunzip"),
    (b"PK\x03\x04", "unzip"),
    (b"BZh", "bunzip2"),
    (b"\xfd7zXZ", "unxz"),
    (b"\x28\xb5\x2f\xfd", "unzstd"),
];

/// Reads a text file or a pipe.
pub fn file(path: &Path, bytes_max: usize) -> Result<Zeroizing<String>, String> {
    let text = File::open(path)
        .map_err(|error| format!("cannot be read: {error}"))
        .and_then(|file| text(&bytes(file, bytes_max)?));
    text.map_err(|what| format!("{}: {what}", path.display()))
}

/// Reads everything, as it is.
pub fn bytes(from: impl Read, bytes_max: usize) -> Result<Zeroizing<Vec<u8>>, String> {
    // Reserved completely: a growing buffer leaves copies of a secret behind.
    let limit = bytes_max.saturating_add(1);
    let mut bytes = Zeroizing::new(Vec::with_capacity(limit));
    let mut from = from.take(u64::try_from(limit).unwrap_or(u64::MAX));
    from.read_to_end(&mut bytes)
        .map_err(|error| format!("cannot be read: {error}"))?;
    if bytes.len() > bytes_max {
        return Err(format!(
            "is larger than {bytes_max} bytes, so it is another file"
        ));
    }
    Ok(bytes)
}

/// Returns the content of a file as text.
pub fn text(bytes: &[u8]) -> Result<Zeroizing<String>, String> {
    let bytes = decode(bytes)?;
    std::str::from_utf8(&bytes)
        .map(|text| Zeroizing::new(text.to_owned()))
        .map_err(|error| {
            let before = bytes.get(..error.valid_up_to()).unwrap_or_default();
            let lines = before.iter().filter(|byte| **byte == b'\n').count();
            let line = lines.saturating_add(1);
            format!("line {line} is not UTF-8 text; save the file as UTF-8")
        })
}

/// Converts UTF-16 into UTF-8, and leaves out a byte order mark. Other bytes stay: a password need not be UTF-8.
pub fn decode(bytes: &[u8]) -> Result<Zeroizing<Vec<u8>>, String> {
    let starts = |(start, _): &&(&[u8], _)| bytes.starts_with(start);
    if let Some((_, program)) = COMPRESSION_FORMATS.iter().find(starts) {
        return Err(format!("is compressed; run `{program}` on it first"));
    }
    let (little, text) = match bytes {
        [0xef, 0xbb, 0xbf, text @ ..] => return Ok(Zeroizing::new(text.to_vec())),
        [0xff, 0xfe, text @ ..] => (true, text),
        [0xfe, 0xff, text @ ..] => (false, text),
        // Without a mark, the first character of a text in UTF-16 still has a zero byte.
        [1..=0xff, 0, ..] => (true, bytes),
        [0, 1..=0xff, ..] => (false, bytes),
        _ => return Ok(Zeroizing::new(bytes.to_vec())),
    };
    let (pairs, rest) = text.as_chunks::<2>();
    let units = pairs.iter().map(|pair| match little {
        true => u16::from_le_bytes(*pair),
        false => u16::from_be_bytes(*pair),
    });
    let mut decoded = Zeroizing::new(String::with_capacity(text.len().saturating_mul(2)));
    for character in char::decode_utf16(units) {
        decoded.push(character.map_err(|_half| "is not text, or damaged".to_owned())?);
    }
    match rest.is_empty() {
        true => Ok(Zeroizing::new(decoded.as_bytes().to_vec())),
        false => Err("is not text, or damaged".to_owned()),
    }
}

/// Returns the JSON in an exported file, without the messages that a terminal has added before and after it.
pub fn json(text: &str) -> Result<&str, String> {
    // A line of JSON that was cut has at least one of these, and must stay.
    let is_prompt = |line: &str| line.starts_with('[') && line.contains('@');
    let is_terminal_output = |line: &str| {
        !line.contains(['{', '}', '"']) && (!line.contains(['[', ']']) || is_prompt(line))
    };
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
        None => Err("is empty, so its export has failed, or its copy; make it again".to_owned()),
        Some('{' | '[') => Ok(json),
        Some('<') => Err("is a web page, not JSON; export it again".to_owned()),
        Some(_) if json.lines().next().is_some_and(|line| line.contains(',')) => {
            Err("is CSV; export it as JSON".to_owned())
        }
        Some(_) => Err("is not JSON; export it as JSON".to_owned()),
    }
}

/// Reads JSON from another machine. Each text in it becomes one visible line.
pub fn foreign<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    fn sanitize(value: Value) -> Value {
        match value {
            Value::String(text) => line(&text).into(),
            Value::Array(items) => items.into_iter().map(sanitize).collect(),
            Value::Object(fields) => fields
                .into_iter()
                .map(|(name, value)| (line(&name), sanitize(value)))
                .collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) => value,
        }
    }
    serde_json::from_value(sanitize(serde_json::from_slice(json)?))
}

/// Returns a typed path without what surrounds it, with the home directory in place of `~`.
pub fn path(typed: &str) -> Result<PathBuf, String> {
    let text = trim(typed);
    if let Some(name) = find_shell_variable(text) {
        return Err(format!(
            "{name} has a meaning only in a shell, which did not replace it; write its value"
        ));
    }
    let Some(rest) = text.strip_prefix('~') else {
        return Ok(text.into());
    };
    let (user, below) = rest.split_once('/').unwrap_or((rest, ""));
    let home = home(user).filter(|home| home.is_absolute());
    let home = home.ok_or_else(|| format!("~{user} has no home directory; write the full path"))?;
    Ok(home.join(below.trim_start_matches('/')))
}

/// Returns the home directory of a user, or without a name that of this process.
fn home(user: &str) -> Option<PathBuf> {
    if user.is_empty() {
        return env::home_dir();
    }
    let users = std::fs::read_to_string("/etc/passwd").ok()?;
    let entry = users
        .lines()
        .find(|line| line.split(':').next() == Some(user))?;
    entry.split(':').nth(5).map(PathBuf::from)
}

/// The same for a path in an argument. A file may really have `$` in its name.
pub fn argument(typed: &str) -> Result<PathBuf, String> {
    match path(typed) {
        Ok(_) if typed.is_empty() => Err("the path is empty; is its variable set?".to_owned()),
        Err(_) if Path::new(typed).exists() => Ok(typed.into()),
        meant => meant,
    }
}

/// Returns the first variable of a shell in a text, such as `$HOME`.
fn find_shell_variable(text: &str) -> Option<String> {
    let is_start = |c: char| c.is_ascii_alphabetic() || matches!(c, '_' | '{');
    let is_other = |c: char| !is_start(c) && !c.is_ascii_digit() && c != '}';
    let mut after = text.split('$').skip(1);
    let name = after
        .find(|after| after.starts_with(is_start))?
        .split(is_other)
        .next()?;
    // Anything else may be a part of a password in the wrong place.
    match name.contains(char::is_lowercase) {
        true => Some("a name after `$`".to_owned()),
        false => Some(format!("${name}")),
    }
}

#[cfg(test)]
mod tests;
