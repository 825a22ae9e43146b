//! Remembers the [gaps](Gap) in each key's attestations until the look-back has dealt with them.
//!
//! Every node derives this from the log, and snapshots carry it along. A gap is forgotten only when
//! an entry marks it as clean, a block settles it, or an observation period is about to replace it.
//! The record begins where the history that 0.13.0 stored on this node ends.
//!
//! **Invariant:** the signing rules never read any of this, and the state hash doesn't cover it.
//! That is why versions with and without it can share a cluster.

use std::collections::BTreeMap;
use std::io;

use rules::change::look_back::Gap;
use rules::command::{Advance, ApplyOutcome, PermitRequest};
use rules::mutant::{self, Mutant};
use rules::state::{EnrolledKey, SignatureMode, State};
use serde::{Deserialize, Serialize};
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use super::rows::damaged;
use crate::codec::{self, NewerFormat};

/// The version of a stored [`Record`].
const FORMAT: u16 = 1;

/// The smallest baker takes about three days to end this many gaps.
const UNREAD_GAPS_MAX: usize = 250;

/// The gaps that a key's attestations have ended, and that nobody has found clean.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct UnreadGaps {
    /// Oldest first.
    pub gaps: Vec<Gap>,
    /// The newest gap that there was no room for. Any before it are lost evidence.
    pub overflow: Option<Gap>,
}

impl UnreadGaps {
    fn push(&mut self, gap: Gap) {
        if mutant::active(Mutant::OnlyLastGapKept) {
            self.gaps.clear();
        }
        if self.gaps.len() >= UNREAD_GAPS_MAX {
            self.overflow = Some(self.gaps.remove(0));
        }
        self.gaps.push(gap);
    }
}

#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
struct Record {
    unread: UnreadGaps,
    /// While the latest attestations have been granted but not signed, as with a locked device, the
    /// first level that was skipped before them.
    unsigned_from: Option<Level>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Gaps(BTreeMap<PublicKeyHash, BTreeMap<ChainId, Record>>);

impl Gaps {
    pub(super) fn unread(&self, key: PublicKeyHash, chain: ChainId) -> UnreadGaps {
        let record = self.record(key, chain);
        record.map_or_default(|record| record.unread.clone())
    }

    pub(super) fn before_block(
        &self,
        state: &State,
        hash: PublicKeyHash,
        chain: ChainId,
        level: Level,
    ) -> Option<Gap> {
        let key = state.keys.get(&hash)?;
        // The rules refuse such a block, so it ends nothing. A pause is looked up only at its end.
        if level < key.policy.chains.first_level(chain)? {
            return None;
        }
        Gap::before(key, chain, self.skipped_from(state, hash, chain), level)
    }

    /// Returns the level after the last attestation that was signed or closed.
    pub(super) fn skipped_from(&self, state: &State, hash: PublicKeyHash, chain: ChainId) -> Level {
        let Some(key) = state.keys.get(&hash) else {
            return Level::ZERO;
        };

        if mutant::active(Mutant::UnsignedGrantEndsGap) {
            return above_attestation_watermark(key, chain);
        }

        // Closing a level accounts for everything below it.
        let watermark = key.watermarks.get(&(chain, Kind::Attestation));
        let is_granted = watermark.is_some_and(|watermark| watermark.granted_digest().is_some());
        self.record(hash, chain)
            .and_then(|record| record.unsigned_from)
            .filter(|_| is_granted)
            .unwrap_or_else(|| above_attestation_watermark(key, chain))
    }

    /// Takes note of an entry that was meant to grant `message` or to record its signature. `state`
    /// is from after that entry, and [`skipped_from`](Self::skipped_from) from before it.
    pub(super) fn note_message(
        &mut self,
        state: &State,
        message: &Advance,
        outcome: &ApplyOutcome,
        skipped_from: Level,
    ) {
        let Some(key) = state.keys.get(&message.key) else {
            return;
        };
        let chain = message.chain;

        match (message.kind, outcome) {
            (Kind::Block, ApplyOutcome::Granted { .. }) => {
                let unread = &mut self.record_mut(message).unread;
                unread.gaps.retain(|gap| !gap.is_settled(key, chain));
                unread.overflow.take_if(|gap| gap.is_settled(key, chain));
            }
            (
                Kind::Attestation,
                ApplyOutcome::Granted {
                    signatures: SignatureMode::Recorded,
                    ..
                },
            ) => self.record_mut(message).unsigned_from = Some(skipped_from),
            // The log never learns of a deterministic signature, so its grant has to count.
            (Kind::Attestation, ApplyOutcome::Granted { .. } | ApplyOutcome::Recorded { .. }) => {
                let record = self.record_mut(message);
                record.unsigned_from = None;
                let level = message.level_round.level;
                if let Some(gap) = Gap::before(key, chain, skipped_from, level) {
                    record.unread.push(gap);
                }
            }
            _ => {}
        }
    }

    /// Forgets the gap that `request` marks as clean, if it is such a mark.
    pub(super) fn note_permit(&mut self, request: &PermitRequest) {
        for (chain, record) in self.0.get_mut(&request.key).into_iter().flatten() {
            let is_clean = |gap: &Gap| gap.clean_mark(request.key, *chain) == *request;
            record.unread.gaps.retain(|gap| !is_clean(gap));
        }
    }

    /// Forgets a key's gaps if a command has started an observation period. The key can't resume
    /// without ending another gap, which is better evidence.
    pub(super) fn note_command(&mut self, state: &State, hash: PublicKeyHash) {
        let Some(key) = state.keys.get(&hash) else {
            return;
        };

        for (&chain, record) in self.0.get_mut(&hash).into_iter().flatten() {
            // A grant that has yet to be signed could still shorten the period.
            let skipped_from = above_attestation_watermark(key, chain);
            let first_level = key.policy.chains.first_level(chain);
            let period = first_level.and_then(|end| Gap::before(key, chain, skipped_from, end));
            if period.is_some() {
                record.unread = UnreadGaps::default();
            }
        }
    }

    pub(super) fn forget_unread(&mut self) {
        for record in self.0.values_mut().flat_map(BTreeMap::values_mut) {
            record.unread = UnreadGaps::default();
        }
    }

    /// Encodes each record that has anything to remember.
    pub(super) fn encode(&self) -> io::Result<Vec<Vec<u8>>> {
        if mutant::active(Mutant::SnapshotWithoutGaps) {
            return Ok(Vec::new());
        }

        let mut values = Vec::new();
        for (key, records) in &self.0 {
            for (chain, record) in records {
                if *record != Record::default() {
                    values.push(codec::encode(&(FORMAT, key, chain, record))?);
                }
            }
        }
        Ok(values)
    }

    pub(super) fn decode<'a>(values: impl IntoIterator<Item = &'a [u8]>) -> io::Result<Self> {
        let mut gaps = Self::default();
        for value in values {
            let (format, key, chain, record) = codec::decode(value)
                .map_err(|error| damaged(format_args!("a key's gaps: {error}")))?;
            NewerFormat::check(format, FORMAT)?;
            gaps.0.entry(key).or_default().insert(chain, record);
        }
        Ok(gaps)
    }

    fn record(&self, key: PublicKeyHash, chain: ChainId) -> Option<&Record> {
        self.0.get(&key)?.get(&chain)
    }

    fn record_mut(&mut self, message: &Advance) -> &mut Record {
        let records = self.0.entry(message.key).or_default();
        records.entry(message.chain).or_default()
    }
}

fn above_attestation_watermark(key: &EnrolledKey, chain: ChainId) -> Level {
    match key.watermark(chain, Kind::Attestation) {
        Some(watermark) => watermark.level.next().unwrap_or(Level::MAX),
        None => Level::ZERO,
    }
}

#[cfg(test)]
mod tests;
