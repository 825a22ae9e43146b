//! Loads test vectors that were produced independently of this crate. See
//! `tests/taquito/README.md`.

use serde_json::Value;
use tezos::Curve;

pub(crate) fn load() -> Value {
    serde_json::from_str(include_str!("../../../tests/taquito/cases.json")).unwrap()
}

pub(crate) fn group(group: &str) -> Vec<Value> {
    let entries = load()[group].as_array().unwrap().clone();
    assert!(!entries.is_empty(), "no cases under {group}");
    entries
}

pub(crate) fn text<'a>(entry: &'a Value, field: &str) -> &'a str {
    entry[field]
        .as_str()
        .unwrap_or_else(|| panic!("{field} is missing in {entry}"))
}

pub(crate) fn bytes(entry: &Value, field: &str) -> Vec<u8> {
    hex::decode(text(entry, field)).unwrap()
}

pub(crate) fn number(entry: &Value, field: &str) -> u32 {
    u32::try_from(
        entry[field]
            .as_u64()
            .unwrap_or_else(|| panic!("{field} in {entry}")),
    )
    .unwrap()
}

pub(crate) fn curve(entry: &Value) -> Curve {
    text(entry, "curve").replace('_', "-").parse().unwrap()
}

/// Encodes Base58Check without using the crate under test.
pub(crate) fn to_base58(prefix: &[u8], content: &[u8]) -> String {
    use sha2::{Digest as _, Sha256};
    let body = [prefix, content].concat();
    let checksum = Sha256::digest(Sha256::digest(&body));
    bs58::encode([body.as_slice(), &checksum[..4]].concat()).into_string()
}

/// Decodes Base58Check without using the crate under test, and strips the prefix and checksum.
pub(crate) fn from_base58(prefix_len: usize, text: &str) -> Vec<u8> {
    let decoded = bs58::decode(text).into_vec().unwrap();
    decoded[prefix_len..decoded.len().checked_sub(4).unwrap()].to_vec()
}
