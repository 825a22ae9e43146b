//! I3: a signature is released only after the entry that authorizes it is durable on a quorum of
//! disks (R5). Which entry that is depends on the signature:
//!
//! - A deterministic signature needs the entry that grants its message.
//! - A recorded signature needs the entry that records it, which must follow a grant.
//! - A replay of a recorded signature needs a new grant that follows the record, in a term that the
//!   releasing node led.
//!
//! A disk that a fault replaced still counts for the entries that it held. Other invariants catch
//! the damage if the cluster goes on trusting that node.

mod disk;
mod replayed;

use std::collections::{BTreeMap, BTreeSet};

use self::disk::{Disk, EntryContents, ExpectedContent, Grant};
use self::replayed::Replays;
use super::Check;
use crate::history::{Entry, Event, HighWatermark, SignatureMode};
use crate::memberships::is_quorum;
use crate::parsed::{Message, ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Durability<'h> {
    disks: BTreeMap<u64, Disk<'h>>,
    /// Every entry that has been durable on any disk.
    known_entries: EntryContents<'h>,
    /// The entries that contain each grant. Retries can grant a message more than once.
    grants: BTreeMap<Grant<'h>, BTreeSet<Entry>>,
    replays: Replays,
}

impl<'h> Check<'h> for Durability<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        match line.event {
            Event::Durable {
                node,
                entry,
                watermark,
            } => self.on_durable(*node, *entry, watermark.as_ref()),
            Event::BecameLeader { node, term } => self.replays.on_leader(*node, *term),
            Event::Truncated { node, from } => self.disk_mut(*node).truncate(*from),
            Event::SnapshotDurable { node, upto } => self.disk_mut(*node).store_snapshot(*upto),
            Event::OtherDisk { node } => self.disk_mut(*node).replace(),
            Event::Released { node, entry, .. } => {
                let Some((_, message)) = history.message(line) else {
                    return;
                };

                let verdict = match entry {
                    Some(entry) => self.check_release(*entry, message, history),
                    None => self.check_replay(*node, message, history),
                };
                if let Err(text) = verdict {
                    violations.report(Invariant::I3, line, &[], text);
                }
            }
            _ => {}
        }
    }
}

impl<'h> Durability<'h> {
    fn disk_mut(&mut self, node: u64) -> &mut Disk<'h> {
        self.disks.entry(node).or_default()
    }

    fn on_durable(&mut self, node: u64, entry: Entry, watermark: Option<&'h HighWatermark>) {
        self.disk_mut(node).store(entry, watermark);
        self.known_entries.entry(entry).or_insert(watermark);

        match watermark {
            Some(watermark) => {
                let grant = Grant::from_watermark(watermark);
                self.grants.entry(grant).or_default().insert(entry);
            }
            None => self.replays.on_possible_record(entry),
        }
    }

    /// Checks a release that names `entry` as its authorization.
    fn check_release(
        &self,
        entry: Entry,
        message: &'h Message<'h>,
        history: &ParsedHistory<'_>,
    ) -> Result<(), String> {
        let grant = Grant::for_message(message);
        let expected = match (grant, history.signature_mode(message.key)) {
            (None, _) | (Some(_), Some(SignatureMode::Recorded)) => ExpectedContent::NoGrant,
            (Some(grant), Some(SignatureMode::Deterministic)) => ExpectedContent::Grant(grant),
            (Some(grant), None | Some(SignatureMode::Auto)) => ExpectedContent::Either(grant),
        };

        let copies = match grant {
            Some(grant) if !self.is_granted_at_or_before(grant, entry) => Copies::none(history),
            Some(_) | None => self.count_copies(entry, expected, history),
        };
        let entry_name = format!("entry {} of term {}", entry.index, entry.term);
        copies.require_quorum(&entry_name, message)
    }

    /// Checks the release of a previously recorded signature.
    fn check_replay(
        &self,
        node: u64,
        message: &'h Message<'h>,
        history: &ParsedHistory<'_>,
    ) -> Result<(), String> {
        let grant = match Grant::for_message(message) {
            Some(grant) if history.may_record_signatures(message.key) => grant,
            Some(_) | None => {
                return Err(format!(
                    "{} is replayed from the log, but such signatures are never recorded",
                    describe_signature(message)
                ));
            }
        };

        // A replay doesn't name its entry, so judge it by the best-replicated candidate.
        let copies = self
            .grants
            .get(&grant)
            .into_iter()
            .flat_map(|entries| self.replays.candidates(node, entries))
            .map(|entry| self.count_copies(entry, ExpectedContent::Grant(grant), history))
            .max_by_key(|copies| (copies.has_quorum(), copies.count))
            .unwrap_or_else(|| Copies::none(history));
        let entry_name = format!("a grant after the record, in a term that node {node} led");
        copies.require_quorum(&entry_name, message)
    }

    fn is_granted_at_or_before(&self, grant: Grant<'h>, entry: Entry) -> bool {
        self.grants
            .get(&grant)
            .is_some_and(|entries| entries.iter().any(|granting| granting.index <= entry.index))
    }

    fn count_copies<'a>(
        &self,
        entry: Entry,
        expected: ExpectedContent<'_>,
        history: &ParsedHistory<'a>,
    ) -> Copies<'a> {
        let voters = history.memberships.voters_at(entry.index);
        let count = voters
            .iter()
            .filter_map(|voter| self.disks.get(voter))
            .filter(|disk| disk.contains(entry, expected, &self.known_entries))
            .count();
        Copies { count, voters }
    }
}

/// How many of the voters have an entry on disk.
struct Copies<'h> {
    count: usize,
    voters: &'h [u64],
}

impl<'h> Copies<'h> {
    /// The count for an entry that should exist but doesn't.
    fn none(history: &ParsedHistory<'h>) -> Self {
        Self {
            count: 0,
            voters: history.memberships.final_voters(),
        }
    }

    const fn has_quorum(&self) -> bool {
        is_quorum(self.count, self.voters)
    }

    fn require_quorum(&self, entry_name: &str, message: &Message<'_>) -> Result<(), String> {
        if self.has_quorum() {
            return Ok(());
        }

        Err(format!(
            "{} is released, but its authorization ({entry_name}) is durable on {} of {} disks",
            describe_signature(message),
            self.count,
            self.voters.len()
        ))
    }
}

fn describe_signature(message: &Message<'_>) -> String {
    match message.consensus() {
        Some((watermark_key, level_round)) => {
            format!("a signature of {watermark_key} at {level_round}")
        }
        None => "a signature".to_owned(),
    }
}
