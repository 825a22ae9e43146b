//! The encoding of the state in a snapshot, both on disk and between nodes.
//!
//! ```text
//! "QRSN" | format (2) | SHA-256 of the body (32) | body
//! ```
//!
//! The body is a sequence of [`codec`] frames, each preceded by its length (4). The first frame
//! holds the ID of the last applied entry, and each of the others holds one [row](rows). This way,
//! the codec's size limit applies to a row rather than the whole state. Integers are little-endian.
//!
//! The last rows hold the [`Gaps`]. They are named like the hash row, which makes versions that don't
//! know them skip them.

use std::io;

use ring::digest::{SHA256, digest};
use rules::state::State;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_bytes::ByteBuf;

use super::StateHash;
use super::gaps::Gaps;
use super::rows::{self, HASH_ROW, damaged};
use crate::codec::{self, NewerFormat, SerdeForm as _, forms::Form};
use crate::database::backend::Row;
use crate::types::{LogId, SnapshotMeta};

const MAGIC: &[u8; 4] = b"QRSN";
const FORMAT: u16 = 1;
const CHECKSUM_LEN: usize = 32;

/// What a snapshot holds.
pub(super) struct Contents {
    pub(super) state: State,
    pub(super) hash: StateHash,
    pub(super) gaps: Gaps,
}

/// Encodes a snapshot of `state`, which has applied everything up to `last` and has no unread gaps.
pub fn write_snapshot(last: Option<LogId>, state: &State) -> io::Result<Vec<u8>> {
    write(last, state, &Gaps::default())
}

pub(super) fn write(last: Option<LogId>, state: &State, gaps: &Gaps) -> io::Result<Vec<u8>> {
    #[cfg(feature = "mutants")]
    let state = &apply_mutants(state);

    let mut body = Vec::new();
    push_frame(&mut body, &last.to_form())?;
    let mut rows = rows::encode_all(state)?;
    for value in gaps.encode()? {
        rows.push((HASH_ROW.to_vec(), value));
    }
    for (name, value) in rows {
        push_frame(&mut body, &(ByteBuf::from(name), ByteBuf::from(value)))?;
    }

    let checksum = digest(&SHA256, &body);
    Ok([
        MAGIC.as_slice(),
        &FORMAT.to_le_bytes(),
        checksum.as_ref(),
        &body,
    ]
    .concat())
}

/// Returns a copy of `state` with the deliberate bug of the active mutant, if any.
#[cfg(feature = "mutants")]
fn apply_mutants(state: &State) -> State {
    use rules::mutant::{Mutant, active};

    let mut state = state.clone();
    if active(Mutant::SnapshotWithoutBakers) {
        for key in state.keys.values_mut() {
            key.bakers.clear();
        }
    }
    if active(Mutant::SnapshotWithStaleWatermark) {
        let keys = state.keys.values_mut();
        for watermark in keys.flat_map(|key| key.watermarks.values_mut()) {
            let level = &mut watermark.level_round.level;
            *level = tezos::Level::new(level.get().saturating_sub(1)).unwrap_or(*level);
        }
    }
    state
}

/// Decodes the snapshot that `meta` describes.
pub(super) fn read(meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<Contents> {
    decode(&read_rows(meta, bytes)?)
}

pub(super) fn decode(rows: &[Row]) -> io::Result<Contents> {
    let (state, hash) = rows::decode_all(rows)?;
    let after_hash = rows.iter().filter(|(name, _)| name == HASH_ROW).skip(1);
    let gaps = Gaps::decode(after_hash.map(|(_, value)| value.as_slice()))?;
    Ok(Contents { state, hash, gaps })
}

/// Decodes the rows in the snapshot that `meta` describes.
pub(super) fn read_rows(meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<Vec<Row>> {
    let mut frames = FrameReader {
        remaining: verified_body(bytes)?,
    };
    let last: Option<Form<LogId>> = frames.next()?.ok_or_else(|| unreadable("it is empty"))?;
    if last != meta.last_log_id.to_form() {
        return Err(unreadable("its last entry does not match its metadata"));
    }

    let mut rows = Vec::new();
    while let Some((name, value)) = frames.next::<(ByteBuf, ByteBuf)>()? {
        rows.push((name.into_vec(), value.into_vec()));
    }
    Ok(rows)
}

/// Checks the magic bytes, format and checksum, and returns the body.
fn verified_body(bytes: &[u8]) -> io::Result<&[u8]> {
    let rest = bytes
        .strip_prefix(MAGIC)
        .ok_or_else(|| unreadable("it does not start with QRSN"))?;

    let (format, rest) = rest.split_first_chunk::<2>().ok_or_else(truncated)?;
    let format = u16::from_le_bytes(*format);
    NewerFormat::check(format, FORMAT)?;
    if format != FORMAT {
        return Err(unreadable(&format!("format {format} is unknown")));
    }

    let (checksum, body) = rest
        .split_first_chunk::<CHECKSUM_LEN>()
        .ok_or_else(truncated)?;
    if digest(&SHA256, body).as_ref() != checksum {
        return Err(unreadable("its checksum does not match"));
    }
    Ok(body)
}

fn push_frame<T: Serialize>(body: &mut Vec<u8>, value: &T) -> io::Result<()> {
    let frame = codec::encode(value)?;
    let len = u32::try_from(frame.len()).map_err(io::Error::other)?;
    body.extend_from_slice(&len.to_le_bytes());
    body.extend_from_slice(&frame);
    Ok(())
}

struct FrameReader<'a> {
    remaining: &'a [u8],
}

impl FrameReader<'_> {
    fn next<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        if self.remaining.is_empty() {
            return Ok(None);
        }

        let (len, rest) = self
            .remaining
            .split_first_chunk::<4>()
            .ok_or_else(truncated)?;
        let len = usize::try_from(u32::from_le_bytes(*len)).map_err(io::Error::other)?;
        let (frame, rest) = rest.split_at_checked(len).ok_or_else(truncated)?;
        self.remaining = rest;

        codec::decode(frame)
            .map(Some)
            .map_err(|error| unreadable(&error.to_string()))
    }
}

fn truncated() -> io::Error {
    unreadable("it is truncated")
}

fn unreadable(reason: &str) -> io::Error {
    damaged(format_args!("cannot read the snapshot: {reason}"))
}
