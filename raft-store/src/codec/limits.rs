//! The format and size of the frames that this version accepts.

/// The format that this version reads and writes: the first byte of every frame.
///
/// It must stay below 16, because released versions report a higher first byte as corruption.
pub const FORMAT: u8 = 1;

/// The maximum size of a frame in bytes.
pub const MAX_FRAME: usize = 4 << 20;
