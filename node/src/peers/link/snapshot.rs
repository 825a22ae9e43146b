//! The encoding of a snapshot message.
//!
//! A snapshot can exceed the size limit of a codec frame, so only its metadata is framed. The body
//! consists of that frame's length (4 bytes, little-endian), the frame, and the state machine's
//! data, which has its own checksum.

use std::time::Duration;

/// The time allowed for sending and installing a snapshot.
pub const SNAPSHOT_TIMEOUT: Duration = Duration::from_mins(1);

/// Builds the body of a snapshot message from the metadata frame and the state machine's data.
pub fn join_snapshot(frame: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let length = u32::try_from(frame.len()).ok()?;
    Some([&length.to_le_bytes()[..], frame, data].concat())
}

/// Reverses [`join_snapshot`], or returns `None` if the frame is truncated.
#[must_use]
pub fn split_snapshot(body: &[u8]) -> Option<(&[u8], &[u8])> {
    let (prefix, rest) = body.split_first_chunk::<4>()?;
    let length = usize::try_from(u32::from_le_bytes(*prefix)).ok()?;
    rest.split_at_checked(length)
}
