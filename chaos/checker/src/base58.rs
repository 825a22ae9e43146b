//! Base58check as Tezos uses it: a prefix for the type, the bytes, and four bytes of a double
//! SHA-256 (Octez, `src/lib_crypto/base58.ml`, module `Prefix`).

use ring::digest::{SHA256, digest};

/// A type of text: its prefix and number of bytes.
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

/// Key hashes: `tz1...` to `tz4...`.
pub(crate) const TZ1: Format = Format::new(&[0x06, 0xa1, 0x9f], 20);
pub(crate) const TZ2: Format = Format::new(&[0x06, 0xa1, 0xa1], 20);
pub(crate) const TZ3: Format = Format::new(&[0x06, 0xa1, 0xa4], 20);
pub(crate) const TZ4: Format = Format::new(&[0x06, 0xa1, 0xa6], 20);

/// Public keys: `edpk...`, `sppk...`, `p2pk...`, `BLpk...`.
pub(crate) const EDPK: Format = Format::new(&[0x0d, 0x0f, 0x25, 0xd9], 32);
pub(crate) const SPPK: Format = Format::new(&[0x03, 0xfe, 0xe2, 0x56], 33);
pub(crate) const P2PK: Format = Format::new(&[0x03, 0xb2, 0x8b, 0x7f], 33);
pub(crate) const BLPK: Format = Format::new(&[0x06, 0x95, 0x87, 0xcc], 48);

/// Signatures: `edsig...`, `spsig1...`, `p2sig...`, `BLsig...`, and `sig...` for any curve but BLS.
pub(crate) const EDSIG: Format = Format::new(&[0x09, 0xf5, 0xcd, 0x86, 0x12], 64);
pub(crate) const SPSIG: Format = Format::new(&[0x0d, 0x73, 0x65, 0x13, 0x3f], 64);
pub(crate) const P2SIG: Format = Format::new(&[0x36, 0xf0, 0x2c, 0x34], 64);
pub(crate) const BLSIG: Format = Format::new(&[0x28, 0xab, 0x40, 0xcf], 96);
pub(crate) const SIG: Format = Format::new(&[0x04, 0x82, 0x2b], 64);

/// Chain IDs: `Net...`.
const CHAIN: Format = Format::new(&[0x57, 0x52, 0x00], 4);

/// Decodes a text of one of these types.
pub(crate) fn decode<T: Copy>(text: &str, formats: &[(Format, T)]) -> Option<(Vec<u8>, T)> {
    let all = bs58::decode(text).into_vec().ok()?;
    let (body, sum) = all.split_at_checked(all.len().checked_sub(4)?)?;
    if checksum(body) != sum {
        return None;
    }
    formats.iter().find_map(|(form, what)| {
        let bytes = body.strip_prefix(form.prefix)?;
        (bytes.len() == form.length).then(|| (bytes.to_vec(), *what))
    })
}

/// Encodes a chain ID.
pub(crate) fn encode_chain_id(bytes: [u8; 4]) -> String {
    let mut body = CHAIN.prefix.to_vec();
    body.extend(bytes);
    let sum = checksum(&body);
    body.extend(sum);
    bs58::encode(body).into_string()
}

fn checksum(body: &[u8]) -> Vec<u8> {
    let twice = digest(&SHA256, digest(&SHA256, body).as_ref());
    twice.as_ref().iter().take(4).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chain_id_of_mainnet_is_encoded() {
        assert_eq!(encode_chain_id([0x7a, 0x06, 0xa7, 0x70]), "NetXdQprcVkpaWU");
    }

    #[test]
    fn a_wrong_letter_makes_a_text_invalid() {
        let formats = [(EDPK, ())];
        let right = "edpkvRhA1pR2GU3UtUy7qkUj4ZHae6Mv84khijPVhrHXiFAg9raMFD";
        let wrong = "edpkvRhA1pR2GU3UtUy7qkUj4ZHae6Mv84khijPVhrHXiFAg9raMFa";
        assert_eq!(
            decode(right, &formats).map(|(bytes, ())| bytes.len()),
            Some(32)
        );
        assert_eq!(decode(wrong, &formats), None);
        assert_eq!(decode(right, &[(SPPK, ())]), None);
        assert_eq!(decode("", &formats), None);
    }
}
