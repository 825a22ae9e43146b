//! I14: every refusal is justified, and a failure is never reported as a refusal.
//!
//! A 409 response needs one of these explanations:
//!
//! - A request for a higher level and round, or for a different message at the same one.
//! - The key's policy, or any operator command for the key.
//! - A pause that covers the level. I28 checks the reason for that pause.
//! - With redundant bakers, another baker's lock.
//!
//! A 404 response is never justified for an enrolled key. It would mean that a node mistook missing
//! state for empty state.

mod locks;

use std::collections::{BTreeMap, BTreeSet};

use self::locks::{Locks, Request};
use super::Check;
use crate::history::{Action, Event, Key, OperatorReply};
use crate::message::LevelRound;
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

/// The signer refuses implausibly high levels. Its exact limit depends on a clock that isn't in the
/// history, but a key can always advance this far in one run.
const ALLOWED_LEVEL_JUMP: i64 = 1000;

const PAUSE_LEVELS: i64 = 30;

#[derive(Default)]
pub(super) struct Refusals<'h> {
    /// The requests for consensus messages, by line.
    requests: BTreeMap<usize, Request<'h>>,
    highest_requests: BTreeMap<WatermarkKey<'h>, HighestRequest>,
    last_refusals: BTreeMap<MessageId, LastRefusals>,
    /// The first level that was delivered or applied for each key and chain. Applying is enough,
    /// because the watermark stays even if the signature is lost in a crash.
    starting_levels: BTreeMap<(&'h str, &'h str), i64>,
    keys_with_redundant_bakers: BTreeSet<&'h str>,
    locks: Locks<'h>,
    keys_with_commands: BTreeSet<&'h str>,
    /// The key and the first level after each pause in the whole run.
    pauses: Vec<(&'h str, i64)>,
    /// The key in each `Enroll` command, by command ID.
    enroll_commands: BTreeMap<u64, &'h str>,
    /// The line from which each key is known to be enrolled.
    enrolled_since: BTreeMap<&'h str, usize>,
}

#[derive(Clone, Copy)]
struct HighestRequest {
    level_round: LevelRound,
    message: MessageId,
    /// Whether a different message was also requested at this level and round.
    contested: bool,
}

/// The last lines at which a node logged a refusal of one message, or 0 if none did.
#[derive(Default)]
struct LastRefusals {
    for_other_baker: usize,
    for_other_reason: usize,
}

impl<'h> Check<'h> for Refusals<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        match line.event {
            Event::Run { keys, .. } => {
                self.pauses.extend(history.pauses());
                for key in keys {
                    self.enrolled_since.insert(&key.key, line.number);
                }
            }
            Event::OperatorAsked { command, action } => self.on_command(*command, action),
            Event::OperatorReplied {
                command,
                reply: OperatorReply::Committed | OperatorReply::Drained,
            } => {
                if let Some(key) = self.enroll_commands.get(command) {
                    self.enrolled_since.entry(key).or_insert(line.number);
                }
            }
            Event::Bakers { key } => {
                self.keys_with_redundant_bakers.insert(key);
            }
            Event::Asked { client, .. } => self.on_request(*client, line, history),
            Event::Refused { reason, .. } => self.on_logged_refusal(reason, line),
            Event::Applied { watermark, .. } => {
                let (watermark_key, level_round) = WatermarkKey::split(watermark);
                self.record_starting_level(watermark_key, level_round);
            }
            Event::Answered { status, .. } => self.on_response(*status, line, history, violations),
            _ => {}
        }
    }
}

impl<'h> Refusals<'h> {
    fn on_command(&mut self, command: u64, action: &'h Action) {
        match action {
            Action::Enroll(Key { key, .. }) => {
                self.enroll_commands.insert(command, key);
                self.keys_with_commands.insert(key);
            }
            Action::Disable { key } | Action::Enable { key } | Action::Raise { key, .. } => {
                self.keys_with_commands.insert(key);
            }
        }
    }

    fn on_logged_refusal(&mut self, reason: &str, line: &ParsedLine<'_>) {
        let Some(message) = line.message else {
            return;
        };

        let last = self.last_refusals.entry(message).or_default();
        match reason {
            "other_baker" => last.for_other_baker = line.number,
            _ => last.for_other_reason = line.number,
        }
    }

    fn on_request(&mut self, client: u64, line: &ParsedLine<'_>, history: &'h ParsedHistory<'h>) {
        let Some((id, message)) = history.message(line) else {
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
            line: line.number,
        };
        self.requests.insert(line.number, request);
        self.locks.on_request(request);

        let candidate = HighestRequest {
            level_round,
            message: id,
            contested: false,
        };
        let highest = self
            .highest_requests
            .entry(watermark_key)
            .or_insert(candidate);
        if level_round > highest.level_round {
            *highest = candidate;
        } else if level_round == highest.level_round && id != highest.message {
            highest.contested = true;
        }
    }

    fn on_response(
        &mut self,
        status: u16,
        line: &ParsedLine<'_>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        let Some((_, message)) = history.message(line) else {
            return;
        };
        let Some(request_line) = line.request_line else {
            return;
        };

        match (status, self.requests.get(&request_line).copied()) {
            (200, Some(request)) => {
                self.locks.on_signature(request, line.number);
                self.record_starting_level(request.watermark_key, request.level_round);
            }
            (404, _) if self.was_enrolled_before(message.key, request_line) => {
                let text = format!("{} is reported as unknown, but is enrolled", message.key);
                violations.report(Invariant::I14, line, &[request_line], text);
            }
            (409, Some(request)) if !self.policy_explains(request, history) => {
                // The request got past the policy, so it counts as this baker's consent.
                self.locks.on_consent(request, line.number);

                if !self.other_requests_explain(request) {
                    let text = format!(
                        "{} is refused at {}, but no conflicting request, policy or operator \
                         command justifies that",
                        request.watermark_key, request.level_round
                    );
                    violations.report(Invariant::I14, line, &[request_line], text);
                }
            }
            _ => {}
        }
    }

    fn record_starting_level(&mut self, watermark_key: WatermarkKey<'h>, level_round: LevelRound) {
        self.starting_levels
            .entry((watermark_key.key, watermark_key.chain))
            .or_insert(level_round.level);
    }

    fn was_enrolled_before(&self, key: &str, line: usize) -> bool {
        self.enrolled_since
            .get(key)
            .is_some_and(|since| *since < line)
    }

    fn other_requests_explain(&self, request: Request<'h>) -> bool {
        if let Some(highest) = self.highest_requests.get(&request.watermark_key) {
            let is_stale = highest.level_round > request.level_round;
            let is_contested = highest.level_round == request.level_round && highest.contested;
            if is_stale || is_contested {
                return true;
            }
        }

        self.keys_with_redundant_bakers
            .contains(request.watermark_key.key)
            && self.locks.explain_refusal(request)
    }

    /// Returns whether the key's policy or an operator command may have caused a refusal.
    fn policy_explains(&self, request: Request<'h>, history: &ParsedHistory<'_>) -> bool {
        let key = request.watermark_key.key;

        // If the nodes blame only another baker, hold them to that. Otherwise, a single operator
        // command would excuse every wrong decision about locks.
        let blames_other_baker = self
            .last_refusals
            .get(&request.message)
            .is_some_and(|last| {
                last.for_other_baker > request.line && last.for_other_reason < request.line
            });
        if blames_other_baker && self.keys_with_redundant_bakers.contains(key) {
            return false;
        }

        let is_paused = self.pauses.iter().any(|&(paused, end)| {
            let levels = end.saturating_sub(PAUSE_LEVELS)..end;
            paused == key && levels.contains(&request.level_round.level)
        });
        if is_paused || self.keys_with_commands.contains(key) {
            return true;
        }

        history
            .initial_keys
            .iter()
            .find(|enrolled| enrolled.key == key)
            .is_none_or(|enrolled| self.initial_policy_forbids(enrolled, request))
    }

    fn initial_policy_forbids(&self, key: &Key, request: Request<'h>) -> bool {
        let Request {
            watermark_key,
            level_round,
            ..
        } = request;

        let first_level = key
            .first_levels
            .iter()
            .map(|(_, level)| *level)
            .max()
            .unwrap_or(i64::MAX);
        if level_round.level < first_level {
            return true;
        }

        let is_closed = key
            .closed
            .iter()
            .map(WatermarkKey::split)
            .any(|(closed_key, up_to)| closed_key == watermark_key && level_round <= up_to);
        if is_closed {
            return true;
        }

        // With a first level of 0, the first granted request decides where the key starts.
        let starting_level = if first_level == 0 {
            self.starting_levels
                .get(&(watermark_key.key, watermark_key.chain))
                .copied()
        } else {
            Some(first_level)
        };
        starting_level
            .is_some_and(|start| level_round.level.saturating_sub(start) > ALLOWED_LEVEL_JUMP)
    }
}
