//! Reads RocksDB's write-ahead logs, to find out how much of each is readable.
//!
//! We parse the logs ourselves because RocksDB doesn't report where one is corrupt. It also treats
//! a header of zeros, such as a sector that was never written, as padding, and silently skips to
//! the next block.
//!
//! A log is a sequence of 32 KiB blocks, each of which contains fragments:
//!
//! ```text
//! masked CRC32C of the kind and payload (4) | payload length (2) | kind (1) | payload
//! ```
//!
//! The payloads of one or more fragments form a record, which starts with the sequence number of
//! its first write (8) and the number of writes in it (4). Integers are little-endian.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crate::disk::{self, FileError};

const BLOCK_LEN: usize = 32 << 10;
const HEADER_LEN: usize = 7;
// RocksDB masks a checksum by rotating it to the right and adding a constant.
const CRC_MASK_ROTATION: u32 = 15;
const CRC_MASK_DELTA: u32 = 0xa282_ead8;

// A fragment's kind says which part of a record it holds.
const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;
/// Kinds from this one up hold RocksDB's own metadata instead of writes.
const METADATA: u8 = 9;

/// The result of scanning one log file.
#[derive(Debug)]
pub(super) struct Wal {
    pub(super) path: PathBuf,
    pub(super) file_len: usize,
    /// The size without any zeros that follow the last record, whether or not that record is
    /// readable.
    pub(super) len_without_zeros: usize,
    pub(super) readable: Readable,
}

impl Wal {
    /// Returns whether nothing but zeros follows the readable records.
    pub(super) const fn ends_cleanly(&self) -> bool {
        self.readable.end == self.len_without_zeros
    }

    pub(super) const fn has_trailing_zeros(&self) -> bool {
        self.len_without_zeros < self.file_len
    }
}

/// The prefix of a log that precedes its first unreadable record.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Readable {
    /// The offset just past the last readable record.
    pub(super) end: usize,
    pub(super) first_sequence: Option<u64>,
    pub(super) last_sequence: Option<u64>,
}

impl Readable {
    /// Returns the sequence number that the next write must have.
    pub(super) fn next_sequence(&self) -> Option<u64> {
        self.last_sequence?.checked_add(1)
    }

    /// Extends the range of sequence numbers with a record. Returns `None` if the record is
    /// malformed or doesn't directly follow the previous one.
    fn accept_record(&mut self, record: &[u8]) -> Option<()> {
        let (sequence, rest) = record.split_first_chunk::<8>()?;
        let (count, _writes) = rest.split_first_chunk::<4>()?;
        let sequence = u64::from_le_bytes(*sequence);
        let next = sequence.checked_add(u64::from(u32::from_le_bytes(*count)))?;

        if let Some(last) = self.last_sequence
            && last.checked_add(1) != Some(sequence)
        {
            return None;
        }

        self.first_sequence.get_or_insert(sequence);
        // An empty record carries the number of the next write, so this yields the last write
        // before it, even if that write was in a log that has since been deleted.
        self.last_sequence = Some(next.checked_sub(1)?);
        Some(())
    }
}

/// Reads all write-ahead logs in a directory, starting with the oldest.
pub(super) fn read_all(dir: &Path) -> io::Result<Vec<Wal>> {
    list(dir)?.into_iter().map(read).collect()
}

/// Returns the paths of all write-ahead logs in a directory, starting with the oldest.
pub(super) fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut logs = Vec::new();
    for entry in disk::list(dir)? {
        let path = entry.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let number = name.strip_suffix(".log").map(str::parse::<u64>);
        if let Some(Ok(number)) = number {
            logs.push((number, path));
        }
    }

    logs.sort();
    Ok(logs.into_iter().map(|(_number, path)| path).collect())
}

fn read(path: PathBuf) -> io::Result<Wal> {
    let bytes = fs::read(&path).map_err(FileError::at(&path))?;
    let readable = scan(&bytes);
    let nonzero_end = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |last| last.saturating_add(1));

    Ok(Wal {
        path,
        file_len: bytes.len(),
        // A valid record can itself end in zeros, which must not be trimmed as unused space.
        len_without_zeros: nonzero_end.max(readable.end),
        readable,
    })
}

fn scan(bytes: &[u8]) -> Readable {
    let mut readable = Readable::default();
    let mut partial_record: Option<Vec<u8>> = None;
    let mut block_end = 0_usize;

    for block in bytes.chunks(BLOCK_LEN) {
        block_end = block_end.saturating_add(block.len());
        let mut rest = block;

        // Any space at the end of a block that is too small for a header is padding.
        while rest.len() >= HEADER_LEN {
            let Some((Fragment { kind, payload }, remaining)) = split_fragment(rest) else {
                return readable;
            };
            rest = remaining;

            let mut record = match (kind, partial_record.take()) {
                (FULL | FIRST | METADATA.., None) => Vec::new(),
                (MIDDLE | LAST, Some(record)) => record,
                _ => return readable,
            };
            record.extend_from_slice(payload);
            if matches!(kind, FIRST | MIDDLE) {
                partial_record = Some(record);
                continue;
            }

            if kind < METADATA {
                let Some(()) = readable.accept_record(&record) else {
                    return readable;
                };
            }
            readable.end = block_end.saturating_sub(rest.len());
        }
    }
    readable
}

struct Fragment<'a> {
    kind: u8,
    payload: &'a [u8],
}

/// Returns the first fragment and the bytes after it, or `None` if it is incomplete or corrupt.
fn split_fragment(bytes: &[u8]) -> Option<(Fragment<'_>, &[u8])> {
    let (masked_crc, rest) = bytes.split_first_chunk::<4>()?;
    let (length, rest) = rest.split_first_chunk::<2>()?;
    let payload_len = usize::from(u16::from_le_bytes(*length));
    let kind_and_payload_len = payload_len.checked_add(1)?;
    let (body, rest) = rest.split_at_checked(kind_and_payload_len)?;
    let (&kind, payload) = body.split_first()?;

    // This also rejects a sector that was never written, because zeros have a nonzero checksum.
    let crc = u32::from_le_bytes(*masked_crc)
        .wrapping_sub(CRC_MASK_DELTA)
        .rotate_left(CRC_MASK_ROTATION);
    if crc32c::crc32c(body) != crc {
        return None;
    }
    Some((Fragment { kind, payload }, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push_fragment(log: &mut Vec<u8>, kind: u8, payload: &[u8]) {
        let sum = crc32c::crc32c_append(crc32c::crc32c(&[kind]), payload)
            .rotate_right(15)
            .wrapping_add(0xa282_ead8);
        log.extend(sum.to_le_bytes());
        log.extend(u16::try_from(payload.len()).unwrap().to_le_bytes());
        log.push(kind);
        log.extend(payload);
    }

    fn record(number: u64, count: u32, size: usize) -> Vec<u8> {
        let mut record = number.to_le_bytes().to_vec();
        record.extend(count.to_le_bytes());
        record.resize(size, 7);
        record
    }

    /// Returns three records. The second one continues in the next block.
    fn log() -> Vec<u8> {
        let mut log = Vec::new();
        push_fragment(&mut log, FULL, &record(5, 1, 100));
        let long = record(6, 3, 40_000);
        let (start, end) = long.split_at(BLOCK_LEN - 107 - HEADER_LEN);
        push_fragment(&mut log, FIRST, start);
        push_fragment(&mut log, LAST, end);
        push_fragment(&mut log, FULL, &record(9, 1, 100));
        log
    }

    #[test]
    fn a_torn_log_is_read_to_its_last_complete_record_r8() {
        let intact = log();
        let everything = Readable {
            end: intact.len(),
            first_sequence: Some(5),
            last_sequence: Some(9),
        };
        assert_eq!(scan(&intact), everything);

        let third = intact.len() - 107;
        for length in (0..intact.len()).step_by(53) {
            let found = scan(&intact[..length]);
            let expected = match length {
                0..107 => (0, None),
                _ if length < third => (107, Some(5)),
                _ => (third, Some(8)),
            };
            assert_eq!((found.end, found.last_sequence), expected, "{length} bytes");
        }
    }

    #[test]
    fn a_log_is_readable_up_to_the_first_damage_r8() {
        let intact = log();
        for offset in (0..intact.len()).step_by(97) {
            let mut flipped = intact.clone();
            flipped[offset] ^= 1;
            assert!(scan(&flipped).end <= offset, "byte {offset}");
        }

        // RocksDB would treat these zeros as padding, and go on to read the third record.
        let mut emptied = intact;
        emptied[107..BLOCK_LEN].fill(0);
        assert_eq!(scan(&emptied).last_sequence, Some(5));
    }

    #[test]
    fn a_log_is_readable_up_to_the_first_missing_write_r8() {
        let mut log = Vec::new();
        push_fragment(&mut log, FULL, &record(5, 2, 50));
        push_fragment(&mut log, FULL, &record(7, 0, 50));
        push_fragment(&mut log, FULL, &record(7, 1, 50));
        push_fragment(&mut log, FULL, &record(9, 1, 50));

        assert_eq!(
            (scan(&log).end, scan(&log).last_sequence),
            (3 * 57, Some(7))
        );
    }
}
