//! Checks on the repository itself: its layers, its mutant hooks and its documents' references.

#![expect(clippy::unwrap_used, reason = "tests report failures by panicking")]

mod audit_guide;
mod documents;
mod imports;
mod source;
mod tasks;
