//! The bytes of a snapshot.
//!
//! Layout: `QRSN`, format (u16 LE), SHA-256 of the rest, then the last applied entry (one frame)
//! and every row (key and value, one frame). Each frame has its length (u32 LE) before it. Rows
//! have a frame each, so that the limit of the codec applies to a row and not to the state.

use std::io;

use rules::state::{HighWatermark, State, WatermarkState};
use serde::Serialize;
use serde_bytes::ByteBuf;

use super::StateHash;
use super::rows::{self, damaged};
use crate::codec::{self, SerdeForm as _, forms::Form};
use crate::database::Row;
use crate::types::{LogId, SnapshotMeta};

const MAGIC: &[u8; 4] = b"QRSN";
const FORMAT: u16 = 1;
const CHECKSUM_LEN: usize = 32;

/// Encodes a snapshot of `state`, which has applied everything up to `last`.
pub fn write(last: Option<LogId>, state: &State) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    push(&mut body, &last.to_form())?;
    #[cfg(feature = "mutants")]
    let state = &apply_mutants(state);
    for (key, value) in rows::write_all(state)? {
        push(&mut body, &(ByteBuf::from(key), ByteBuf::from(value)))?;
    }
    let checksum = ring::digest::digest(&ring::digest::SHA256, &body);
    Ok([
        MAGIC.as_slice(),
        &FORMAT.to_le_bytes(),
        checksum.as_ref(),
        &body,
    ]
    .concat())
}

#[cfg(feature = "mutants")]
fn apply_mutants(state: &State) -> State {
    use rules::mutant::{Mutant, active};
    let mut state = state.clone();
    if active(Mutant::SnapshotWithoutBakers) {
        state.keys.values_mut().for_each(|key| key.bakers.clear());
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
pub(super) fn read(meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<(State, StateHash)> {
    rows::read(&read_rows(meta, bytes)?)
}

/// Decodes the rows in the snapshot that `meta` describes.
pub(super) fn read_rows(meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<Vec<Row>> {
    let mut frames = FrameReader(check(bytes)?);
    let last: Option<Form<LogId>> = frames.next()?.ok_or_else(|| unreadable("it is empty"))?;
    if last != meta.last_log_id.to_form() {
        return Err(unreadable("its last entry is not that of its metadata"));
    }
    let mut rows = Vec::new();
    while let Some((key, value)) = frames.next::<(ByteBuf, ByteBuf)>()? {
        rows.push((key.into_vec(), value.into_vec()));
    }
    Ok(rows)
}

/// Checks that a snapshot lowers nothing. One that does comes from another history, and would allow
/// messages to be signed again (R2).
pub(super) fn check_no_regression(ours: &State, theirs: &State) -> io::Result<()> {
    for (hash, ours) in &ours.keys {
        let Some(theirs) = theirs.keys.get(hash) else {
            return Err(damaged(format_args!("a snapshot has no key {hash}")));
        };
        if theirs.generation < ours.generation {
            return Err(damaged(format_args!(
                "a snapshot moves key {hash} from generation {} back to {}",
                ours.generation, theirs.generation
            )));
        }
        // Only a command removes the record of a baker.
        for (name @ (_, baker), old) in ours
            .bakers
            .iter()
            .filter(|_| theirs.generation == ours.generation)
        {
            let new = |kind| theirs.bakers.get(name)?.given.get(kind);
            if old.given.iter().any(|(kind, old)| new(kind) < Some(old)) {
                return Err(damaged(format_args!(
                    "a snapshot has forgotten what baker {baker} of key {hash} got"
                )));
            }
        }
        for ((chain, kind), old) in &ours.watermarks {
            let new = theirs.watermarks.get(&(*chain, *kind));
            if !new.is_some_and(|new| forbids_at_least(new, old)) {
                let new = new.map_or_else(|| "nothing".to_owned(), |m| m.level_round.to_string());
                return Err(damaged(format_args!(
                    "a snapshot lowers or changes the watermark of key {hash} on chain {chain} for \
                     {kind} from {} to {new}; delete nothing: the node that sent it has lost entries",
                    old.level_round
                )));
            }
        }
    }
    for (id, ours) in &ours.nodes {
        let theirs = theirs.nodes.get(id);
        let same = theirs.is_some_and(|theirs| {
            theirs.member.fingerprint == ours.member.fingerprint && theirs.status >= ours.status
        });
        if !same {
            return Err(damaged(format_args!(
                "a snapshot has another record of node {id}: {theirs:?} instead of {ours:?}"
            )));
        }
    }
    for (id, ours) in &ours.lost_clusters {
        let theirs = theirs.lost_clusters.get(id);
        let mut merged = theirs.cloned().unwrap_or_default();
        merged.merge(ours);
        if theirs != Some(&merged) {
            return Err(damaged(format_args!(
                "a snapshot has forgotten what is known of the lost cluster {}",
                hex::encode(id)
            )));
        }
    }
    if theirs.format.max(1) < ours.format {
        return Err(damaged(format_args!(
            "a snapshot moves the cluster from format {} back to {}",
            ours.format, theirs.format
        )));
    }
    Ok(())
}

/// Returns whether `new` forbids everything that `old` forbids, and still has its signature.
fn forbids_at_least(new: &HighWatermark, old: &HighWatermark) -> bool {
    if new.level_round != old.level_round {
        return new.level_round > old.level_round;
    }
    match (&new.state, &old.state) {
        (WatermarkState::Closed, _) => true,
        (WatermarkState::GrantedDeterministic { .. }, _) => new.state == old.state,
        (
            WatermarkState::Granted { .. },
            WatermarkState::Closed | WatermarkState::GrantedDeterministic { .. },
        ) => false,
        (
            WatermarkState::Granted { digest, signature },
            WatermarkState::Granted {
                digest: old_digest,
                signature: old_signature,
            },
        ) => digest == old_digest && (old_signature.is_none() || signature == old_signature),
    }
}

/// Checks magic bytes, format and checksum, and returns the rest.
fn check(bytes: &[u8]) -> io::Result<&[u8]> {
    let cut_off = || unreadable("it is cut off");
    let rest = bytes
        .strip_prefix(MAGIC)
        .ok_or_else(|| unreadable("it does not start with QRSN"))?;
    let (format, rest) = rest.split_first_chunk::<2>().ok_or_else(cut_off)?;
    let format = u16::from_le_bytes(*format);
    if format != FORMAT {
        return Err(unreadable(&format!(
            "it has format {format}, and this version reads format {FORMAT}"
        )));
    }
    let (checksum, body) = rest
        .split_first_chunk::<CHECKSUM_LEN>()
        .ok_or_else(cut_off)?;
    if ring::digest::digest(&ring::digest::SHA256, body).as_ref() != checksum {
        return Err(unreadable("its checksum does not match"));
    }
    Ok(body)
}

fn push<T: Serialize>(body: &mut Vec<u8>, value: &T) -> io::Result<()> {
    let frame = codec::encode(value)?;
    let len = u32::try_from(frame.len()).map_err(io::Error::other)?;
    body.extend_from_slice(&len.to_le_bytes());
    body.extend_from_slice(&frame);
    Ok(())
}

/// The frames that are not read yet.
struct FrameReader<'a>(&'a [u8]);

impl FrameReader<'_> {
    fn next<T: serde::de::DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let cut_off = || unreadable("it is cut off");
        let (len, rest) = self.0.split_first_chunk::<4>().ok_or_else(cut_off)?;
        let len = usize::try_from(u32::from_le_bytes(*len)).map_err(io::Error::other)?;
        let (frame, rest) = rest.split_at_checked(len).ok_or_else(cut_off)?;
        self.0 = rest;
        codec::decode(frame)
            .map(Some)
            .map_err(|error| unreadable(&error.to_string()))
    }
}

fn unreadable(reason: &str) -> io::Error {
    damaged(format_args!("a snapshot is unreadable: {reason}"))
}
