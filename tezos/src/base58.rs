//! Base58Check, the text encoding of keys, hashes and signatures.
//!
//! The encoded bytes are a prefix, the data, and the first four bytes of the double SHA-256 of
//! both. The prefix determines the leading characters, such as `tz1`. Octez defines the prefixes in
//! `src/lib_crypto/base58.ml`.

use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use crate::user_input::trim;
use crate::{ParseError, TextPrefixes};

/// Bounds the input, because decoding takes quadratic time. The longest valid value is a BLS
/// signature, at 142 characters.
const TEXT_LEN_MAX: usize = 160;

/// Decodes `text`, verifies its checksum, and returns the prefix followed by the data.
///
/// `label` names the value in errors. The result is zeroized on drop, because it may be a secret.
pub(crate) fn decode(label: &'static str, text: &str) -> Result<Zeroizing<Vec<u8>>, ParseError> {
    let not_base58 = ParseError::malformed(label, "is too long or is not valid Base58");
    let text = trim(text);
    if let Some(key_type) = TextPrefixes::unsupported_type_of_text(text) {
        return Err(ParseError::Unsupported { key_type });
    }
    if text.len() > TEXT_LEN_MAX {
        return Err(not_base58);
    }

    let mut bytes = Zeroizing::new(vec![0; TEXT_LEN_MAX]);
    let decoded_len = bs58::decode(text)
        .onto(bytes.as_mut_slice())
        .map_err(|_invalid| not_base58)?;
    bytes.truncate(decoded_len);

    let body_len = match bytes.split_last_chunk() {
        Some((body, found)) if *found == checksum(body) => body.len(),
        _ => {
            return Err(ParseError::malformed(
                label,
                "has the wrong checksum, so it was probably mistyped or truncated",
            ));
        }
    };
    bytes.truncate(body_len);
    Ok(bytes)
}

/// Encodes public data. Use [`encode_secret`] for anything that must not linger in memory.
pub(crate) fn encode(prefix: &[u8], data: &[u8]) -> String {
    let body = [prefix, data].concat();
    bs58::encode([body.as_slice(), &checksum(&body)].concat()).into_string()
}

/// Encodes a secret, and wipes all intermediate copies.
pub(crate) fn encode_secret(prefix: &[u8], data: &[u8]) -> Zeroizing<String> {
    let body = Zeroizing::new([prefix, data].concat());
    let decoded = Zeroizing::new([body.as_slice(), &checksum(&body)].concat());

    // Reserve enough space up front, because reallocating would leave a copy of the secret behind.
    let mut text = Zeroizing::new(String::with_capacity(TEXT_LEN_MAX));
    #[expect(clippy::expect_used, reason = "encoding into a String cannot fail")]
    bs58::encode(decoded.as_slice())
        .onto(&mut *text)
        .expect("a String has room");
    text
}

fn checksum(body: &[u8]) -> [u8; 4] {
    let [first, second, third, fourth, ..] = <[u8; 32]>::from(Sha256::digest(Sha256::digest(body)));
    [first, second, third, fourth]
}
