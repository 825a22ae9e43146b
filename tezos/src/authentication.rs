//! The bytes that clients sign to authenticate their requests.

use crate::{PublicKey, PublicKeyHash};

/// Returns the bytes that a client signs to request a signature of `data` with `key`: `04 01`, the
/// 21 bytes of the key hash, and the data as posted (Octez,
/// `src/lib_signer_services/signer_messages.ml`, `Make_authenticated_signing_request.to_sign`).
///
/// The bytes include no nonce or timestamp, so a signature can be replayed with the same data.
#[must_use]
pub fn authentication_message(key: &PublicKeyHash, data: &[u8]) -> Vec<u8> {
    [&[0x04, 0x01], key.to_bytes().as_slice(), data].concat()
}

/// Returns the bytes that a client signs to request a proof of possession from `key`: `04 04`, the
/// 21 bytes of the key hash, and the 48 bytes of `bls_pk` if the request has one.
///
/// The second byte differs from that of [`authentication_message`], so a signature for one type of
/// request can't authenticate the other.
#[must_use]
pub fn possession_authentication_message(
    key: &PublicKeyHash,
    bls_pk: Option<&PublicKey>,
) -> Vec<u8> {
    let proved = bls_pk.map(PublicKey::as_raw).unwrap_or_default();
    [&[0x04, 0x04], key.to_bytes().as_slice(), proved].concat()
}
