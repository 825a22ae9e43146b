//! I3: when a signature is released, a majority of disks has the entry that allows it (R5).
//!
//! - Deterministic signatures: this is the entry that grants the message.
//! - Recorded signatures: this is the entry that records the signature, which grants nothing.
//! - Signatures that were recorded earlier: this is an entry that grants the message again, after
//!   the record, in a term that the node led.
//!
//! A disk that a fault replaced still counts with its old entries. Other invariants check that it
//! is not used again.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::{Entry, Event, HighWatermark, SignatureMode};
use crate::memberships::is_quorum;
use crate::message::LevelRound;
use crate::parsed::{Message, ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

mod disk;
mod replayed;

use disk::{Disk, Known, Needed};
use replayed::Replays;

#[derive(Default)]
pub(super) struct Durability<'c> {
    disks: BTreeMap<u64, Disk<'c>>,
    known: Known<'c>,
    replays: Replays,
    /// The entries that grant each message, on any disk.
    advances: BTreeMap<Advanced<'c>, BTreeSet<Entry>>,
}

/// The high watermark of a message, with the digest of the message.
type Advanced<'c> = (WatermarkKey<'c>, LevelRound, &'c str);

impl<'c> Check<'c> for Durability<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        match parsed.event {
            Event::Durable {
                node,
                entry,
                watermark,
            } => {
                let watermark = watermark.as_ref();
                self.known.entry(*entry).or_insert(watermark);
                self.replays.durable(*entry, watermark);
                if let Some(watermark) = watermark {
                    let entries = self.advances.entry(advanced(watermark)).or_default();
                    entries.insert(*entry);
                }
                let log = &mut self.disks.entry(*node).or_default().log;
                log.insert(entry.index, (entry.term, watermark));
            }
            Event::BecameLeader { node, term } => self.replays.leads(*node, *term),
            Event::Truncated { node, from } => {
                let log = &mut self.disks.entry(*node).or_default().log;
                log.split_off(from);
            }
            Event::SnapshotDurable { node, upto } => {
                let snapshot = &mut self.disks.entry(*node).or_default().snapshot;
                *snapshot = (*snapshot).max(Some(*upto));
            }
            Event::OtherDisk { node } => self.disks.entry(*node).or_default().take(),
            Event::Released { node, entry, .. } => {
                if let Some((_, message)) = history.message(parsed) {
                    match entry {
                        Some(entry) => self.released(parsed, *entry, message, history, found),
                        None => self.replayed(parsed, *node, message, history, found),
                    }
                }
            }
            _ => {}
        }
    }
}

impl<'c> Durability<'c> {
    fn released(
        &self,
        parsed: &ParsedLine<'_>,
        entry: Entry,
        message: &'c Message<'c>,
        history: &ParsedHistory<'_>,
        found: &mut Violations,
    ) {
        let advance = advance_to(message);
        let needed = match (advance, history.signature_mode(message.key)) {
            (None, _) | (Some(_), Some(SignatureMode::Recorded)) => Needed::Other,
            (Some(advance), Some(SignatureMode::Deterministic)) => Needed::Advance(advance),
            (Some(advance), None | Some(SignatureMode::Auto)) => Needed::Either(advance),
        };
        let follows = advance.is_none_or(|advance| self.follows(entry, &advance));
        let most = follows.then(|| self.disks_with(entry, needed, history));
        let what = format!("entry {} of term {}", entry.index, entry.term);
        few(most, &what, parsed, message, history, found);
    }

    /// Checks a signature that was recorded by an earlier entry.
    fn replayed(
        &self,
        parsed: &ParsedLine<'_>,
        node: u64,
        message: &'c Message<'c>,
        history: &ParsedHistory<'_>,
        found: &mut Violations,
    ) {
        let advance = advance_to(message);
        let records = history.signature_mode(message.key) != Some(SignatureMode::Deterministic);
        let Some(advance) = advance.filter(|_| records) else {
            let text = format!(
                "a signature{} is released as recorded before, but its key records none",
                of(message)
            );
            found.add(Invariant::I3, parsed, &[], text);
            return;
        };
        let advances = self.advances.get(&advance);
        let confirmed = advances
            .into_iter()
            .flat_map(|all| self.replays.confirmed(node, all));
        let most = confirmed
            .map(|entry| self.disks_with(entry, Needed::Advance(advance), history))
            .max_by_key(|stored| (stored.is_enough(), stored.disks));
        let what = format!("an entry of node {node}'s terms that found the record");
        few(most, &what, parsed, message, history, found);
    }

    /// Returns whether an entry grants the message, or follows one that does.
    fn follows(&self, entry: Entry, advance: &Advanced<'c>) -> bool {
        let mut advances = self.advances.get(advance).into_iter().flatten();
        advances.any(|advance| advance.index <= entry.index)
    }

    /// Returns how many of the voters have the entry on disk.
    fn disks_with<'h>(
        &self,
        entry: Entry,
        needed: Needed<'_>,
        history: &ParsedHistory<'h>,
    ) -> Stored<'h> {
        let voters = history.memberships.voters_at(entry.index);
        let disks = voters
            .iter()
            .filter_map(|voter| self.disks.get(voter))
            .filter(|disk| disk.has(entry, needed, &self.known));
        Stored {
            disks: disks.count(),
            voters,
        }
    }
}

/// How many of the voters have an entry on disk.
#[derive(Clone, Copy)]
struct Stored<'h> {
    disks: usize,
    voters: &'h [u64],
}

impl Stored<'_> {
    const fn is_enough(&self) -> bool {
        is_quorum(self.disks, self.voters)
    }
}

/// Adds a violation if the entry is on too few disks.
fn few(
    most: Option<Stored<'_>>,
    what: &str,
    parsed: &ParsedLine<'_>,
    message: &Message<'_>,
    history: &ParsedHistory<'_>,
    found: &mut Violations,
) {
    let most = most.unwrap_or_else(|| Stored {
        disks: 0,
        voters: history.memberships.final_voters(),
    });
    if !most.is_enough() {
        let text = format!(
            "a signature{} is released, but {what}, which must allow it, is durable on {} of {} \
             disks",
            of(message),
            most.disks,
            most.voters.len()
        );
        found.add(Invariant::I3, parsed, &[], text);
    }
}

/// Returns the description of a consensus message.
fn of(message: &Message<'_>) -> String {
    let consensus = message.consensus();
    consensus.map_or_else(String::new, |(watermark_key, level_round)| {
        format!(" of {watermark_key} at {level_round}")
    })
}

fn advance_to<'m>(message: &'m Message<'m>) -> Option<Advanced<'m>> {
    let (watermark_key, level_round) = message.consensus()?;
    Some((watermark_key, level_round, &message.digest))
}

fn advanced(watermark: &HighWatermark) -> Advanced<'_> {
    let (watermark_key, level_round) = WatermarkKey::split(watermark);
    (watermark_key, level_round, &watermark.digest)
}
