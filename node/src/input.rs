//! Reads files and values supplied by users.
//!
//! Editors, shells and terminals alter text in predictable ways: they add a byte order mark, save
//! as UTF-16, or mix their own messages into a command's output. This module undoes what it safely
//! can, and explains the rest.
//!
//! **Invariant:** errors never quote a file's content, because it may be a secret.

mod errors;
mod json;
mod paths;
mod secrets;

#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use zeroize::Zeroizing;

pub use errors::{ReadError, suspicious_character_hint, with_advice};
pub use json::{extract_json, parse_untrusted_json};
pub use paths::{expand_path, expand_path_argument, is_hidden};
pub use secrets::{check_not_secret, starts_secret_key, without_secrets};

/// The maximum size of a configuration file, a certificate and other files that people write.
pub const CONFIG_BYTES_MAX: usize = 1024 * 1024;

/// The maximum size of an exported file. A thousand keys on four chains take one mebibyte.
pub const EXPORT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The magic bytes of common compression formats, and the program that unpacks each.
const COMPRESSION_FORMATS: [(&[u8], &str); 5] = [
    (b"\x1f\x8b", "gunzip"),
    (b"PK\x03\x04", "unzip"),
    (b"BZh", "bunzip2"),
    (b"\xfd7zXZ", "unxz"),
    (b"\x28\xb5\x2f\xfd", "unzstd"),
];

/// Reads a text file or a pipe.
pub fn read_text_file(path: &Path, bytes_max: usize) -> Result<Zeroizing<String>, ReadError> {
    let bytes = File::open(path)
        .and_then(|file| read_one_past(file, bytes_max))
        .map_err(|cause| ReadError::Io {
            path: path.to_owned(),
            cause,
        })?;

    check_size(&bytes, bytes_max)
        .and_then(|()| decode_text(&bytes))
        .map_err(|problem| ReadError::Content {
            path: path.to_owned(),
            problem,
        })
}

/// Reads to the end without decoding, and fails if there are more than `bytes_max` bytes.
pub fn read_bytes(reader: impl Read, bytes_max: usize) -> Result<Zeroizing<Vec<u8>>, String> {
    let bytes =
        read_one_past(reader, bytes_max).map_err(|error| format!("cannot be read: {error}"))?;
    check_size(&bytes, bytes_max)?;
    Ok(bytes)
}

/// Reads at most one byte more than `bytes_max`, which is enough for [`check_size`].
fn read_one_past(reader: impl Read, bytes_max: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    // Allocate up front, because growing the buffer would leave copies of a secret in memory.
    let limit = bytes_max.saturating_add(1);
    let mut bytes = Zeroizing::new(Vec::with_capacity(limit));
    reader
        .take(u64::try_from(limit).unwrap_or(u64::MAX))
        .read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn check_size(bytes: &[u8], bytes_max: usize) -> Result<(), String> {
    if bytes.len() > bytes_max {
        return Err(format!(
            "is larger than {bytes_max} bytes; check that this is the right file"
        ));
    }
    Ok(())
}

/// Returns whether the `format` field of a JSON file is greater than `supported`.
pub fn has_newer_format(json: &[u8], supported: u32) -> bool {
    #[derive(serde::Deserialize)]
    struct Header {
        format: u32,
    }

    serde_json::from_slice::<Header>(json).is_ok_and(|header| header.format > supported)
}

/// Decodes UTF-8 or UTF-16 text.
pub fn decode_text(bytes: &[u8]) -> Result<Zeroizing<String>, String> {
    let bytes = to_utf8(bytes)?;
    std::str::from_utf8(&bytes)
        .map(|text| Zeroizing::new(text.to_owned()))
        .map_err(|error| {
            let before = bytes.get(..error.valid_up_to()).unwrap_or_default();
            let lines = before.iter().filter(|byte| **byte == b'\n').count();
            let line = lines.saturating_add(1);
            format!("line {line} is not UTF-8 text; save the file as UTF-8")
        })
}

/// Converts UTF-16 to UTF-8 and strips any byte order mark. Other input is returned unchanged,
/// because a password doesn't have to be valid UTF-8.
pub fn to_utf8(bytes: &[u8]) -> Result<Zeroizing<Vec<u8>>, String> {
    for (magic, program) in COMPRESSION_FORMATS {
        if bytes.starts_with(magic) {
            return Err(format!("is compressed; run `{program}` on it first"));
        }
    }

    match bytes {
        [0xef, 0xbb, 0xbf, text @ ..] => Ok(Zeroizing::new(text.to_vec())),
        [0xff, 0xfe, text @ ..] => decode_utf16(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => decode_utf16(text, u16::from_be_bytes),
        // Without a byte order mark, the zero byte of an initial ASCII character gives UTF-16 away.
        [1..=0xff, 0, ..] => decode_utf16(bytes, u16::from_le_bytes),
        [0, 1..=0xff, ..] => decode_utf16(bytes, u16::from_be_bytes),
        _ => Ok(Zeroizing::new(bytes.to_vec())),
    }
}

fn decode_utf16(text: &[u8], to_unit: fn([u8; 2]) -> u16) -> Result<Zeroizing<Vec<u8>>, String> {
    const INVALID: &str = "is damaged or is not a text file";

    let (pairs, rest) = text.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(INVALID.to_owned());
    }

    let mut decoded = Zeroizing::new(String::with_capacity(text.len().saturating_mul(2)));
    for character in char::decode_utf16(pairs.iter().copied().map(to_unit)) {
        decoded.push(character.map_err(|_unpaired_surrogate| INVALID)?);
    }
    Ok(Zeroizing::new(decoded.as_bytes().to_vec()))
}
