//! The promises of a shared key.
//!
//! - I22: an honest node makes its part for only one message of each key, chain, kind, level and round.
//! - I23: it makes none that no baker has asked for, and none for an operation.
//! - I24: a traitor gets no such signature either. So if the baker asks once in each round, there is no second one.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::{Entry, Event};
use crate::message::LevelRound;
use crate::parsed::{Message, MessageId, ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

type Place<'c> = (WatermarkKey<'c>, LevelRound);

/// The first part of a node for one level and round.
struct Made {
    message: MessageId,
    line: usize,
    /// The entry that has granted it.
    entry: Option<Entry>,
    /// Whether the node has restarted since, and has not applied that level and round again.
    is_open: bool,
}

#[derive(Default)]
struct Node<'c> {
    made: BTreeMap<Place<'c>, Made>,
    granted: BTreeMap<Place<'c>, Entry>,
    durable: BTreeSet<Entry>,
}

#[derive(Default)]
pub(super) struct PartialSignatures<'c> {
    nodes: BTreeMap<u64, Node<'c>>,
    traitors: BTreeSet<u64>,
    has_parts: bool,
}

impl Node<'_> {
    /// A hacked leader can replace the entries that a restarted node has not applied again. That is the only excuse
    /// for a second part: a node that has kept its entry must remember it.
    fn replace(&mut self, is_gone: impl Fn(Entry) -> bool) {
        self.made
            .retain(|_, made| !(made.is_open && made.entry.is_some_and(&is_gone)));
    }
}

impl<'c> PartialSignatures<'c> {
    /// Follows the log and the state of each node.
    fn follow(&mut self, event: &'c Event) {
        let has_traitor = !self.traitors.is_empty();
        match event {
            Event::Boot { node, .. } => {
                self.nodes
                    .entry(*node)
                    .or_default()
                    .made
                    .values_mut()
                    .for_each(|made| made.is_open = true);
            }
            Event::Durable { node, entry, .. } => {
                self.nodes.entry(*node).or_default().durable.insert(*entry);
            }
            Event::Truncated { node, from } if has_traitor => {
                self.nodes
                    .entry(*node)
                    .or_default()
                    .replace(|entry| entry.index >= *from);
            }
            Event::SnapshotDurable { node, upto } if has_traitor => {
                let node = self.nodes.entry(*node).or_default();
                let is_foreign = !node.durable.contains(upto);
                node.replace(|_| is_foreign);
            }
            Event::Applied {
                node,
                entry,
                watermark,
            } => {
                let (node, place) = (
                    self.nodes.entry(*node).or_default(),
                    WatermarkKey::split(watermark),
                );
                let (is_foreign, durable) = (
                    !node.durable.contains(entry),
                    std::mem::take(&mut node.durable),
                );
                // A snapshot has replaced the log, or the entry had not reached this disk before the crash.
                node.replace(|granted| {
                    has_traitor && granted != *entry && (is_foreign || !durable.contains(&granted))
                });
                node.durable = durable;
                node.granted.insert(place, *entry);
                node.made
                    .values_mut()
                    .filter(|made| made.entry == Some(*entry))
                    .for_each(|made| made.is_open = false);
            }
            _ => {}
        }
    }
}

impl<'c> Check<'c> for PartialSignatures<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        self.follow(parsed.event);
        match (parsed.event, history.message(parsed)) {
            (Event::Traitor { node }, _) => drop(self.traitors.insert(*node)),
            (Event::Part { node, .. }, _) if self.traitors.contains(node) => {}
            (Event::Part { node, .. }, Some((id, message))) => {
                self.has_parts = true;
                if let Some(what) = forbidden(message, parsed.line) {
                    let text = format!("node {node} makes its part for {what}");
                    found.add(Invariant::I23, parsed, &[], text);
                }
                let Some((key, level_round)) = message.consensus() else {
                    return;
                };
                let (own, place) = (self.nodes.entry(*node).or_default(), (key, level_round));
                let new = Made {
                    message: id,
                    line: parsed.line,
                    entry: own.granted.get(&place).copied(),
                    is_open: false,
                };
                let &mut Made {
                    message: first,
                    line,
                    ..
                } = own.made.entry(place).or_insert(new);
                if first != id {
                    let text = format!(
                        "node {node} makes parts for two messages for {key} at {level_round}"
                    );
                    found.add(Invariant::I22, parsed, &[line], text);
                }
            }
            (Event::Combined { .. }, Some((_, message))) => {
                if let Some(what) = forbidden(message, parsed.line) {
                    let text = format!("the traitor has the signature of {what}");
                    found.add(Invariant::I24, parsed, &[], text);
                }
            }
            (Event::Part { .. } | Event::Combined { .. }, None) => {
                let text = "the message of a part is not hexadecimal".to_owned();
                found.add(Invariant::Evidence, parsed, &[], text);
            }
            _ => {}
        }
    }

    fn finish(&mut self, history: &'c ParsedHistory<'c>, found: &mut Violations) {
        if let Some(last) = history
            .lines
            .last()
            .filter(|_| !self.traitors.is_empty() && !self.has_parts)
        {
            let text = "no honest node made a part, so the run proves nothing".to_owned();
            found.add(Invariant::Evidence, last, &[], text);
        }
    }
}

/// Says why a shared key must not have signed a message at this line.
fn forbidden(message: &Message<'_>, line: usize) -> Option<String> {
    let key = message.key;
    match (
        message.consensus(),
        message.first_request_line.is_some_and(|asked| asked < line),
    ) {
        (None, _) => Some(format!("something of {key} that is no consensus message")),
        (Some(_), false) => Some(format!("a message of {key} that no baker requested")),
        (Some(_), true) => None,
    }
}
