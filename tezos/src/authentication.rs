//! The bytes that clients sign to authenticate their requests.
//!
//! Two keys are involved. The client signs these bytes with its own authorized key, while `key` is
//! the baking key that it asks the signer to use. The leading `04` is the magic byte that Tezos
//! reserves for authentication, so the client's signature is never valid on chain.

use crate::{PublicKey, PublicKeyHash};

/// Returns the bytes that a client signs to request a signature of `data` with `key`: `04 01`, the
/// 21 bytes of the key hash, and the data as posted (Octez,
/// `src/lib_signer_services/signer_messages.ml`, `Make_authenticated_signing_request.to_sign`).
///
/// Octez's format has no nonce or timestamp, so an eavesdropper can replay a request. That is
/// tolerable because it only yields a signature of data that the client itself wanted signed with
/// this key, even if the client never received it. The policy and the high watermark treat a replay
/// like any other retry, so it can't cause double signing.
#[must_use]
pub fn authentication_message(key: &PublicKeyHash, data: &[u8]) -> Vec<u8> {
    [&[0x04, 0x01], key.to_bytes().as_slice(), data].concat()
}

/// Returns the bytes that a client signs to request a proof of possession from `key`: `04 04`, the
/// 21 bytes of the key hash, and the 48 bytes of `bls_pk` if the request has one.
///
/// A proof of possession is a tz4 key's signature of a public key, normally its own. `bls_pk` is
/// the query parameter that names another public key to sign instead. It's authenticated too, so
/// that a captured request can't be redirected to a public key of the attacker's choice.
///
/// The second byte differs from that of [`authentication_message`], so a signature for one type of
/// request can't authenticate the other.
#[must_use]
pub fn possession_authentication_message(
    key: &PublicKeyHash,
    bls_pk: Option<&PublicKey>,
) -> Vec<u8> {
    let proved = bls_pk.map_or_default(PublicKey::as_raw);
    [&[0x04, 0x04], key.to_bytes().as_slice(), proved].concat()
}
