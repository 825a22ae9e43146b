//! The layout of a file that can be updated in place and still survive a power cut.
//!
//! ```text
//! header   FORMAT (1) | slot size (4) | zeros, up to 4,096 bytes
//! slot 0   CRC32C of the rest of the slot (4) | counter (8) | record length (4) | record | zeros
//! slot 1   the same
//! ```
//!
//! Integers are little-endian. The intact slot with the higher counter holds the current record.
//!
//! **Invariant:** an update overwrites only the older slot, which shares no block with the header
//! or the newer slot. A torn write therefore leaves the previous record readable.

use std::io;

/// The first byte of the file. Format 1 is a plain [`codec`](crate::codec) frame.
pub(super) const FORMAT: u8 = 2;

const BLOCK_SIZE: usize = 4096;
const CHECKSUM_SIZE: usize = 4;
/// The size of a slot's checksum, counter and record length.
const SLOT_OVERHEAD: usize = 16;

/// Damage that a power cut can't explain.
#[derive(Debug, thiserror::Error)]
pub(super) enum SlotsError {
    #[error("its header is damaged or doesn't match its length")]
    Header,
    #[error("both of its slots are damaged")]
    NoIntactSlot,
}

/// The contents of a file that this process is writing.
#[derive(Debug)]
pub(super) struct Slots {
    bytes: Vec<u8>,
    slot_size: usize,
    /// The newer slot's counter. Even counters belong to slot 0.
    counter: u64,
}

/// A write that replaces the older slot.
#[derive(Debug)]
pub(super) struct Update {
    pub(super) offset: usize,
    pub(super) slot: Vec<u8>,
    counter: u64,
}

/// The result of reading a file.
#[derive(Debug)]
pub(super) struct Newest<'a> {
    pub(super) record: &'a [u8],
    pub(super) other_slot_is_damaged: bool,
}

impl Slots {
    /// Lays out a new file with `record` in both slots.
    pub(super) fn new(record: &[u8]) -> io::Result<Self> {
        let slot_size = record
            .len()
            .saturating_add(SLOT_OVERHEAD)
            .next_multiple_of(BLOCK_SIZE);

        let too_large = io::ErrorKind::FileTooLarge;
        let mut bytes = header(slot_size).ok_or(too_large)?;
        for counter in [0, 1] {
            bytes.extend(encode_slot(counter, record, slot_size).ok_or(too_large)?);
        }

        Ok(Self {
            bytes,
            slot_size,
            counter: 1,
        })
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the write that makes `record` current, or `None` if it doesn't fit in a slot.
    pub(super) fn prepare(&self, record: &[u8]) -> Option<Update> {
        let counter = self.counter.checked_add(1)?;
        let offset = if counter.is_multiple_of(2) {
            BLOCK_SIZE
        } else {
            BLOCK_SIZE.checked_add(self.slot_size)?
        };
        Some(Update {
            offset,
            slot: encode_slot(counter, record, self.slot_size)?,
            counter,
        })
    }

    /// Records that `update` has reached the disk.
    pub(super) fn apply(&mut self, update: Update) {
        let end = update.offset.saturating_add(self.slot_size);
        self.bytes.splice(update.offset..end, update.slot);
        self.counter = update.counter;
    }
}

/// Finds the newest intact record in a file.
pub(super) fn read(file: &[u8]) -> Result<Newest<'_>, SlotsError> {
    let (found_header, slots) = file
        .split_at_checked(BLOCK_SIZE)
        .ok_or(SlotsError::Header)?;
    let (first, second) = slots.split_at(slots.len() / 2);
    if first.len() != second.len() || header(first.len()).as_deref() != Some(found_header) {
        return Err(SlotsError::Header);
    }

    let slots = [first, second].map(decode_slot);
    let newest = slots
        .iter()
        .flatten()
        .max_by_key(|slot| slot.counter)
        .ok_or(SlotsError::NoIntactSlot)?;
    Ok(Newest {
        record: newest.record,
        other_slot_is_damaged: slots.iter().any(Option::is_none),
    })
}

/// Returns whether a file has this layout, whatever its first byte says. A newer format must
/// therefore change the slots' checksum.
pub(super) fn has_intact_slot(file: &[u8]) -> bool {
    file.split_first()
        .is_some_and(|(_format, rest)| read(&[&[FORMAT], rest].concat()).is_ok())
}

fn header(slot_size: usize) -> Option<Vec<u8>> {
    let mut header = vec![FORMAT];
    header.extend(u32::try_from(slot_size).ok()?.to_le_bytes());
    header.resize(BLOCK_SIZE, 0);
    Some(header)
}

fn encode_slot(counter: u64, record: &[u8], slot_size: usize) -> Option<Vec<u8>> {
    let padding = slot_size
        .checked_sub(SLOT_OVERHEAD)?
        .checked_sub(record.len())?;
    let length = u32::try_from(record.len()).ok()?;
    let body = [
        counter.to_le_bytes().as_slice(),
        &length.to_le_bytes(),
        record,
        &vec![0; padding],
    ]
    .concat();
    Some([crc32c::crc32c(&body).to_le_bytes().as_slice(), &body].concat())
}

struct IntactSlot<'a> {
    counter: u64,
    record: &'a [u8],
}

fn decode_slot(slot: &[u8]) -> Option<IntactSlot<'_>> {
    let (checksum, body) = slot.split_first_chunk::<CHECKSUM_SIZE>()?;
    if u32::from_le_bytes(*checksum) != crc32c::crc32c(body) {
        return None;
    }

    let (counter, rest) = body.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    Some(IntactSlot {
        counter: u64::from_le_bytes(*counter),
        record: rest.get(..length)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_torn_at_any_byte_leaves_the_previous_record_r8() {
        let record = |version: u8| [version; BLOCK_SIZE - SLOT_OVERHEAD];
        let mut slots = Slots::new(&record(0)).unwrap();
        for version in 1..=3 {
            let update = slots.prepare(&record(version)).unwrap();
            let mut file = slots.bytes().to_vec();
            for (offset, byte) in (update.offset..).zip(&update.slot) {
                assert!(
                    read(&file).unwrap().record == record(version - 1),
                    "update {version}, byte {offset}"
                );
                file[offset] = *byte;
            }

            assert!(
                read(&file).unwrap().record == record(version),
                "update {version}"
            );
            slots.apply(update);
            assert!(slots.bytes() == file);
        }
    }

    #[test]
    fn file_with_the_wrong_length_or_a_damaged_header_is_refused_r8() {
        let file = Slots::new(b"record").unwrap().bytes;
        for length in 0..file.len() {
            read(&file[..length]).unwrap_err();
        }
        read(&[file.as_slice(), &[0]].concat()).unwrap_err();

        for offset in 0..BLOCK_SIZE {
            let mut damaged = file.clone();
            damaged[offset] ^= 1;
            read(&damaged).unwrap_err();
        }
    }
}
