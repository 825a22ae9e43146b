//! The error type for octez-node RPCs.

use tezos::ChainId;

use crate::exit::ExitError;

/// Why an RPC produced no usable response, and how to fix that.
#[derive(Debug, thiserror::Error)]
#[error("{message}; {fix}")]
pub struct OctezError {
    /// The diagnosis, reduced to one printable line.
    pub message: String,
    /// The HTTP status, if a response arrived but couldn't be used.
    pub status: Option<u16>,
    pub(super) fix: String,
    /// Set if this chain's head is unavailable, in which case the operator can supply a level.
    pub(super) unavailable_chain: Option<ChainId>,
}

impl OctezError {
    pub(super) fn new(diagnosis: &str, fix: impl Into<String>) -> Self {
        Self {
            message: tezos::sanitize::single_line(diagnosis),
            status: None,
            fix: fix.into(),
            unavailable_chain: None,
        }
    }

    /// Converts the error for a command whose `option` accepts a level in place of the head.
    pub fn with_option(self, option: &str) -> ExitError {
        match self.unavailable_chain {
            Some(chain) => ExitError::failed(format!("{self}, or use `{option} {chain}=LEVEL`")),
            None => ExitError::failed(self),
        }
    }
}

impl From<OctezError> for ExitError {
    fn from(error: OctezError) -> Self {
        Self::failed(error)
    }
}
