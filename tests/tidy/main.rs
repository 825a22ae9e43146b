//! Checks on the repository itself: its layers, its mutant hooks and its documents' references.

mod audit_guide;
mod documents;
mod imports;
mod source;
mod tasks;
