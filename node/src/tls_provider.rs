//! Chooses the cryptography for all of the node's TLS connections.

use rustls::crypto::CryptoProvider;

#[expect(
    deprecated,
    reason = "ring has no post-quantum algorithms; see deny.toml"
)]
pub(crate) fn default_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
