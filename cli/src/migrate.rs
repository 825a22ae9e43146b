//! Converts high watermarks from other signers' formats, and back to octez-signer's.
//!
//! Each format has a parser that produces [`ForeignWatermark`]s, which [`gather()`] then validates
//! and merges. This module works only on text, and leaves file access to its callers.
//!
//! **Invariant:** input that we can't interpret is an error. Missing or implausible data is never
//! taken to mean that nothing has been signed (R42).

mod dynamodb;
mod gather;
mod misread;
mod nested_json;
pub mod octez;
pub mod octez_baker;
pub mod quorate;
pub mod signatory;
mod tacoinfra;
mod watermark;

pub use gather::{GatheredWatermarks, first_levels, gather, highest};
pub use tacoinfra::{Content, content};
pub use watermark::{ForeignWatermark, SourceSigner, collect_all_errors};

#[cfg(test)]
mod tests;
