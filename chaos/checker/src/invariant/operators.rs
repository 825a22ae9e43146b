//! I10: a command takes effect before the operator receives the reply (R25).
//!
//! - Once `disable` is *committed*, no new request is signed until a command enables the key.
//! - Once `disable` is *drained*, nothing is released even for earlier requests.
//! - `raise` gives the same two guarantees, permanently, for all levels up to the raised one.
//!
//! The one exception is that a disabled key can repeat a consensus signature that was already
//! released or recorded.

mod level;

use std::collections::{BTreeMap, BTreeSet};

use self::level::RaisedLevels;
use super::Check;
use crate::history::{Action, Event, Key, OperatorReply};
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, SignedMessage, Stage};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Operators<'h> {
    commands: BTreeMap<u64, Command<'h>>,
    keys: BTreeMap<&'h str, KeyStatus>,
    /// The raises for each key and chain.
    raises: BTreeMap<(&'h str, &'h str), Raises>,
    first_signed_lines: BTreeMap<MessageId, usize>,
    first_release_lines: BTreeMap<MessageId, usize>,
    /// The messages that have been reported, so that each causes only one violation.
    reported: BTreeSet<MessageId>,
}

#[derive(Clone, Copy)]
struct Command<'h> {
    action: &'h Action,
    sent_line: usize,
}

#[derive(Default)]
struct Raises {
    committed: RaisedLevels,
    drained: RaisedLevels,
}

/// When a signature was requested and released.
#[derive(Clone, Copy)]
struct Timing {
    request_line: usize,
    /// `None` for a delivery. A baker can read its response arbitrarily late, so only the node's
    /// own release has to precede a drain.
    release_line: Option<usize>,
}

/// A reply to an operator that a later signature proved wrong.
struct ContradictedReply {
    line: usize,
    text: String,
}

impl<'h> Check<'h> for Operators<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        match line.event {
            Event::OperatorAsked { command, action } => {
                self.on_command(*command, action, line.number)
            }
            Event::OperatorReplied { command, reply } => {
                self.on_reply(*command, *reply, line.number)
            }
            _ => {}
        }

        let Some(signed) = history.signed_message(line) else {
            return;
        };
        if signed.stage != Stage::Signed {
            self.check_release(signed, line, history, violations);
            self.first_release_lines
                .entry(signed.id)
                .or_insert(line.number);
        }
        self.first_signed_lines
            .entry(signed.id)
            .or_insert(line.number);
    }
}

impl<'h> Operators<'h> {
    fn on_command(&mut self, id: u64, action: &'h Action, sent_line: usize) {
        self.commands.insert(id, Command { action, sent_line });

        // The key can start signing before the operator receives the reply.
        if let Action::Enable { key } | Action::Enroll(Key { key, .. }) = action {
            let status = self.keys.entry(key).or_default();
            status.disabled = None;
            status.enable_replies.insert(id, None);
        }
    }

    fn on_reply(&mut self, id: u64, reply: OperatorReply, line: usize) {
        let Some(command) = self.commands.get(&id).copied() else {
            return;
        };
        let is_drained = reply == OperatorReply::Drained;
        let is_committed = is_drained || reply == OperatorReply::Committed;

        match command.action {
            Action::Enable { key } | Action::Enroll(Key { key, .. }) => {
                let status = self.keys.entry(key).or_default();
                status.on_enable_reply(id, reply, line);
            }
            Action::Disable { key } if is_committed => {
                let status = self.keys.entry(key).or_default();
                status.on_disabled(command.sent_line, line, is_drained);
            }
            Action::Raise { key, chain, level } if is_committed => {
                let raises = self.raises.entry((key, chain)).or_default();
                raises.committed.add(line, *level);
                if is_drained {
                    raises.drained.add(line, *level);
                }
            }
            Action::Disable { .. } | Action::Raise { .. } => {}
        }
    }

    fn check_release(
        &mut self,
        signed: SignedMessage<'h>,
        line: &ParsedLine<'_>,
        history: &ParsedHistory<'_>,
        violations: &mut Violations,
    ) {
        if self.reported.contains(&signed.id) {
            return;
        }
        let Some(request_line) = signed.request_line else {
            return;
        };

        let release_line = match signed.stage {
            Stage::Answered => None,
            Stage::Signed | Stage::Released => Some(line.number),
        };
        let timing = Timing {
            request_line,
            release_line,
        };

        let contradicted = self
            .contradicted_disable(signed, timing, history)
            .or_else(|| self.contradicted_raise(signed, timing));
        if let Some(reply) = contradicted {
            self.reported.insert(signed.id);
            violations.report(
                Invariant::I10,
                line,
                &[reply.line, request_line],
                reply.text,
            );
        }
    }

    fn contradicted_disable(
        &self,
        signed: SignedMessage<'_>,
        timing: Timing,
        history: &ParsedHistory<'_>,
    ) -> Option<ContradictedReply> {
        let key = signed.message.key;
        let disabled = self.keys.get(key)?.disabled?;
        if self.is_repeat(signed, disabled.committed_line, history) {
            return None;
        }

        if let Some(drained_line) = disabled.drained_line
            && timing.release_line.is_some_and(|line| line > drained_line)
        {
            let text = format!("a signature is released after {key} was disabled and drained");
            return Some(ContradictedReply {
                line: drained_line,
                text,
            });
        }

        if timing.request_line > disabled.committed_line {
            let text = format!(
                "a signature is released although the command to disable {key} was committed \
                 before the request"
            );
            return Some(ContradictedReply {
                line: disabled.committed_line,
                text,
            });
        }
        None
    }

    /// Returns whether this is a consensus signature that was released, or may have been recorded,
    /// before `line`.
    fn is_repeat(
        &self,
        signed: SignedMessage<'_>,
        line: usize,
        history: &ParsedHistory<'_>,
    ) -> bool {
        if signed.message.consensus().is_none() {
            return false;
        }

        let was_released = self
            .first_release_lines
            .get(&signed.id)
            .is_some_and(|first| *first < line);
        let was_signed = self
            .first_signed_lines
            .get(&signed.id)
            .is_some_and(|first| *first < line);
        was_released || (was_signed && history.may_record_signatures(signed.message.key))
    }

    fn contradicted_raise(
        &self,
        signed: SignedMessage<'h>,
        timing: Timing,
    ) -> Option<ContradictedReply> {
        let (watermark_key, level_round) = signed.message.consensus()?;
        let raises = self.raises.get(&(watermark_key.key, watermark_key.chain))?;

        let level = level_round.level;
        let raise = match raises.committed.forbidding(level, timing.request_line) {
            Some(raise) => raise,
            None => raises.drained.forbidding(level, timing.release_line?)?,
        };

        let text = format!(
            "{watermark_key} is released at {level_round} after it was raised to level {}",
            raise.level
        );
        Some(ContradictedReply {
            line: raise.line,
            text,
        })
    }
}

/// What the operators can conclude about a key from their commands and the replies.
#[derive(Default)]
struct KeyStatus {
    /// Set while the key is certainly disabled.
    disabled: Option<Disabled>,
    /// For each command that could enable the key, the line of its reply, or `None` while pending.
    enable_replies: BTreeMap<u64, Option<usize>>,
}

#[derive(Clone, Copy)]
struct Disabled {
    committed_line: usize,
    drained_line: Option<usize>,
}

impl KeyStatus {
    fn on_enable_reply(&mut self, command: u64, reply: OperatorReply, line: usize) {
        if reply == OperatorReply::Refused {
            self.enable_replies.remove(&command);
            return;
        }

        // Even an unknown outcome counts as final. The command names the key's generation, so it
        // can't take effect after a later `disable`.
        if let Some(reply_line) = self.enable_replies.get_mut(&command) {
            reply_line.get_or_insert(line);
        }
    }

    fn on_disabled(&mut self, sent_line: usize, reply_line: usize, is_drained: bool) {
        // Overlapping commands can be committed in either order, so the key may be enabled.
        let overlaps_enable = self
            .enable_replies
            .values()
            .any(|enable_reply| enable_reply.is_none_or(|line| line > sent_line));
        if overlaps_enable {
            return;
        }

        let disabled = self.disabled.get_or_insert(Disabled {
            committed_line: reply_line,
            drained_line: None,
        });
        if is_drained {
            disabled.drained_line.get_or_insert(reply_line);
        }
    }
}
