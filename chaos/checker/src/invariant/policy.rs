//! I11: nothing is signed below the first level, at a closed level and round, or with a key or
//! chain that is not enrolled (R12, R27, R42).

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::{Action, Event, Key, OperatorReply};
use crate::message::LevelRound;
use crate::parsed::{Message, MessageId, ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

/// Stands for every chain in a policy.
const ANY: &str = "*";

#[derive(Default)]
pub(super) struct Policies<'c> {
    keys: BTreeMap<&'c str, Policy<'c>>,
    /// The keys that operators enroll or change.
    commands: BTreeMap<u64, &'c Key>,
    checked: BTreeSet<MessageId>,
}

/// The policy of a key.
#[derive(Default)]
struct Policy<'c> {
    first_levels: Vec<FirstLevels<'c>>,
    closed: BTreeMap<WatermarkKey<'c>, Vec<(LevelRound, usize)>>,
}

/// First levels that may apply: from the command until a later one is committed.
struct FirstLevels<'c> {
    key: &'c Key,
    command: Option<u64>,
    until: Option<usize>,
}

impl<'c> Check<'c> for Policies<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        match parsed.event {
            Event::Run { keys, .. } => {
                for key in keys {
                    self.enroll(key, None, 0);
                }
            }
            Event::OperatorAsked {
                command,
                action: Action::Enroll(key),
            } => {
                // Nothing was signed with a new key, so its first levels apply immediately.
                let is_known = self.keys.contains_key(&*key.key);
                let closed_from = if is_known { usize::MAX } else { 0 };
                self.enroll(key, Some(*command), closed_from);
                self.commands.insert(*command, key);
            }
            Event::OperatorReplied { command, reply } => {
                self.replied(*command, *reply, parsed.line)
            }
            _ => {}
        }
        if let Some(signed) = history.signed_message(parsed)
            && self.checked.insert(signed.id)
            && let Some(text) = self.forbids(signed.message)
        {
            found.add(Invariant::I11, parsed, &[], text);
        }
    }
}

impl<'c> Policies<'c> {
    fn enroll(&mut self, key: &'c Key, command: Option<u64>, closed_from: usize) {
        let policy = self.keys.entry(&key.key).or_default();
        let until = None;
        policy.first_levels.push(FirstLevels {
            key,
            command,
            until,
        });
        policy.close(key, closed_from);
    }

    fn replied(&mut self, command: u64, reply: OperatorReply, line: usize) {
        let Some(key) = self.commands.get(&command) else {
            return;
        };
        let policy = self.keys.entry(&key.key).or_default();
        match reply {
            OperatorReply::Committed | OperatorReply::Drained => {
                let others = policy.first_levels.iter_mut();
                let before =
                    others.take_while(|first_levels| first_levels.command != Some(command));
                for first_levels in before.filter(|first_levels| first_levels.until.is_none()) {
                    first_levels.until = Some(line);
                }
                policy.close(key, line);
            }
            OperatorReply::Refused => policy
                .first_levels
                .retain(|first_levels| first_levels.command != Some(command)),
            OperatorReply::Unknown => {}
        }
    }

    /// Returns why a message must not be signed. A message that was requested before a change may
    /// have been granted before it.
    fn forbids(&self, message: &Message<'_>) -> Option<String> {
        let policy = self.keys.get(message.key);
        let (policy, (watermark_key, level_round)) = match (policy, message.consensus()) {
            (Some(policy), Some(consensus)) => (policy, consensus),
            (Some(_), None) => return None,
            (None, Some((watermark_key, level_round))) => {
                return Some(format!(
                    "{watermark_key} is signed at {level_round}, but the key is not enrolled"
                ));
            }
            (None, None) => {
                return Some(format!("{} signs, but is not enrolled", message.key));
            }
        };
        let in_force = policy.first_levels.iter().filter(|first_levels| {
            let until = first_levels.until.unwrap_or(usize::MAX);
            !message.is_first_requested_after(until)
        });
        let first_levels =
            in_force.filter_map(|first_levels| first_level(first_levels.key, watermark_key.chain));
        match first_levels.min() {
            None => {
                return Some(format!(
                    "{watermark_key} is signed, but the chain is not allowed"
                ));
            }
            Some(first_level) if level_round.level < first_level => {
                return Some(format!(
                    "{watermark_key} is signed at {level_round}, below the first level {first_level}"
                ));
            }
            Some(_) => {}
        }
        let mut closed = policy.closed.get(&watermark_key).into_iter().flatten();
        closed
            .find(|(closed, from)| {
                level_round <= *closed && (*from == 0 || message.is_first_requested_after(*from))
            })
            .map(|(closed, _)| {
                format!("{watermark_key} is signed at {level_round}, but is closed up to {closed}")
            })
    }
}

impl<'c> Policy<'c> {
    fn close(&mut self, key: &'c Key, from: usize) {
        for watermark in &key.closed {
            let (watermark_key, level_round) = WatermarkKey::split(watermark);
            self.closed
                .entry(watermark_key)
                .or_default()
                .push((level_round, from));
        }
    }
}

fn first_level(key: &Key, chain: &str) -> Option<i64> {
    let of = |name: &str| key.first_levels.iter().find(|(chain, _)| chain == name);
    of(chain)
        .or_else(|| of(ANY))
        .map(|(_, first_level)| *first_level)
}
