//! The client side of Octez's remote signer protocols, for talking to an upstream signer.
//!
//! As in Octez, every request uses a new connection.

mod error;
mod http;
mod message;
mod socket;

#[cfg(test)]
mod tests;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tezos::{PublicKey, PublicKeyHash, Signature};

pub use self::error::UpstreamError;
pub use self::message::AuthorizedMessage;
pub use self::socket::ask_public_key;
use crate::config::SignerAddress;

/// The transport to an upstream signer, which the simulator replaces with a model.
///
/// The caller is responsible for timeouts.
pub trait UpstreamTransport: std::fmt::Display + Send + Sync {
    /// Fetches a public key. Most signers can do this without accessing their hardware.
    fn public_key(&self, key: PublicKeyHash) -> BoxFuture<'_, Result<PublicKey, UpstreamError>>;

    /// Checks that the device can use a key, without a consensus message or a prompt.
    fn check<'a>(&'a self, key: &'a PublicKey) -> BoxFuture<'a, Result<(), UpstreamError>>;

    /// Requests a signature, which the caller must verify.
    fn sign<'a>(
        &'a self,
        key: &'a PublicKey,
        message: &'a AuthorizedMessage,
    ) -> BoxFuture<'a, Result<Signature, UpstreamError>>;
}

impl UpstreamTransport for SignerAddress {
    fn public_key(&self, key: PublicKeyHash) -> BoxFuture<'_, Result<PublicKey, UpstreamError>> {
        match self {
            Self::Http(_) => http::public_key(self, key).boxed(),
            Self::Tcp(_) | Self::Unix(_) => socket::public_key(self, key).boxed(),
        }
    }

    fn check<'a>(&'a self, key: &'a PublicKey) -> BoxFuture<'a, Result<(), UpstreamError>> {
        match self {
            Self::Http(_) => http::check(self, key).boxed(),
            Self::Tcp(_) | Self::Unix(_) => socket::check(self, key).boxed(),
        }
    }

    fn sign<'a>(
        &'a self,
        key: &'a PublicKey,
        message: &'a AuthorizedMessage,
    ) -> BoxFuture<'a, Result<Signature, UpstreamError>> {
        match self {
            Self::Http(_) => http::sign(self, key, message).boxed(),
            Self::Tcp(_) | Self::Unix(_) => socket::sign(self, key, message).boxed(),
        }
    }
}
