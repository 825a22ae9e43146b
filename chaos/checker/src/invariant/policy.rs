//! I11: nothing is signed below the first level, at a closed level and round, or with a key or
//! chain that isn't enrolled (R12, R27, R42).
//!
//! An operator's change takes effect at some point between the command and its reply. A message
//! that was requested before the reply can therefore be signed under either policy.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::{Action, Event, Key, OperatorReply};
use crate::message::LevelRound;
use crate::parsed::{Message, MessageId, ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

/// Stands for all chains that don't have their own first level.
const ANY_CHAIN: &str = "*";

#[derive(Default)]
pub(super) struct Policies<'h> {
    keys: BTreeMap<&'h str, Policy<'h>>,
    /// The settings in each `Enroll` command, by command ID.
    commands: BTreeMap<u64, &'h Key>,
    /// A message is checked only the first time that it's signed.
    checked: BTreeSet<MessageId>,
}

impl<'h> Check<'h> for Policies<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        match line.event {
            Event::Run { keys, .. } => {
                for key in keys {
                    let policy = self.keys.entry(&key.key).or_default();
                    policy.enroll(key, None);
                    policy.close(key, None);
                }
            }
            Event::OperatorAsked {
                command,
                action: Action::Enroll(key),
            } => self.on_enroll(*command, key),
            Event::OperatorReplied { command, reply } => {
                self.on_reply(*command, *reply, line.number)
            }
            _ => {}
        }

        let Some(signed) = history.signed_message(line) else {
            return;
        };
        let is_first_signature = self.checked.insert(signed.id);
        if is_first_signature && let Err(text) = self.check_message(signed.message) {
            violations.report(Invariant::I11, line, &[], text);
        }
    }
}

impl<'h> Policies<'h> {
    fn on_enroll(&mut self, command: u64, key: &'h Key) {
        self.commands.insert(command, key);

        let is_new = !self.keys.contains_key(key.key.as_str());
        let policy = self.keys.entry(&key.key).or_default();
        policy.enroll(key, Some(command));

        // A new key has no earlier policy to sign under, so there's no need to wait for the reply.
        if is_new {
            policy.close(key, None);
        }
    }

    fn on_reply(&mut self, command: u64, reply: OperatorReply, line: usize) {
        let Some(key) = self.commands.get(&command) else {
            return;
        };

        let policy = self.keys.entry(&key.key).or_default();
        match reply {
            OperatorReply::Committed | OperatorReply::Drained => {
                policy.supersede_enrollments_before(command, line);
                policy.close(key, Some(line));
            }
            OperatorReply::Refused => policy
                .enrollments
                .retain(|enrollment| enrollment.command != Some(command)),
            OperatorReply::Unknown => {}
        }
    }

    fn check_message(&self, message: &Message<'_>) -> Result<(), String> {
        let Some(policy) = self.keys.get(message.key) else {
            return Err(match message.consensus() {
                Some((watermark_key, level_round)) => format!(
                    "{watermark_key} is signed at {level_round}, but the key is not enrolled"
                ),
                None => format!("{} signs, but is not enrolled", message.key),
            });
        };
        let Some((watermark_key, level_round)) = message.consensus() else {
            return Ok(());
        };

        let Some(first_level) = policy.lowest_first_level(message, watermark_key.chain) else {
            return Err(format!(
                "{watermark_key} is signed, but the chain is not allowed"
            ));
        };
        if level_round.level < first_level {
            return Err(format!(
                "{watermark_key} is signed at {level_round}, below the first level {first_level}"
            ));
        }

        for closed in policy.closed.get(&watermark_key).into_iter().flatten() {
            if level_round <= closed.up_to && closed.applies_to(message) {
                return Err(format!(
                    "{watermark_key} is signed at {level_round}, but is closed up to {}",
                    closed.up_to
                ));
            }
        }
        Ok(())
    }
}

/// All settings that a key has had, or may have had, so far.
#[derive(Default)]
struct Policy<'h> {
    /// In the order in which they were sent.
    enrollments: Vec<Enrollment<'h>>,
    closed: BTreeMap<WatermarkKey<'h>, Vec<ClosedRange>>,
}

impl<'h> Policy<'h> {
    fn enroll(&mut self, key: &'h Key, command: Option<u64>) {
        self.enrollments.push(Enrollment {
            key,
            command,
            superseded_line: None,
        });
    }

    fn supersede_enrollments_before(&mut self, command: u64, line: usize) {
        for enrollment in &mut self.enrollments {
            if enrollment.command == Some(command) {
                break;
            }
            enrollment.superseded_line.get_or_insert(line);
        }
    }

    fn close(&mut self, key: &'h Key, since_line: Option<usize>) {
        for watermark in &key.closed {
            let (watermark_key, up_to) = WatermarkKey::split(watermark);
            self.closed
                .entry(watermark_key)
                .or_default()
                .push(ClosedRange { up_to, since_line });
        }
    }

    /// Returns the most permissive first level that could have applied to `message`, or `None` if
    /// no such enrollment allows the chain.
    fn lowest_first_level(&self, message: &Message<'_>, chain: &str) -> Option<i64> {
        self.enrollments
            .iter()
            .filter(|enrollment| enrollment.may_apply_to(message))
            .filter_map(|enrollment| enrollment.first_level(chain))
            .min()
    }
}

struct Enrollment<'h> {
    key: &'h Key,
    /// `None` if the key was enrolled before the run.
    command: Option<u64>,
    /// The line at which a later enrollment was confirmed.
    superseded_line: Option<usize>,
}

impl Enrollment<'_> {
    fn may_apply_to(&self, message: &Message<'_>) -> bool {
        self.superseded_line
            .is_none_or(|line| !message.is_first_requested_after(line))
    }

    fn first_level(&self, chain: &str) -> Option<i64> {
        let levels = &self.key.first_levels;
        let (_, level) = levels
            .iter()
            .find(|(id, _)| id == chain)
            .or_else(|| levels.iter().find(|(id, _)| id == ANY_CHAIN))?;
        Some(*level)
    }
}

/// Levels and rounds that must not be signed, because another signer may have signed them.
struct ClosedRange {
    up_to: LevelRound,
    /// The line at which the range was confirmed, or `None` if the key has always had it.
    since_line: Option<usize>,
}

impl ClosedRange {
    fn applies_to(&self, message: &Message<'_>) -> bool {
        self.since_line
            .is_none_or(|line| message.is_first_requested_after(line))
    }
}
