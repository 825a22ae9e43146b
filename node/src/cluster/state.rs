//! Consistent access to the replicated state, and the checks that all nodes agree on it.

pub(super) mod divergence;
pub(super) mod log_format;
pub(super) mod outstanding;
pub(super) mod propose;
