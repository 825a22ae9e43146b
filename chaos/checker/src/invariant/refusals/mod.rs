//! I14: a refusal is not a failure (P4). A 409 needs a reason: an earlier request for the same or a
//! higher level and round, a command for the key, or its policy. An enrolled key is never unknown,
//! because missing state must not count as empty (P5). With several bakers, another baker's lock is a reason too.

mod locks;

use std::collections::{BTreeMap, BTreeSet};

use self::locks::{Locks, Request};
use super::Check;
use crate::history::{Action, Event, Key, OperatorReply};
use crate::message::LevelRound;
use crate::parsed::{Message, MessageId, ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

/// How many levels a key may always advance in one run. The exact limit depends on a clock that is
/// not in the history.
const JUMP_LEVELS: i64 = 1000;

#[derive(Default)]
pub(super) struct Refusals<'c> {
    asked: BTreeMap<WatermarkKey<'c>, Highest>,
    /// The first level of each key and chain that was released or applied. A signature may be lost
    /// with its node, but the watermark stays.
    began: BTreeMap<(&'c str, &'c str), i64>,
    /// The keys whose bakers have separate request keys.
    with_bakers: BTreeSet<&'c str>,
    locks: Locks<'c>,
    /// The requests for consensus messages, by line.
    requests: BTreeMap<usize, Request<'c>>,
    refusals: BTreeMap<MessageId, LastRefusals>,
    /// The keys with a command.
    ordered: BTreeSet<&'c str>,
    /// The enrolled keys, and the line since which this is known.
    enrolled: BTreeMap<&'c str, usize>,
    enrollments: BTreeMap<u64, &'c str>,
}

/// The highest requested level and round, and whether more than one message was requested for it.
struct Highest {
    level_round: LevelRound,
    message: MessageId,
    contested: bool,
}

/// The last lines at which a node logged a refusal of one message.
#[derive(Default)]
struct LastRefusals {
    for_other_baker: usize,
    for_other_reason: usize,
}

impl<'c> Check<'c> for Refusals<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        match parsed.event {
            Event::Run { keys, .. } => {
                let keys = keys.iter().map(|key| (&*key.key, parsed.line));
                self.enrolled.extend(keys);
            }
            Event::OperatorAsked { command, action } => self.ordered(*command, action),
            Event::OperatorReplied {
                command,
                reply: OperatorReply::Committed | OperatorReply::Drained,
            } => {
                if let Some(key) = self.enrollments.get(command) {
                    self.enrolled.entry(key).or_insert(parsed.line);
                }
            }
            Event::Bakers { key } => drop(self.with_bakers.insert(key)),
            Event::Asked { client, .. } => self.asked(*client, parsed, history),
            Event::Refused { reason, .. } => self.refused(reason, parsed),
            Event::Applied { watermark, .. } => {
                let (watermark_key, level_round) = WatermarkKey::split(watermark);
                self.begins(watermark_key, level_round);
            }
            Event::Answered { status, .. } => self.answered(*status, parsed, history, found),
            _ => {}
        }
    }
}

impl<'c> Refusals<'c> {
    fn ordered(&mut self, command: u64, action: &'c Action) {
        let key = match action {
            Action::Enroll(Key { key, .. }) => {
                self.enrollments.insert(command, key);
                key
            }
            Action::Disable { key } | Action::Enable { key } | Action::Raise { key, .. } => key,
        };
        self.ordered.insert(key);
    }

    fn refused(&mut self, reason: &str, parsed: &ParsedLine<'_>) {
        let Some(message) = parsed.message else {
            return;
        };
        let refusals = self.refusals.entry(message).or_default();
        match reason {
            "other_baker" => refusals.for_other_baker = parsed.line,
            _ => refusals.for_other_reason = parsed.line,
        }
    }

    fn asked(&mut self, client: u64, parsed: &ParsedLine<'_>, history: &'c ParsedHistory<'c>) {
        let Some((id, message)) = history.message(parsed) else {
            return;
        };
        let Some((watermark_key, level_round)) = message.consensus() else {
            return;
        };
        let request = Request {
            client,
            message: id,
            watermark_key,
            level_round,
            line: parsed.line,
        };
        self.requests.insert(parsed.line, request);
        self.locks.requested(request);

        let this = || Highest {
            level_round,
            message: id,
            contested: false,
        };
        let highest = self.asked.entry(watermark_key).or_insert_with(this);
        if level_round > highest.level_round {
            *highest = this();
        } else if level_round == highest.level_round && id != highest.message {
            highest.contested = true;
        }
    }

    fn answered(
        &mut self,
        status: u16,
        parsed: &ParsedLine<'_>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        let (Some((_, message)), Some(asked)) = (history.message(parsed), parsed.asked) else {
            return;
        };
        let text = match (status, self.requests.get(&asked).copied()) {
            (200, Some(request)) => {
                self.locks.signed(request, parsed.line);
                return self.begins(request.watermark_key, request.level_round);
            }
            (404, _) if self.is_enrolled(message, asked) => {
                format!("{} is reported as unknown, but is enrolled", message.key)
            }
            (409, Some(request)) if !self.policy_explains(request, history) => {
                self.locks.consented(request, parsed.line);
                if self.other_requests_explain(request) {
                    return;
                }
                let Request {
                    watermark_key,
                    level_round,
                    ..
                } = request;
                format!(
                    "{watermark_key} is refused at {level_round}, without an equal or higher request and \
                     without a command for the key"
                )
            }
            _ => return,
        };
        found.add(Invariant::I14, parsed, &[asked], text);
    }

    fn begins(&mut self, watermark_key: WatermarkKey<'c>, level_round: LevelRound) {
        let chain = (watermark_key.key, watermark_key.chain);
        self.began.entry(chain).or_insert(level_round.level);
    }

    fn is_enrolled(&self, message: &Message<'_>, asked: usize) -> bool {
        let since = self.enrolled.get(message.key);
        since.is_some_and(|since| asked > *since)
    }

    fn other_requests_explain(&self, request: Request<'c>) -> bool {
        let Request {
            watermark_key,
            level_round,
            ..
        } = request;
        let taken = self.asked.get(&watermark_key).is_some_and(|highest| {
            highest.level_round > level_round
                || (highest.level_round == level_round && highest.contested)
        });
        taken
            || (self.with_bakers.contains(watermark_key.key) && self.locks.explain_refusal(request))
    }

    /// Returns whether the key's policy or an operator command may have caused a refusal.
    fn policy_explains(&self, request: Request<'c>, history: &ParsedHistory<'_>) -> bool {
        let Request {
            watermark_key,
            level_round,
            line,
            ..
        } = request;
        let refusals = self.refusals.get(&request.message);
        let blames_other_baker = refusals
            .is_some_and(|last| last.for_other_baker > line && last.for_other_reason < line);
        if blames_other_baker && self.with_bakers.contains(watermark_key.key) {
            return false;
        }

        let key = history.keys.iter().find(|key| key.key == watermark_key.key);
        self.ordered.contains(watermark_key.key)
            || key.is_none_or(|key| self.is_barred(key, watermark_key, level_round))
    }

    /// Returns whether the policy at the start of the run forbids the message.
    fn is_barred(
        &self,
        key: &Key,
        watermark_key: WatermarkKey<'_>,
        level_round: LevelRound,
    ) -> bool {
        let first_levels = key.first_levels.iter().map(|(_, first_level)| *first_level);
        let first_level = first_levels.max().unwrap_or(i64::MAX);
        // With first level 0, the first request decides where the key starts.
        let from = match first_level {
            0 => self
                .began
                .get(&(watermark_key.key, watermark_key.chain))
                .copied(),
            first_level => Some(first_level),
        };
        let is_burnt = key.closed.iter().any(|watermark| {
            WatermarkKey::split(watermark).0 == watermark_key
                && level_round <= WatermarkKey::split(watermark).1
        });
        level_round.level < first_level
            || is_burnt
            || from.is_some_and(|from| level_round.level.saturating_sub(from) > JUMP_LEVELS)
    }
}
