//! A client of the signer API that fails over between nodes.
//!
//! It uses the HTTP protocol of octez-signer, so it works with any such signer. It may try the next
//! node of a cluster, because a repeated request gets the same signature (P3).
//!
//! **Invariant:** it tries the next node only after a failed connection or a 502. Any other
//! response is the decision of the cluster.
//!
//! **Invariant:** it verifies every signature and public key with the requested key before it returns it.

#![warn(missing_docs, clippy::missing_errors_doc)]

mod endpoint;
mod error;
mod failover;
mod signer;
mod tls;

pub use endpoint::Endpoint;
pub use error::ClientError;
pub use signer::{Authorized, Client, Options};

// Compiles the example.
#[cfg(doctest)]
#[doc = include_str!("../../docs/dev/client.md")]
struct Page;
