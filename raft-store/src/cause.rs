//! Classifies what stopped a node, so that advice never depends on an exit code or a message.

use std::io;

use serde::{Deserialize, Serialize};

use crate::codec::{CodecError, NewerFormat};

/// Why a node can't run. Exit codes are too coarse for advice: 65, for example, covers both lost
/// watermarks and a key file that only has to be imported again.
///
/// **Invariant:** the serialized names are stable, because the CLI reads them from a node's log.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The node's own files are corrupt, incomplete or rolled back.
    DataDamaged,
    /// The node's files are consistent, but its peers have found it restored, cloned or diverged.
    Distrusted,
    /// The node was removed from its cluster, or fenced.
    Removed,
    /// The node is intact, but its peers have lost committed entries.
    HistoryLost,
    /// A newer version wrote the data.
    NewerFormat,
    /// Anything that the operator can repair in place. The error's message says how.
    #[serde(other)]
    Other,
}

/// Carries a cause inside an [`io::Error`], which is what openraft's storage traits return.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct ClassifiedError {
    cause: Cause,
    message: String,
}

impl Cause {
    /// Returns whether the node can never vote again, and has no data that its cluster needs.
    pub const fn needs_replacement(self) -> bool {
        match self {
            Self::DataDamaged | Self::Distrusted | Self::Removed => true,
            Self::HistoryLost | Self::NewerFormat | Self::Other => false,
        }
    }

    /// Creates an error from which [`Self::of_storage`] recovers this cause.
    pub(crate) fn io_error(self, message: impl ToString) -> io::Error {
        let error = ClassifiedError {
            cause: self,
            message: message.to_string(),
        };
        io::Error::new(io::ErrorKind::InvalidData, error)
    }

    /// Classifies an error from the log or the state machine.
    pub fn of_storage(error: &io::Error) -> Self {
        let Some(inner) = error.get_ref() else {
            return Self::Other;
        };

        if let Some(ClassifiedError { cause, .. }) = inner.downcast_ref() {
            return *cause;
        }
        if inner.is::<NewerFormat>() {
            return Self::NewerFormat;
        }
        if inner.is::<CodecError>() || error.kind() == io::ErrorKind::InvalidData {
            return Self::DataDamaged;
        }
        Self::Other
    }
}
