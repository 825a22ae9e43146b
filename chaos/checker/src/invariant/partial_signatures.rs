//! Checks the guarantees of threshold keys, which hold even if one node is Byzantine.
//!
//! - I22: an honest node partially signs at most one message per key, chain, message type, level
//!   and round.
//! - I23: an honest node never partially signs a generic operation, or a message that no baker
//!   requested.
//! - I24: a Byzantine node never obtains a full signature that I23 forbids, so it can't double sign
//!   as long as the baker makes one request per round.
//!
//! I22 has one exception. A restarted node rebuilds its watermarks from its log, and a Byzantine
//! leader can replace the entries that the node hasn't reapplied yet. The node then has no record
//! of its first partial signature. A node that still has the entry has no such excuse.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::{Entry, Event, HighWatermark};
use crate::message::LevelRound;
use crate::parsed::{Message, MessageId, ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct PartialSignatures<'h> {
    nodes: BTreeMap<u64, Node<'h>>,
    byzantine_nodes: BTreeSet<u64>,
    has_honest_partial: bool,
}

impl<'h> Check<'h> for PartialSignatures<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        self.track_nodes(line.event);

        match (line.event, history.message(line)) {
            (Event::Part { node, .. }, _) if self.byzantine_nodes.contains(node) => {}
            (Event::Part { node, .. }, Some((id, message))) => {
                self.has_honest_partial = true;
                self.check_partial(*node, id, message, line, violations);
            }
            (Event::Combined { .. }, Some((_, message))) => {
                if let Some(forbidden) = describe_if_forbidden(message, line.number) {
                    let text = format!("the Byzantine node obtains a signature of {forbidden}");
                    violations.report(Invariant::I24, line, &[], text);
                }
            }
            (Event::Part { .. } | Event::Combined { .. }, None) => {
                let text = "a message signed with a threshold key is not hexadecimal";
                violations.report(Invariant::Evidence, line, &[], text.to_owned());
            }
            _ => {}
        }
    }

    fn finish(&mut self, history: &'h ParsedHistory<'h>, violations: &mut Violations) {
        // No other check runs alongside a Byzantine node, so this one has to reject an empty run.
        if !self.byzantine_nodes.is_empty() && !self.has_honest_partial {
            let text = "no honest node produced a partial signature, so the run proves nothing";
            violations.report_at_end(Invariant::Evidence, history, &[], text.to_owned());
        }
    }
}

impl<'h> PartialSignatures<'h> {
    fn node_mut(&mut self, id: u64) -> &mut Node<'h> {
        self.nodes.entry(id).or_default()
    }

    /// Follows each node's restarts and log, to tell when the exception to I22 applies.
    fn track_nodes(&mut self, event: &'h Event) {
        let under_attack = !self.byzantine_nodes.is_empty();

        match event {
            Event::Traitor { node } => {
                self.byzantine_nodes.insert(*node);
            }
            Event::Boot { node, .. } => self.node_mut(*node).on_boot(),
            Event::Durable { node, entry, .. } => {
                self.node_mut(*node).stored.insert(*entry);
            }
            Event::Truncated { node, from } if under_attack => {
                self.node_mut(*node).forget_truncated(*from)
            }
            Event::SnapshotDurable { node, upto } if under_attack => {
                self.node_mut(*node).forget_replaced_by_snapshot(*upto)
            }
            Event::Applied {
                node,
                entry,
                watermark,
            } => {
                let node = self.node_mut(*node);
                if under_attack {
                    node.forget_skipped(*entry);
                }
                node.on_applied(*entry, watermark);
            }
            _ => {}
        }
    }

    fn check_partial(
        &mut self,
        node: u64,
        id: MessageId,
        message: &'h Message<'h>,
        line: &ParsedLine<'_>,
        violations: &mut Violations,
    ) {
        if let Some(forbidden) = describe_if_forbidden(message, line.number) {
            let text = format!("node {node} partially signs {forbidden}");
            violations.report(Invariant::I23, line, &[], text);
        }

        let Some(position) = message.consensus() else {
            return;
        };
        let state = self.node_mut(node);
        let partial = Partial {
            message: id,
            line: line.number,
            grant: state.grants.get(&position).copied(),
            awaits_reapply: false,
        };

        let first = state.partials.entry(position).or_insert(partial);
        if first.message != id {
            let (watermark_key, level_round) = position;
            let text = format!(
                "node {node} partially signs two messages for {watermark_key} at {level_round}"
            );
            violations.report(Invariant::I22, line, &[first.line], text);
        }
    }
}

#[derive(Default)]
struct Node<'h> {
    /// The first partial signature at each level and round, unless the node may have forgotten it.
    partials: BTreeMap<(WatermarkKey<'h>, LevelRound), Partial>,
    /// The entry that the node last applied for each level and round.
    grants: BTreeMap<(WatermarkKey<'h>, LevelRound), Entry>,
    /// Every entry that has ever been durable in the node's log.
    stored: BTreeSet<Entry>,
}

impl<'h> Node<'h> {
    fn on_boot(&mut self) {
        for partial in self.partials.values_mut() {
            partial.awaits_reapply = true;
        }
    }

    fn on_applied(&mut self, entry: Entry, watermark: &'h HighWatermark) {
        self.grants.insert(WatermarkKey::split(watermark), entry);

        for partial in self.partials.values_mut() {
            if partial.grant == Some(entry) {
                partial.awaits_reapply = false;
            }
        }
    }

    fn forget_truncated(&mut self, from_index: u64) {
        self.partials.retain(|_, partial| {
            partial
                .replaceable_grant()
                .is_none_or(|grant| grant.index < from_index)
        });
    }

    fn forget_replaced_by_snapshot(&mut self, last_entry: Entry) {
        // A snapshot that ends in an entry that the node never stored replaces its whole log.
        if !self.stored.contains(&last_entry) {
            self.partials
                .retain(|_, partial| partial.replaceable_grant().is_none());
        }
    }

    /// Forgets the partial signatures whose grant is evidently gone when the node applies
    /// `applied`.
    fn forget_skipped(&mut self, applied: Entry) {
        let is_from_snapshot = !self.stored.contains(&applied);

        self.partials.retain(|_, partial| {
            let Some(grant) = partial.replaceable_grant() else {
                return true;
            };

            // Either a snapshot replaced the log, or the node crashed before storing the grant.
            let is_lost = is_from_snapshot || !self.stored.contains(&grant);
            grant == applied || !is_lost
        });
    }
}

struct Partial {
    message: MessageId,
    line: usize,
    /// The entry that authorized the partial signature.
    grant: Option<Entry>,
    /// Whether the node has restarted and not yet reapplied that entry.
    awaits_reapply: bool,
}

impl Partial {
    /// Returns the authorizing entry if a Byzantine leader could currently replace it.
    fn replaceable_grant(&self) -> Option<Entry> {
        if self.awaits_reapply {
            self.grant
        } else {
            None
        }
    }
}

/// Describes `message` if a threshold key must not sign it at `line`.
fn describe_if_forbidden(message: &Message<'_>, line: usize) -> Option<String> {
    let key = message.key;
    if message.consensus().is_none() {
        return Some(format!("a non-consensus message for {key}"));
    }

    let is_requested = message.first_request_line.is_some_and(|first| first < line);
    if !is_requested {
        return Some(format!("a message for {key} that no baker requested"));
    }
    None
}
