//! The four signature curves that Quorate supports, and the prefixes of the other types of keys.

use crate::coded_enum::coded_enum;

coded_enum! {
    /// A signature curve. The code is the tag that Tezos writes before a key or its hash.
    pub enum Curve as "curve" known "ed25519, secp256k1, p256, bls12-381" {
        /// tz1: Ed25519, which is deterministic.
        Ed25519 = 0 "ed25519",
        /// tz2: ECDSA over secp256k1. The protocol requires a low s.
        Secp256k1 = 1 "secp256k1",
        /// tz3: ECDSA over NIST P-256. The protocol accepts a low and a high s.
        P256 = 2 "p256",
        /// tz4: BLS12-381 with public keys in G1, in the proof-of-possession scheme.
        Bls12_381 = 3 "bls12-381",
    }
}

/// The leading characters of a curve's Base58Check encodings.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct TextPrefixes {
    /// The prefix of a public key hash.
    pub hash: &'static str,
    /// The prefix of a public key.
    pub public_key: &'static str,
    /// The prefix of an unencrypted secret key.
    pub secret_key: &'static str,
    /// The prefix of an encrypted secret key.
    pub encrypted_key: &'static str,
}

impl TextPrefixes {
    /// The types of keys that Octez has and Quorate doesn't, each with its curve tag: ML-DSA-44,
    /// SLH-DSA and BLS48-581. We recognize them to refuse them by name, and to keep their secrets
    /// out of our output.
    const UNSUPPORTED: [(u8, Self); 3] = [
        (
            4,
            Self {
                hash: "tz5",
                public_key: "mdpk",
                secret_key: "mdsk",
                encrypted_key: "mdesk",
            },
        ),
        (
            5,
            Self {
                hash: "tz6",
                public_key: "SLpk",
                secret_key: "SLsk",
                encrypted_key: "SLesk",
            },
        ),
        (
            7,
            Self {
                hash: "tz7",
                public_key: "B8pk",
                secret_key: "B8sk",
                encrypted_key: "B8esk",
            },
        ),
    ];

    /// Returns the prefixes of every type of key, supported or not. Code that recognizes keys in
    /// text, such as the redaction of secrets, must use this so that it can't miss one.
    pub fn all() -> impl Iterator<Item = Self> {
        let supported = Curve::ALL.iter().map(|curve| curve.text_prefixes());
        supported.chain(Self::UNSUPPORTED.map(|(_, prefixes)| prefixes))
    }

    /// Names the type of the key or address in `text`, such as `tz7`, if it is an unsupported one.
    pub(crate) fn unsupported_type_of_text(text: &str) -> Option<&'static str> {
        Self::UNSUPPORTED.iter().find_map(|(_, key)| {
            let prefixes = [key.hash, key.public_key, key.secret_key, key.encrypted_key];
            let is_match = prefixes.iter().any(|prefix| text.starts_with(prefix));
            is_match.then_some(key.hash)
        })
    }

    /// Like [`Self::unsupported_type_of_text`], but for the curve tag of a binary encoding.
    pub(crate) fn unsupported_type_of_tag(tag: u8) -> Option<&'static str> {
        Self::UNSUPPORTED
            .iter()
            .find_map(|(known, key)| (*known == tag).then_some(key.hash))
    }
}

impl Curve {
    /// Returns the leading characters of this curve's keys and hashes.
    pub const fn text_prefixes(self) -> TextPrefixes {
        match self {
            Self::Ed25519 => TextPrefixes {
                hash: "tz1",
                public_key: "edpk",
                secret_key: "edsk",
                encrypted_key: "edesk",
            },
            Self::Secp256k1 => TextPrefixes {
                hash: "tz2",
                public_key: "sppk",
                secret_key: "spsk",
                encrypted_key: "spesk",
            },
            Self::P256 => TextPrefixes {
                hash: "tz3",
                public_key: "p2pk",
                secret_key: "p2sk",
                encrypted_key: "p2esk",
            },
            Self::Bls12_381 => TextPrefixes {
                hash: "tz4",
                public_key: "BLpk",
                secret_key: "BLsk",
                encrypted_key: "BLesk",
            },
        }
    }

    /// Returns the size of a public key in bytes.
    pub const fn public_key_len(self) -> usize {
        match self {
            Self::Ed25519 => 32,
            Self::Secp256k1 | Self::P256 => 33,
            Self::Bls12_381 => 48,
        }
    }
}
