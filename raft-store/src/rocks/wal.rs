//! Reads RocksDB's write-ahead logs, to find out how much of each is readable.
//!
//! RocksDB does not report where a log is damaged. It also takes a header of zeros (a sector that
//! was never written) for the end of a 32 KiB block, and continues with the next block without an
//! error.
//!
//! A log is a sequence of 32 KiB blocks of fragments: `CRC32C (4, masked) of kind and payload |
//! length of the payload (2) | kind (1) | payload`, integers little-endian. A record is one
//! fragment or several. It starts with the number of its first write (8) and the number of writes
//! (4).

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crate::disk;

const BLOCK: usize = 32 << 10;
const HEADER: usize = 7;
const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

/// A log file.
#[derive(Debug)]
pub(super) struct Wal {
    pub(super) path: PathBuf,
    /// The size in bytes.
    pub(super) length: usize,
    /// The size without any zeros that follow the last record, whether or not that record is readable.
    pub(super) used: usize,
    pub(super) readable: Readable,
}

/// The records before the first unreadable one.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Readable {
    /// Their size in bytes.
    pub(super) end: usize,
    /// The number of the first write.
    pub(super) first: Option<u64>,
    /// The number of the last write.
    pub(super) last: Option<u64>,
}

/// Reads all write-ahead logs in a directory, starting with the oldest.
pub(super) fn read_all(dir: &Path) -> io::Result<Vec<Wal>> {
    list(dir)?.into_iter().map(read).collect()
}

/// Returns the paths of all write-ahead logs in a directory, starting with the oldest.
pub(super) fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut logs = Vec::new();
    for entry in fs::read_dir(dir).map_err(|error| disk::at(dir, error))? {
        let path = entry?.path();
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
    let bytes = fs::read(&path).map_err(|error| disk::at(&path, error))?;
    let readable = scan(&bytes);
    let nonzero_end = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |last| last.saturating_add(1));
    Ok(Wal {
        path,
        length: bytes.len(),
        used: nonzero_end.max(readable.end),
        readable,
    })
}

fn scan(bytes: &[u8]) -> Readable {
    let mut readable = Readable::default();
    let mut begun: Option<Vec<u8>> = None;
    let mut start = 0_usize;
    for block in bytes.chunks(BLOCK) {
        let mut rest = block;
        // The end of a block that is shorter than a header is padding.
        while rest.len() >= HEADER {
            let Some((kind, payload, behind)) = fragment(rest) else {
                return readable;
            };
            rest = behind;
            let whole = match (kind, begun.take()) {
                (FULL, None) => Some(payload.to_vec()),
                (FIRST, None) => {
                    begun = Some(payload.to_vec());
                    None
                }
                (MIDDLE, Some(mut record)) => {
                    record.extend_from_slice(payload);
                    begun = Some(record);
                    None
                }
                (LAST, Some(mut record)) => {
                    record.extend_from_slice(payload);
                    Some(record)
                }
                // RocksDB's own records have no writes.
                (9.., None) => Some(Vec::new()),
                _ => return readable,
            };
            if let Some(record) = whole {
                if kind <= LAST && readable.accept_record(&record).is_none() {
                    return readable;
                }
                readable.end = start.saturating_add(block.len().saturating_sub(rest.len()));
            }
        }
        start = start.saturating_add(block.len());
    }
    readable
}

/// Splits off a complete fragment, and returns its kind, its payload and the remaining bytes.
fn fragment(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (sum, covered) = bytes.split_first_chunk::<4>()?;
    let (length, covered) = covered.split_first_chunk::<2>()?;
    let length = usize::from(u16::from_le_bytes(*length));
    // The checksum of zeros is not zero, so an empty sector is not a fragment.
    let (checked, behind) = covered.split_at_checked(length.checked_add(1)?)?;
    let (&kind, payload) = checked.split_first()?;
    let sum = u32::from_le_bytes(*sum)
        .wrapping_sub(0xa282_ead8)
        .rotate_left(15);
    (crc32c::crc32c(checked) == sum).then_some((kind, payload, behind))
}

impl Readable {
    /// Adds a record. Its number must follow the last one.
    fn accept_record(&mut self, record: &[u8]) -> Option<()> {
        let (number, rest) = record.split_first_chunk::<8>()?;
        let (count, _writes) = rest.split_first_chunk::<4>()?;
        let number = u64::from_le_bytes(*number);
        let next = number.checked_add(u64::from(u32::from_le_bytes(*count)))?;
        if self
            .last
            .is_some_and(|last| last.checked_add(1) != Some(number))
        {
            return None;
        }
        self.first.get_or_insert(number);
        self.last = Some(next.checked_sub(1)?);
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(log: &mut Vec<u8>, kind: u8, payload: &[u8]) {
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
        put(&mut log, FULL, &record(5, 1, 100));
        let long = record(6, 3, 40_000);
        let (start, end) = long.split_at(BLOCK - 107 - HEADER);
        put(&mut log, FIRST, start);
        put(&mut log, LAST, end);
        put(&mut log, FULL, &record(9, 1, 100));
        log
    }

    #[test]
    fn a_torn_log_is_read_to_its_last_complete_record_r8() {
        let whole = log();
        let all = Readable {
            end: whole.len(),
            first: Some(5),
            last: Some(9),
        };
        assert_eq!(scan(&whole), all);
        let third = whole.len() - 107;
        for length in (0..whole.len()).step_by(53) {
            let found = scan(&whole[..length]);
            let expected = match length {
                0..107 => (0, None),
                _ if length < third => (107, Some(5)),
                _ => (third, Some(8)),
            };
            assert_eq!((found.end, found.last), expected, "{length} bytes");
        }
    }

    #[test]
    fn a_log_is_readable_up_to_the_first_damage_r8() {
        let whole = log();
        for at in (0..whole.len()).step_by(97) {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            assert!(scan(&flipped).end <= at, "byte {at}");
        }
        // RocksDB takes this for the end of the first block, and reads the third record.
        let mut emptied = whole;
        emptied[107..BLOCK].fill(0);
        assert_eq!(scan(&emptied).last, Some(5));
    }

    #[test]
    fn a_log_is_readable_up_to_the_first_missing_write_r8() {
        let mut log = Vec::new();
        put(&mut log, FULL, &record(5, 2, 50));
        put(&mut log, FULL, &record(7, 0, 50));
        put(&mut log, FULL, &record(7, 1, 50));
        put(&mut log, FULL, &record(9, 1, 50));
        assert_eq!((scan(&log).end, scan(&log).last), (3 * 57, Some(7)));
    }
}
