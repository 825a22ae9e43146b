//! Converts between file offsets (`u64`) and in-memory indexes (`usize`) without `as` casts.

/// Saturates, because a value that doesn't fit is beyond the end of any buffer anyway.
pub(crate) fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// Converts an index or length.
#[expect(
    clippy::expect_used,
    reason = "Rust has no target whose usize is wider than 64 bits"
)]
pub(crate) fn to_u64(number: usize) -> u64 {
    u64::try_from(number).expect("a usize has at most 64 bits")
}
