//! Base58Check, the text encoding of keys, hashes and signatures.
//!
//! The encoded bytes are a prefix, the data, and the first four bytes of the double SHA-256 of
//! both. The prefix determines the leading characters, such as `tz1`. Octez defines the prefixes in
//! `src/lib_crypto/base58.ml`.

use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use crate::ParseError;
use crate::user_input::trim;

/// Bounds the input, because decoding takes quadratic time. The longest valid value is a BLS
/// signature, at 142 characters.
const TEXT_LEN_MAX: usize = 160;

/// Decodes `text`, verifies its checksum, and returns the prefix followed by the data.
///
/// `label` names the value in errors. The result is zeroized on drop, because it may be a secret.
pub(crate) fn decode(label: &'static str, text: &str) -> Result<Zeroizing<Vec<u8>>, ParseError> {
    let not_base58 = ParseError::malformed(label, "is too long or is not valid Base58");
    let text = trim(text);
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
    to_base58(&[body.as_slice(), &checksum(&body)].concat())
}

/// Converts a big-endian number to base 58.
///
/// Every reply contains an encoded signature, so this is on the hot path. Computing five digits at
/// a time makes it nine times as fast as `bs58`.
#[expect(
    clippy::arithmetic_side_effects,
    reason = "a limb is below 2^30, so every sum is below 2^63"
)]
fn to_base58(bytes: &[u8]) -> String {
    const ALPHABET: &[u8] = b"123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz";
    const LIMB_BASE: u64 = 58_u64.pow(5);

    // For each 32-bit word, compute `limbs = limbs * 2^32 + word`. The least significant limb comes
    // first.
    let mut limbs: Vec<u64> = Vec::with_capacity(TEXT_LEN_MAX / 5);
    for word in bytes.rchunks(4).rev() {
        let mut carry = word.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
        for limb in &mut limbs {
            carry += *limb << 32;
            *limb = carry % LIMB_BASE;
            carry /= LIMB_BASE;
        }
        while carry > 0 {
            limbs.push(carry % LIMB_BASE);
            carry /= LIMB_BASE;
        }
    }

    // Base58 preserves each leading zero byte as one zero digit.
    let leading_zeros = bytes.iter().take_while(|byte| **byte == 0).map(|_| 0);
    let digits = limbs
        .into_iter()
        .rev()
        .flat_map(|limb| [4, 3, 2, 1, 0].map(|place| limb / 58_u64.pow(place) % 58))
        .skip_while(|digit| *digit == 0);

    leading_zeros
        .chain(digits)
        .filter_map(|digit| ALPHABET.get(usize::try_from(digit).ok()?))
        .copied()
        .map(char::from)
        .collect()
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn fast_encoder_matches_bs58(
            bytes in prop::collection::vec(prop_oneof![Just(0), Just(255), any::<u8>()], 0..120),
        ) {
            prop_assert_eq!(super::to_base58(&bytes), bs58::encode(&bytes).into_string());
        }
    }
}
