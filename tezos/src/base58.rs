//! Base58Check, the text form of keys, hashes and signatures: base58(prefix, data, first four bytes
//! of SHA-256(SHA-256(prefix, data))). The prefix gives a text its first letters. All prefixes are
//! those of Octez (`src/lib_crypto/base58.ml`, `Prefix`).

use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use crate::ParseError;
use crate::typed::trim;

/// The longest text has 142 characters (a BLS signature). Decoding takes quadratic time, so longer
/// text is refused.
const TEXT_LEN_MAX: usize = 160;

/// Decodes `text` and checks its checksum. The result starts with the prefix. It is wiped when
/// dropped, because it may be a secret.
pub(crate) fn decode(what: &'static str, text: &str) -> Result<Zeroizing<Vec<u8>>, ParseError> {
    let error = |problem| ParseError::Form { what, problem };
    let not_base58 = error("is not base58, or too long");
    let text = trim(text);
    if text.len() > TEXT_LEN_MAX {
        return Err(not_base58);
    }
    let mut bytes = Zeroizing::new(vec![0; TEXT_LEN_MAX]);
    let length = bs58::decode(text)
        .onto(bytes.as_mut_slice())
        .map_err(|_not_in_the_alphabet| not_base58)?;
    bytes.truncate(length);
    let length = match bytes.split_last_chunk() {
        Some((body, found)) if *found == checksum(body) => body.len(),
        _ => return Err(error("has a wrong checksum: it was mistyped or cut")),
    };
    bytes.truncate(length);
    Ok(bytes)
}

pub(crate) fn encode(prefix: &[u8], data: &[u8]) -> String {
    let body = [prefix, data].concat();
    digits(&[body.as_slice(), &checksum(&body)].concat())
}

/// Returns the bytes as one number in base 58. It calculates with five digits at a time, which is nine times
/// as fast as `bs58`. Each reply has a signature in this form.
#[expect(
    clippy::arithmetic_side_effects,
    reason = "a group is below 2^30, so every sum is below 2^63"
)]
fn digits(bytes: &[u8]) -> String {
    const ALPHABET: &[u8] = b"123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz";
    const GROUP: u64 = 58_u64.pow(5);
    let mut groups: Vec<u64> = Vec::with_capacity(TEXT_LEN_MAX / 5); // the lowest first
    for word in bytes.rchunks(4).rev() {
        let mut carry = word.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
        for group in &mut groups {
            carry += *group << 32;
            (*group, carry) = (carry % GROUP, carry / GROUP);
        }
        while carry > 0 {
            groups.push(carry % GROUP);
            carry /= GROUP;
        }
    }
    let digits_of = |group: u64| [4, 3, 2, 1, 0].map(|place| group / 58_u64.pow(place) % 58);
    let number = groups.into_iter().rev().flat_map(digits_of);
    // Each zero byte at the start is one digit.
    let zeros = bytes.iter().take_while(|byte| **byte == 0).map(|_| 0);
    let digits = zeros.chain(number.skip_while(|digit| *digit == 0));
    let letters = digits.filter_map(|digit| ALPHABET.get(usize::try_from(digit).ok()?));
    letters.copied().map(char::from).collect()
}

/// Encodes a secret, and wipes all intermediate copies.
pub(crate) fn encode_secret(prefix: &[u8], data: &[u8]) -> Zeroizing<String> {
    let body = Zeroizing::new([prefix, data].concat());
    let decoded = Zeroizing::new([body.as_slice(), &checksum(&body)].concat());
    // A string that never grows leaves no copy behind.
    let mut text = Zeroizing::new(String::with_capacity(TEXT_LEN_MAX));
    #[expect(
        clippy::expect_used,
        reason = "a String grows as needed: there is no other error"
    )]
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
            prop_assert_eq!(super::digits(&bytes), bs58::encode(&bytes).into_string());
        }
    }
}
