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
//!
//! # Setup
//!
//! Add the crate to your `Cargo.toml`, using the URL of Quorate's repository. It re-exports the
//! types for keys and signatures as `client::tezos`.
//!
//! ```toml
//! client = { git = "https://..." }
//! ```
//!
//! If your nodes use HTTPS, set [`Options::trusted_certificates`].
//!
//! # Example
//!
//! The program below, `examples/sign.rs`, reads a message as raw bytes and requests a signature. A
//! cluster from the installation guide requires request authentication, so the program also reads the
//! secret half of an *authorized key*, as text such as `edsk...`.
//!
//! Try it on a test cluster, such as `quorate dev`. An authorized key can request anything that the
//! policy allows, and signing a consensus message raises the high watermark, which can make a
//! cluster refuse your baker. To authorize a new Tezos key, run this on any node:
//!
//! ```sh
//! quorate key edit ADDRESS --add-authorized-key edpk...
//! ```
//!
//! The client runs on Tokio, so the program also depends on `tokio`, with the features `macros` and
//! `rt-multi-thread`.
//!
//! ```no_run
#![doc = include_str!("../examples/sign.rs")]
//! ```
//!
//! After [`ClientError::AllNodesFailed`], you can't tell whether the message was signed, so retry
//! with the same bytes. Quorate returns the same signature for a repeated block, preattestation or
//! attestation, as long as the key hasn't moved on to a later level or round.

#![warn(missing_docs, clippy::missing_errors_doc)]

mod endpoint;
mod error;
mod failover;
mod signer;
mod tls;

pub use endpoint::Endpoint;
pub use error::ClientError;
pub use signer::{Authorized, Client, Options};
/// The keys and signatures in the client's API.
pub use tezos;
