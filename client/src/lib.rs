//! A client for the signer API that fails over between the nodes of a Quorate cluster.
//!
//! [`Client`] speaks octez-signer's HTTP protocol, so it also works with other Tezos remote
//! signers. Retrying on another node is safe, because a cluster returns the same signature for the
//! same message.
//!
//! **Invariant:** the client fails over only if a node doesn't respond, or responds with 502. Any
//! other response is the cluster's decision.
//!
//! **Invariant:** every signature and public key is verified against the requested key before it's
//! returned.

#![warn(missing_docs, clippy::missing_errors_doc)]

mod endpoint;
mod error;
mod failover;
mod signer;
mod tls;

pub use endpoint::Endpoint;
pub use error::ClientError;
pub use signer::{Authorized, Client, Options};

// Compiles the example in the manual as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../../docs/dev/client.md")]
struct ManualPage;
