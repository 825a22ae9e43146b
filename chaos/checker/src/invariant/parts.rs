//! The promises of a shared key.
//!
//! - I22: an honest node makes its part for only one message of each key, chain, kind, level and round.
//! - I23: it makes none that no baker has asked for, and none for an operation.
//! - I24: a traitor gets no such signature either. So if the baker asks once in each round, there is no second one.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::findings::Findings;
use crate::history::Event;
use crate::message::LevelRound;
use crate::parsed::{Message, MessageId, ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;

/// The first message of a node's parts for each level and round, and its line.
type Made<'c> = BTreeMap<(WatermarkKey<'c>, LevelRound), (MessageId, usize)>;

#[derive(Default)]
pub(super) struct Parts<'c> {
    made: BTreeMap<u64, Made<'c>>,
    /// The line of the last start of each node.
    boots: BTreeMap<u64, usize>,
    traitors: BTreeSet<u64>,
    has_parts: bool,
}

impl<'c> Check<'c> for Parts<'c> {
    fn see(&mut self, parsed: &ParsedLine<'c>, history: &'c ParsedHistory<'c>, found: &mut Findings) {
        match (parsed.event, history.message(parsed)) {
            (Event::Traitor { node }, _) => drop(self.traitors.insert(*node)),
            (Event::Boot { node, .. }, _) => drop(self.boots.insert(*node, parsed.line)),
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
                let made = self.made.entry(*node).or_default();
                // A traitor can replace the last entries of a node that has restarted, because they are not applied yet.
                if let Some(boot) = self.boots.get(node).filter(|_| !self.traitors.is_empty()) {
                    made.retain(|_, (_, line)| *line > *boot);
                }
                let (first, line) = *made.entry((key, level_round)).or_insert((id, parsed.line));
                if first != id {
                    let text = format!("node {node} makes parts for two messages for {key} at {level_round}");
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

    fn end(&mut self, history: &'c ParsedHistory<'c>, found: &mut Findings) {
        if let Some(last) = history.lines.last().filter(|_| !self.traitors.is_empty() && !self.has_parts) {
            let text = "no honest node made a part, so the run proves nothing".to_owned();
            found.add(Invariant::Evidence, last, &[], text);
        }
    }
}

/// Says why a shared key must not have signed a message at this line.
fn forbidden(message: &Message<'_>, line: usize) -> Option<String> {
    let key = message.key;
    match (message.consensus(), message.first_asked.is_some_and(|asked| asked < line)) {
        (None, _) => Some(format!("something of {key} that is no consensus message")),
        (Some(_), false) => Some(format!("a message of {key} that no baker requested")),
        (Some(_), true) => None,
    }
}
