//! Locates the records in a RocksDB write-ahead log, so that tests damage them rather than the
//! preallocated zeros that follow.

use std::fs;
use std::path::Path;

const BLOCK_SIZE: usize = 32 << 10;
const HEADER_SIZE: usize = 7;

/// Reads an undamaged log up to the end of its last record.
pub fn records(path: &Path) -> Vec<u8> {
    let mut bytes = fs::read(path).unwrap();
    let mut end = 0;
    for (start, block) in (0_usize..)
        .step_by(BLOCK_SIZE)
        .zip(bytes.chunks(BLOCK_SIZE))
    {
        let mut offset = 0_usize;
        // A header contains a checksum, the payload's length and a nonzero type.
        while let Some(&[_, _, _, _, low, high, 1..=u8::MAX, ..]) = block.get(offset..) {
            offset = offset
                .saturating_add(HEADER_SIZE)
                .saturating_add(u16::from_le_bytes([low, high]).into());
            end = start.saturating_add(offset);
        }
    }

    bytes.truncate(end);
    bytes
}
