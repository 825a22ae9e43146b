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
    /// Whether the RPC succeeded with valid JSON, but of a form that we don't understand.
    pub(crate) is_unreadable: bool,
    pub(super) fix: String,
    /// Set if this chain's head is unavailable, in which case the operator can supply a level.
    pub(super) unavailable_chain: Option<ChainId>,
}

impl OctezError {
    pub(super) fn new(diagnosis: &str, fix: impl Into<String>) -> Self {
        Self {
            message: tezos::sanitize::single_line(diagnosis),
            status: None,
            is_unreadable: false,
            fix: fix.into(),
            unavailable_chain: None,
        }
    }

    /// Returns whether octez-node failed, as opposed to giving an answer that a retry won't change.
    pub(crate) const fn may_be_transient(&self) -> bool {
        !self.is_unreadable && !matches!(self.status, Some(401 | 403 | 404))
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
