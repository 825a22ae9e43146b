//! The Base58Check encoding of Tezos keys, signatures and chain IDs.
//!
//! An encoded value consists of a type prefix, a payload and a four-byte checksum. The prefixes are
//! defined in Octez, in the `Prefix` module of `src/lib_crypto/base58.ml`.

use ring::digest::{SHA256, digest};

/// The prefix and payload length that identify one type of value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Format {
    prefix: &'static [u8],
    length: usize,
}

impl Format {
    const fn new(prefix: &'static [u8], length: usize) -> Self {
        Self { prefix, length }
    }
}

// Key hashes: `tz1...` to `tz4...`.
pub(crate) const TZ1: Format = Format::new(&[0x06, 0xa1, 0x9f], 20);
pub(crate) const TZ2: Format = Format::new(&[0x06, 0xa1, 0xa1], 20);
pub(crate) const TZ3: Format = Format::new(&[0x06, 0xa1, 0xa4], 20);
pub(crate) const TZ4: Format = Format::new(&[0x06, 0xa1, 0xa6], 20);

// Public keys: `edpk...`, `sppk...`, `p2pk...`, `BLpk...`.
pub(crate) const EDPK: Format = Format::new(&[0x0d, 0x0f, 0x25, 0xd9], 32);
pub(crate) const SPPK: Format = Format::new(&[0x03, 0xfe, 0xe2, 0x56], 33);
pub(crate) const P2PK: Format = Format::new(&[0x03, 0xb2, 0x8b, 0x7f], 33);
pub(crate) const BLPK: Format = Format::new(&[0x06, 0x95, 0x87, 0xcc], 48);

// Signatures: `edsig...`, `spsig1...`, `p2sig...`, `BLsig...`, and `sig...` for any curve but BLS.
pub(crate) const EDSIG: Format = Format::new(&[0x09, 0xf5, 0xcd, 0x86, 0x12], 64);
pub(crate) const SPSIG: Format = Format::new(&[0x0d, 0x73, 0x65, 0x13, 0x3f], 64);
pub(crate) const P2SIG: Format = Format::new(&[0x36, 0xf0, 0x2c, 0x34], 64);
pub(crate) const BLSIG: Format = Format::new(&[0x28, 0xab, 0x40, 0xcf], 96);
pub(crate) const SIG: Format = Format::new(&[0x04, 0x82, 0x2b], 64);

// Chain IDs: `Net...`.
const CHAIN: Format = Format::new(&[0x57, 0x52, 0x00], 4);

/// Decodes `text` if it has one of the given formats, returning the payload and the tag that the
/// caller paired with that format.
pub(crate) fn decode<T: Copy>(text: &str, formats: &[(Format, T)]) -> Option<(Vec<u8>, T)> {
    let decoded = bs58::decode(text).into_vec().ok()?;
    let (body, expected_checksum) = decoded.split_at_checked(decoded.len().checked_sub(4)?)?;
    if checksum(body) != expected_checksum {
        return None;
    }

    for (format, tag) in formats {
        if let Some(payload) = body.strip_prefix(format.prefix)
            && payload.len() == format.length
        {
            return Some((payload.to_vec(), *tag));
        }
    }
    None
}

pub(crate) fn encode_chain_id(bytes: [u8; 4]) -> String {
    let mut body = CHAIN.prefix.to_vec();
    body.extend(bytes);
    let sum = checksum(&body);
    body.extend(sum);
    bs58::encode(body).into_string()
}

fn checksum(body: &[u8]) -> Vec<u8> {
    let double_hash = digest(&SHA256, digest(&SHA256, body).as_ref());
    double_hash.as_ref().iter().take(4).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_the_mainnet_chain_id() {
        assert_eq!(encode_chain_id([0x7a, 0x06, 0xa7, 0x70]), "NetXdQprcVkpaWU");
    }

    #[test]
    fn rejects_a_wrong_checksum_or_prefix() {
        let formats = [(EDPK, ())];
        let valid = "edpkvRhA1pR2GU3UtUy7qkUj4ZHae6Mv84khijPVhrHXiFAg9raMFD";
        let mistyped = "edpkvRhA1pR2GU3UtUy7qkUj4ZHae6Mv84khijPVhrHXiFAg9raMFa";
        assert_eq!(
            decode(valid, &formats).map(|(bytes, ())| bytes.len()),
            Some(32)
        );
        assert_eq!(decode(mistyped, &formats), None);
        assert_eq!(decode(valid, &[(SPPK, ())]), None);
        assert_eq!(decode("", &formats), None);
    }
}
