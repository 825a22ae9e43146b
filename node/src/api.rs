//! The HTTP API for bakers, compatible with octez-signer.

mod body;
mod error;
mod message;
mod negotiation;
mod query;
mod route;
mod service;

#[cfg(test)]
mod tests;

pub use service::SignerService;
