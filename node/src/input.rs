//! Reads files and values supplied by users.
//!
//! Editors, shells and terminals alter text in predictable ways: they add a byte order mark, save
//! as UTF-16, or mix their own messages into a command's output. This module undoes those changes.
//! Anything else gets its parser's error.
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

use encoding_rs::{DecoderResult, Encoding, UTF_8};
use zeroize::Zeroizing;

pub use errors::{ReadError, with_advice};
pub use json::{extract_json, parse_untrusted_json};
pub use paths::{expand_path, expand_path_argument, is_hidden};
pub use secrets::{check_not_secret, starts_secret_key, without_secrets};

/// The maximum size of a configuration file, a certificate and other files that people write.
pub const CONFIG_BYTES_MAX: usize = 1024 * 1024;

/// The maximum size of an exported file. A thousand keys on four chains take one mebibyte.
pub const EXPORT_BYTES_MAX: usize = 16 * 1024 * 1024;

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

/// Decodes UTF-8, or UTF-16 that starts with a byte order mark.
pub fn decode_text(bytes: &[u8]) -> Result<Zeroizing<String>, String> {
    decode_text_as(UTF_8, bytes)
}

/// Decodes text in `encoding`, unless it starts with the byte order mark of another one.
pub(crate) fn decode_text_as(
    encoding: &'static Encoding,
    bytes: &[u8],
) -> Result<Zeroizing<String>, String> {
    let mut decoder = encoding.new_decoder();
    // Allocate up front, because growing the string would leave copies of a secret in memory.
    let capacity = decoder
        .max_utf8_buffer_length_without_replacement(bytes.len())
        .ok_or("is too large")?;
    let mut text = Zeroizing::new(String::with_capacity(capacity));

    let is_last = true;
    let (result, _read) = decoder.decode_to_string_without_replacement(bytes, &mut text, is_last);
    if result != DecoderResult::InputEmpty {
        let line = text.split('\n').count();
        return Err(format!(
            "is not UTF-8 text at line {line}; check that this is the right file, and save it as UTF-8"
        ));
    }
    Ok(text)
}
