//! Converts curves, points and signatures between PKCS#11 and Tezos.
//!
//! Sources: PKCS#11 v2.40 mechanisms, section 2.3 (EC keys, `CKM_ECDSA`); v3.0, section 2.3.5
//! (Edwards keys, `CKM_EDDSA`); SEC 1 (points); RFC 8410 (the object identifier of Ed25519).

use tezos::{Curve, PublicKey, Signature};

use crate::{HsmError, HsmErrorKind};

const DER_BIT_STRING: u8 = 0x03;
const DER_OCTET_STRING: u8 = 0x04;

/// The length of an ECDSA signature that consists of just r and s.
const RAW_SIGNATURE_BYTES: usize = 64;

/// The `CKA_EC_PARAMS` values that we recognize: object identifiers, and for Ed25519 also the
/// curve's name. New keys use the first entry for their curve.
const PARAMS: [(Curve, &[u8]); 5] = [
    (Curve::P256, b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07"),
    (Curve::Secp256k1, b"\x06\x05\x2b\x81\x04\x00\x0a"),
    (Curve::Ed25519, b"\x13\x0cedwards25519"),
    (Curve::Ed25519, b"\x06\x03\x2b\x65\x70"),
    // Some modules wrote this before PKCS#11 v3.0 was final.
    (
        Curve::Ed25519,
        b"\x06\x09\x2b\x06\x01\x04\x01\xda\x47\x0f\x01",
    ),
];

pub(crate) fn from_ec_params(params: &[u8]) -> Option<Curve> {
    let (curve, _) = PARAMS.iter().find(|(_, known)| *known == params)?;
    Some(*curve)
}

/// Returns the `CKA_EC_PARAMS` of a new key.
pub(crate) fn params(curve: Curve) -> Result<Vec<u8>, HsmError> {
    match PARAMS.iter().find(|(known, _)| *known == curve) {
        Some((_, params)) => Ok(params.to_vec()),
        None => Err(HsmError::unusable(format!(
            "PKCS#11 does not support {curve} keys; use a [[keystore]] with backend = \"sealed\""
        ))),
    }
}

/// Reads a public key from a `CKA_EC_POINT`.
///
/// The standard wraps the point in a DER octet string, but some tokens use a bit string or no
/// wrapper at all.
pub(crate) fn public_key(curve: Curve, value: &[u8]) -> Result<PublicKey, HsmError> {
    let unwrapped = match value {
        [DER_OCTET_STRING, length, point @ ..] if usize::from(*length) == point.len() => point,
        [DER_BIT_STRING, length, 0x00, point @ ..]
            if usize::from(*length) == point.len().saturating_add(1) =>
        {
            point
        }
        _ => &[],
    };

    // Try the bare point first, because it can start with the same bytes as an octet string.
    let read = |point| {
        PublicKey::from_raw(curve, &convert_point(curve, point, PointForm::Compressed)?).ok()
    };
    read(value).or_else(|| read(unwrapped)).ok_or_else(|| {
        let length = value.len();
        HsmError::unusable(format!(
            "the key's CKA_EC_POINT ({length} bytes) is not a valid {curve} public key"
        ))
    })
}

/// Returns the `CKA_EC_POINT` of a public key: a DER octet string with the uncompressed point, or
/// with the 32 bytes of an Ed25519 key (PKCS#11 v3.0, sections 2.3.3 and 2.3.5).
pub(crate) fn point(key: &PublicKey) -> Result<Vec<u8>, HsmError> {
    let invalid = || {
        HsmError::unusable(format!(
            "the public key of {} is not a valid curve point",
            key.hash()
        ))
    };
    let point =
        convert_point(key.curve(), key.as_raw(), PointForm::Uncompressed).ok_or_else(invalid)?;

    // A point is at most 96 bytes long, so DER's one-byte length form is enough.
    let length = u8::try_from(point.len()).map_err(|_long| invalid())?;
    Ok([&[DER_OCTET_STRING, length], point.as_slice()].concat())
}

#[derive(Clone, Copy, PartialEq)]
enum PointForm {
    /// The form that Tezos uses.
    Compressed,
    /// The form that PKCS#11 uses.
    Uncompressed,
}

/// Compresses or decompresses a point. An Ed25519 key has only one form.
fn convert_point(curve: Curve, point: &[u8], form: PointForm) -> Option<Vec<u8>> {
    let compress = form == PointForm::Compressed;
    Some(match curve {
        Curve::P256 => {
            let key = p256::ecdsa::VerifyingKey::from_sec1_bytes(point).ok()?;
            key.to_sec1_point(compress).as_bytes().to_vec()
        }
        Curve::Secp256k1 => {
            let key = k256::ecdsa::VerifyingKey::from_sec1_bytes(point).ok()?;
            key.to_sec1_point(compress).as_bytes().to_vec()
        }
        Curve::Ed25519 | Curve::Bls12_381 => point.to_vec(),
    })
}

/// Parses the output of `C_Sign`, and normalizes an ECDSA signature to a low s.
///
/// The standard concatenates r and s, but some modules return DER.
pub(crate) fn signature(curve: Curve, value: &[u8]) -> Result<Signature, HsmError> {
    let raw = match (curve, value.len()) {
        (_, RAW_SIGNATURE_BYTES) | (Curve::Ed25519 | Curve::Bls12_381, _) => value.to_vec(),
        (Curve::P256, _) => p256::ecdsa::Signature::from_der(value)
            .map_or_default(|signature| signature.to_bytes().to_vec()),
        (Curve::Secp256k1, _) => k256::ecdsa::Signature::from_der(value)
            .map_or_default(|signature| signature.to_bytes().to_vec()),
    };

    let signature = Signature::from_raw(curve, &raw).map_err(|_invalid| {
        let length = value.len();
        let message =
            format!("C_Sign returned {length} bytes that are not a valid {curve} signature");
        HsmError::new(HsmErrorKind::Device, message)
    })?;
    Ok(signature.normalized())
}

#[cfg(test)]
#[expect(
    clippy::arithmetic_side_effects,
    clippy::wildcard_enum_match_arm,
    reason = "a test may panic"
)]
mod tests {
    use super::*;

    fn secret(curve: Curve) -> tezos::SecretKey {
        tezos::SecretKey::generate(curve).unwrap()
    }

    #[test]
    fn a_point_is_read_with_and_without_der() {
        let key = secret(Curve::P256).public_key().clone();
        let full = p256::ecdsa::VerifyingKey::from_sec1_bytes(key.as_raw()).unwrap();
        let point = full.to_sec1_point(false).as_bytes().to_vec();
        let octets = [&[0x04, 65], point.as_slice()].concat();
        let bits = [&[0x03, 66, 0], point.as_slice()].concat();
        for value in [point, octets, bits, key.as_raw().to_vec()] {
            assert_eq!(public_key(Curve::P256, &value), Ok(key.clone()));
        }

        let key = secret(Curve::Ed25519).public_key().clone();
        for value in [key.as_raw().to_vec(), [&[0x04, 32], key.as_raw()].concat()] {
            assert_eq!(public_key(Curve::Ed25519, &value), Ok(key.clone()));
        }
    }

    #[test]
    fn an_invalid_point_is_an_error() {
        let error = public_key(Curve::Secp256k1, &[4; 67]).unwrap_err();
        assert!(error.message.contains("CKA_EC_POINT (67 bytes)"), "{error}");
        assert!(public_key(Curve::P256, &[]).is_err());
    }

    #[test]
    fn raw_and_der_signatures_are_normalized_to_low_s() {
        for curve in [Curve::Secp256k1, Curve::P256] {
            let secret = secret(curve);
            let low = secret.sign(b"message");
            let (r, s) = low.as_raw().split_at(32);
            let high = negated(curve, s);
            let raw = [r, high.as_slice()].concat();
            let der = [integer(r), integer(&high)].concat();
            let der = [&[0x30, u8::try_from(der.len()).unwrap()], der.as_slice()].concat();

            assert_eq!(signature(curve, &raw), Ok(low.clone()), "{curve} raw");
            assert_eq!(signature(curve, &der), Ok(low), "{curve} DER");
        }
    }

    #[test]
    fn an_invalid_signature_is_an_error() {
        for wrong in [&[][..], &[0x30, 1, 2], &[0; 63], &[0; 96]] {
            assert!(signature(Curve::P256, wrong).is_err(), "{wrong:?}");
        }
        assert!(signature(Curve::Ed25519, &[1; 63]).is_err());
    }

    /// Returns n - s.
    fn negated(curve: Curve, s: &[u8]) -> Vec<u8> {
        let order = match curve {
            Curve::P256 => "ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551",
            _ => "fffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141",
        };

        let mut borrow = 0_i16;
        let order = hex::decode(order).unwrap();
        let mut difference: Vec<u8> = order
            .iter()
            .zip(s)
            .rev()
            .map(|(n, s)| {
                let digit = i16::from(*n) - i16::from(*s) - borrow;
                borrow = i16::from(digit < 0);
                digit.rem_euclid(256).to_le_bytes()[0]
            })
            .collect();
        difference.reverse();
        difference
    }

    /// Encodes an unsigned big-endian number as a DER integer.
    fn integer(value: &[u8]) -> Vec<u8> {
        let digits: Vec<u8> = value
            .iter()
            .copied()
            .skip_while(|byte| *byte == 0)
            .collect();
        let sign: &[u8] = if digits[0] >= 0x80 { &[0] } else { &[] };
        let length = u8::try_from(sign.len() + digits.len()).unwrap();
        [&[0x02, length], sign, digits.as_slice()].concat()
    }
}
