//! The messages that we send to an upstream signer, over either protocol.

/// The payload of a health check.
pub(super) const CHECK_MESSAGE: &[u8] = b"Quorate checks this signer.";

/// A message taken from a grant or a permit.
///
/// Only the device keystore can construct this type, so no other code can use a transport to sign
/// arbitrary bytes.
#[derive(Debug)]
pub struct AuthorizedMessage(pub(in crate::keys::device) Vec<u8>);

impl AuthorizedMessage {
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

/// Encodes a variable-length field in Octez's binary format.
pub(super) fn length_prefixed(bytes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    [&length.to_be_bytes(), bytes].concat()
}
