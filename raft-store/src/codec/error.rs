//! Errors for frames that are invalid or come from a newer version.

use std::io;

use super::limits::{FORMAT, MAX_FRAME};

/// An error while encoding or decoding a frame.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The frame is larger than [`MAX_FRAME`].
    #[error("the frame is {0} bytes long, which exceeds the limit of {MAX_FRAME}")]
    TooLarge(usize),
    /// The frame is shorter than its header.
    #[error("the frame is truncated after {0} bytes")]
    Short(usize),
    /// The frame is from a newer version, or was overwritten with data that starts like one.
    #[error("format {0} is unknown; this version reads up to format {FORMAT}")]
    Format(u8),
    /// The first byte is not one that any version writes.
    #[error("the first byte, {0:#04x}, is not a format number")]
    NotAFormat(u8),
    #[error("checksum mismatch")]
    Checksum,
    /// The body is not a value of the expected type.
    #[error("invalid body: {0}")]
    Body(String),
    #[error("found {0} unexpected bytes after the value")]
    Trailing(usize),
    /// The decoded membership fails openraft's validation.
    #[error("invalid membership: {0}")]
    Membership(String),
}

/// Returns whether any version, including a future one, could have started a file with `byte`.
///
/// A newer format can change the layout, so no checksum tells it from corruption. Formats count up
/// from 1 and rarely change, though, which rules out zeros, letters and most random data.
const fn is_format_byte(byte: u8) -> bool {
    matches!(byte, 1..=15)
}

impl CodecError {
    /// Classifies a first byte other than [`FORMAT`].
    pub(crate) const fn unexpected_format(byte: u8) -> Self {
        if is_format_byte(byte) {
            Self::Format(byte)
        } else {
            Self::NotAFormat(byte)
        }
    }

    /// Returns the details if this error means that a newer version wrote the frame.
    pub(crate) fn newer_format(&self) -> Option<NewerFormat> {
        let Self::Format(format) = *self else {
            return None;
        };
        NewerFormat::check(format.into(), FORMAT.into()).err()
    }
}

/// Stored data that was written by a newer version of Quorate.
///
/// This is kept distinct from corruption because the data is most likely intact, so the operator
/// must not be told to replace the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the data is in format {found}, but this version reads up to format {supported}; reinstall \
     the newer version of Quorate that wrote it, and keep the data directory as it is"
)]
pub struct NewerFormat {
    found: u16,
    supported: u16,
}

impl NewerFormat {
    /// Fails if the format `found` is newer than the latest `supported` one.
    pub(crate) fn check(found: u16, supported: u16) -> Result<(), Self> {
        if found > supported {
            return Err(Self { found, supported });
        }
        Ok(())
    }
}

impl From<NewerFormat> for io::Error {
    fn from(error: NewerFormat) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

impl From<CodecError> for io::Error {
    fn from(error: CodecError) -> Self {
        Self::other(error)
    }
}
