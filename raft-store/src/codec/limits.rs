//! The format and size of the frames that this version accepts.

/// The format that this version reads and writes: the first byte of every frame.
pub const FORMAT: u8 = 1;

const _: () = assert!(
    FORMAT < 16,
    "released versions report a higher first byte as corruption"
);

/// The maximum size of a frame in bytes.
pub const MAX_FRAME: usize = 4 << 20;
