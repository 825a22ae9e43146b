//! Decodes and verifies signatures independently of the signer.
//!
//! The rules come from `src/lib_crypto` in Octez. tz1, tz2 and tz3 keys sign the BLAKE2b-256 hash
//! of a message, while tz4 keys sign the message itself with the BLS proof-of-possession scheme.

use blake2::digest::consts::{U20, U32};
use blake2::{Blake2b, Digest as _};
use k256::ecdsa::signature::hazmat::PrehashVerifier as _;

use crate::base58::{
    self, BLPK, BLSIG, EDPK, EDSIG, P2PK, P2SIG, SIG, SPPK, SPSIG, TZ1, TZ2, TZ3, TZ4,
};

/// The domain separation tag for BLS signatures (`bls12_381_signature.ml` in Octez).
const BLS_DOMAIN: &[u8] = b"BLS_SIG_BLS12381G2_XMD:SHA-256_SSWU_RO_POP_";

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Curve {
    Ed25519,
    Secp256k1,
    P256,
    Bls12_381,
}

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Signature {
    /// The raw signature, which doesn't depend on the Base58 prefix that it was written with.
    Bytes(Vec<u8>),
    /// Text that doesn't decode to a signature.
    Malformed(String),
}

/// Decodes a signature in any format that Octez accepts.
pub(crate) fn decode(text: &str) -> Signature {
    let formats = [EDSIG, SPSIG, P2SIG, BLSIG, SIG].map(|format| (format, ()));
    match base58::decode(text, &formats) {
        Some((bytes, ())) => Signature::Bytes(bytes),
        None => Signature::Malformed(text.to_owned()),
    }
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct PublicKey {
    curve: Curve,
    bytes: Vec<u8>,
}

impl PublicKey {
    /// Decodes `edpk...`, `sppk...`, `p2pk...` or `BLpk...`.
    pub(crate) fn decode(text: &str) -> Option<Self> {
        let formats = [
            (EDPK, Curve::Ed25519),
            (SPPK, Curve::Secp256k1),
            (P2PK, Curve::P256),
            (BLPK, Curve::Bls12_381),
        ];
        base58::decode(text, &formats).map(|(bytes, curve)| Self { curve, bytes })
    }

    /// Returns whether `text` is this key's public key hash.
    pub(crate) fn hashes_to(&self, text: &str) -> bool {
        let formats = [
            (TZ1, Curve::Ed25519),
            (TZ2, Curve::Secp256k1),
            (TZ3, Curve::P256),
            (TZ4, Curve::Bls12_381),
        ];

        let hash = Blake2b::<U20>::digest(&self.bytes);
        base58::decode(text, &formats)
            .is_some_and(|(bytes, curve)| curve == self.curve && bytes == hash[..])
    }

    /// Returns whether the Tezos protocol would accept `signature` for `message`.
    pub(crate) fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        let digest = Blake2b::<U32>::digest(message);
        match self.curve {
            Curve::Ed25519 => {
                ring::signature::UnparsedPublicKey::new(&ring::signature::ED25519, &self.bytes)
                    .verify(&digest, signature)
                    .is_ok()
            }
            Curve::Secp256k1 => verify_secp256k1(&self.bytes, &digest, signature).unwrap_or(false),
            Curve::P256 => verify_p256(&self.bytes, &digest, signature).unwrap_or(false),
            Curve::Bls12_381 => verify_bls(&self.bytes, message, signature).unwrap_or(false),
        }
    }
}

fn verify_secp256k1(key: &[u8], digest: &[u8], signature: &[u8]) -> Option<bool> {
    let key = k256::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
    let signature = k256::ecdsa::Signature::from_slice(signature).ok()?;

    // Tezos requires a low `s` on this curve, whereas it accepts either form on P-256.
    let has_low_s = signature.normalize_s() == signature;
    Some(has_low_s && key.verify_prehash(digest, &signature).is_ok())
}

fn verify_p256(key: &[u8], digest: &[u8], signature: &[u8]) -> Option<bool> {
    let key = p256::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
    let signature = p256::ecdsa::Signature::from_slice(signature).ok()?;
    Some(key.verify_prehash(digest, &signature).is_ok())
}

fn verify_bls(key: &[u8], message: &[u8], signature: &[u8]) -> Option<bool> {
    let key = blst::min_pk::PublicKey::from_bytes(key).ok()?;
    let signature = blst::min_pk::Signature::from_bytes(signature).ok()?;
    let result = signature.verify(true, message, BLS_DOMAIN, &[], &key, true);
    Some(result == blst::BLST_ERROR::BLST_SUCCESS)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;
    use crate::test_vectors;

    #[derive(Deserialize)]
    struct SignatureCase {
        public_key_hash: String,
        public_key: String,
        message_hex: String,
        signature: String,
    }

    /// The two forms of one ECDSA signature, with a low and a high `s`.
    #[derive(Deserialize)]
    struct Twins {
        public_key: String,
        message_hex: String,
        low: String,
        high: String,
        high_verifies: bool,
    }

    fn from_hex(digits: &str) -> Vec<u8> {
        hex::decode(digits).unwrap()
    }

    #[test]
    fn signatures_of_every_curve_are_verified() {
        let mut curves = std::collections::BTreeSet::new();
        for case in test_vectors::load::<SignatureCase>("signatures") {
            let key = PublicKey::decode(&case.public_key).unwrap();
            assert!(
                key.hashes_to(&case.public_key_hash),
                "{}",
                case.public_key_hash
            );
            assert!(!key.hashes_to("tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSy"));

            let message = from_hex(&case.message_hex);
            let Signature::Bytes(mut signature) = decode(&case.signature) else {
                panic!("{} is a signature", case.signature);
            };
            assert!(key.verifies(&message, &signature), "{}", case.signature);

            let mut tampered = message.clone();
            tampered[1] ^= 1;
            assert!(!key.verifies(&tampered, &signature));

            signature[40] ^= 1;
            assert!(!key.verifies(&message, &signature));
            assert!(!key.verifies(&message, &signature[1..]));

            curves.insert(key.curve);
        }
        assert_eq!(curves.len(), 4);
    }

    #[test]
    fn a_high_s_is_valid_where_the_protocol_accepts_it() {
        for twins in test_vectors::load::<Twins>("twins") {
            let key = PublicKey::decode(&twins.public_key).unwrap();
            let message = from_hex(&twins.message_hex);
            assert!(key.verifies(&message, &from_hex(&twins.low)));
            assert_eq!(
                key.verifies(&message, &from_hex(&twins.high)),
                twins.high_verifies
            );
        }
    }

    #[test]
    fn both_encodings_of_a_signature_are_equal() {
        // The signature of block 66491 of Parisnet.
        let generic = "siguhDHAEDqBhyVgWxuDHFff2cT5esvHAuoiDtg8AHmPxAKUGNX2jjek\
                       FQJNVEaqyVbHYJME143EkDafUuoU4TRZBNzdnMVf";
        let Signature::Bytes(raw) = decode(generic) else {
            panic!("it is a signature");
        };

        // Encode the same bytes with the `p2sig` prefix.
        let mut body = vec![0x36, 0xf0, 0x2c, 0x34];
        body.extend(&raw);
        let once = ring::digest::digest(&ring::digest::SHA256, &body);
        let twice = ring::digest::digest(&ring::digest::SHA256, once.as_ref());
        body.extend(&twice.as_ref()[..4]);

        assert_eq!(
            decode(&bs58::encode(body).into_string()),
            Signature::Bytes(raw)
        );
    }
}
