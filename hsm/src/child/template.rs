//! The PKCS#11 attribute templates for the keys that we create.
//!
//! A public key's template leaves `CKA_PRIVATE` to the token, because AWS CloudHSM accepts only
//! true and YubiHSM 2 only false. Either default works, since we read public keys after the login.

use cryptoki::object::{Attribute, KeyType, ObjectClass};
use tezos::Curve;

use crate::{HsmError, KeyName, curve};

pub(super) const AES_KEY_BYTES: u64 = 32;

/// 65537, in big-endian order.
const RSA_PUBLIC_EXPONENT: [u8; 3] = [1, 0, 1];

/// Whether an object is stored on the token, or disappears with its session.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Storage {
    Token,
    Session,
}

/// Whether a key can leave the token in wrapped form (`CKA_EXTRACTABLE`).
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Extractable {
    Yes,
    No,
}

impl From<Extractable> for Attribute {
    fn from(extractable: Extractable) -> Self {
        Self::Extractable(extractable == Extractable::Yes)
    }
}

pub(super) fn signing_key(name: &KeyName, extractable: Extractable) -> Vec<Attribute> {
    let mut template = sensitive_key(Storage::Token, extractable);
    template.push(Attribute::Sign(true));
    template.extend(name_attributes(name));
    template
}

pub(super) fn verifying_key(curve: Curve, name: &KeyName) -> Result<Vec<Attribute>, HsmError> {
    let mut template = vec![
        Attribute::Token(true),
        Attribute::Verify(true),
        Attribute::EcParams(curve::params(curve)?),
    ];
    template.extend(name_attributes(name));
    Ok(template)
}

pub(super) fn aes_key(storage: Storage, extractable: Extractable) -> Vec<Attribute> {
    let mut template = sensitive_key(storage, extractable);
    template.push(Attribute::Class(ObjectClass::SECRET_KEY));
    template.push(Attribute::KeyType(KeyType::AES));
    template
}

pub(super) fn rsa_public_key(bits: u64) -> Vec<Attribute> {
    vec![
        Attribute::Token(true),
        Attribute::ModulusBits(bits.into()),
        Attribute::PublicExponent(RSA_PUBLIC_EXPONENT.to_vec()),
    ]
}

/// The base template for a key that requires a login and never reveals its value in plaintext.
pub(super) fn sensitive_key(storage: Storage, extractable: Extractable) -> Vec<Attribute> {
    vec![
        Attribute::Token(storage == Storage::Token),
        Attribute::Private(true),
        Attribute::Sensitive(true),
        extractable.into(),
    ]
}

pub(super) fn name_attributes(name: &KeyName) -> impl Iterator<Item = Attribute> {
    let id = name.id.clone().map(Attribute::Id);
    let label = name
        .label
        .clone()
        .map(|label| Attribute::Label(label.into_bytes()));
    id.into_iter().chain(label)
}

pub(super) fn key_type(curve: Curve) -> KeyType {
    match curve {
        Curve::Ed25519 => KeyType::EC_EDWARDS,
        // PKCS#11 has no BLS key type. `curve::params` is what rejects that curve.
        Curve::Secp256k1 | Curve::P256 | Curve::Bls12_381 => KeyType::EC,
    }
}
