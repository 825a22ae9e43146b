//! I10: commands take effect before the operator gets the reply (R25).
//!
//! - After `disable` is committed, no later request is signed until a command enables the key.
//! - After `disable` is drained, nothing is released with the key.
//! - After `raise`, the same holds permanently for all levels up to that one.
//!
//! A signature that was released or recorded before `disable` may be released again (P3).

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::{Action, Event, OperatorReply, SignatureMode};
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, SignedMessage, Stage};
use crate::result::Invariant;
use crate::violations::Violations;

mod level;

use level::Levels;

#[derive(Default)]
pub(super) struct Operators<'c> {
    commands: BTreeMap<u64, Command<'c>>,
    keys: BTreeMap<&'c str, Service>,
    raised: BTreeMap<(&'c str, &'c str), Raised>,
    /// The line in which each message was first signed, and first released.
    made: BTreeMap<MessageId, usize>,
    released: BTreeMap<MessageId, usize>,
    reported: BTreeSet<MessageId>,
}

#[derive(Clone, Copy)]
struct Command<'c> {
    action: &'c Action,
    line: usize,
}

/// The state of a key, as an operator knows it.
#[derive(Default)]
struct Service {
    /// When it was disabled.
    disabled: Option<Stages>,
    /// The commands that enable it: the lines of the command and of its reply.
    enabling: BTreeMap<u64, (usize, Option<usize>)>,
}

#[derive(Clone, Copy)]
struct Stages {
    committed: usize,
    drained: Option<usize>,
}

#[derive(Default)]
struct Raised {
    committed: Levels,
    drained: Levels,
}

impl<'c> Check<'c> for Operators<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        match parsed.event {
            Event::OperatorAsked { command, action } => {
                let line = parsed.line;
                self.commands.insert(*command, Command { action, line });
                if let Action::Enable { key } | Action::Enroll(crate::history::Key { key, .. }) =
                    action
                {
                    let service = self.keys.entry(key).or_default();
                    service.disabled = None;
                    service.enabling.insert(*command, (line, None));
                }
            }
            Event::OperatorReplied { command, reply } => {
                self.replied(*command, *reply, parsed.line)
            }
            _ => {}
        }
        if let Some(signed) = history.signed_message(parsed) {
            if signed.stage != Stage::Signed {
                self.released(parsed, signed, history, found);
                self.released.entry(signed.id).or_insert(parsed.line);
            }
            self.made.entry(signed.id).or_insert(parsed.line);
        }
    }
}

impl<'c> Operators<'c> {
    fn replied(&mut self, id: u64, reply: OperatorReply, line: usize) {
        let Some(command) = self.commands.get(&id).copied() else {
            return;
        };
        let drained = match reply {
            OperatorReply::Committed => false,
            OperatorReply::Drained => true,
            OperatorReply::Refused | OperatorReply::Unknown => {
                self.not_known(id, command, reply, line);
                return;
            }
        };
        match command.action {
            Action::Disable { key } => {
                let service = self.keys.entry(key).or_default();
                service.disable(command.line, line, drained);
            }
            Action::Raise { key, chain, level } => {
                let raised = self.raised.entry((key, chain)).or_default();
                raised.committed.add(line, *level);
                if drained {
                    raised.drained.add(line, *level);
                }
            }
            Action::Enable { key } | Action::Enroll(crate::history::Key { key, .. }) => {
                let service = self.keys.entry(key).or_default();
                service.answered(id, line);
            }
        }
    }

    /// Handles a command that may not have been applied. A refused one enables nothing. An unknown
    /// one has an old generation, so a later `disable` wins.
    fn not_known(&mut self, id: u64, command: Command<'c>, reply: OperatorReply, line: usize) {
        let (Action::Enable { key } | Action::Enroll(crate::history::Key { key, .. })) =
            command.action
        else {
            return;
        };
        let service = self.keys.entry(key).or_default();
        if reply == OperatorReply::Refused {
            service.enabling.remove(&id);
        } else {
            service.answered(id, line);
        }
    }

    fn released(
        &mut self,
        parsed: &ParsedLine<'_>,
        signed: SignedMessage<'c>,
        history: &ParsedHistory<'_>,
        found: &mut Violations,
    ) {
        // The history does not show which request this answers, so assume the first one. A baker
        // may read an answer late, so only the node's release must come before `drained`.
        let (asked, left) = match signed.stage {
            Stage::Answered => (parsed.asked, 0),
            Stage::Signed | Stage::Released => (signed.message.first_request_line, parsed.line),
        };
        let Some(asked) = asked.filter(|_| !self.reported.contains(&signed.id)) else {
            return;
        };
        let broken = self
            .disabled(asked, left, signed, history)
            .or_else(|| self.raised(asked, left, signed));
        if let Some((since, text)) = broken {
            self.reported.insert(signed.id);
            found.add(Invariant::I10, parsed, &[since, asked], text);
        }
    }

    fn disabled(
        &self,
        asked: usize,
        left: usize,
        signed: SignedMessage<'_>,
        history: &ParsedHistory<'_>,
    ) -> Option<(usize, String)> {
        let key = signed.message.key;
        let stages = self.keys.get(key)?.disabled?;
        let (since, text) = match stages.drained {
            Some(drained) if left > drained => (drained, "drained"),
            Some(_) | None if asked > stages.committed => {
                (stages.committed, "committed, and requested after that")
            }
            Some(_) | None => return None,
        };
        if self.is_out(signed, stages.committed, history) {
            return None;
        }
        Some((since, format!("released after {key} was disabled: {text}")))
    }

    /// Returns whether the signature was released, or may have been recorded, before `line`.
    fn is_out(&self, signed: SignedMessage<'_>, line: usize, history: &ParsedHistory<'_>) -> bool {
        let before = |lines: &BTreeMap<MessageId, usize>| {
            lines.get(&signed.id).is_some_and(|first| *first < line)
        };
        let may_be_recorded =
            history.signature_mode(signed.message.key) != Some(SignatureMode::Deterministic);
        signed.message.consensus().is_some()
            && (before(&self.released) || (may_be_recorded && before(&self.made)))
    }

    fn raised(
        &self,
        asked: usize,
        left: usize,
        signed: SignedMessage<'c>,
    ) -> Option<(usize, String)> {
        let (watermark_key, level_round) = signed.message.consensus()?;
        let raised = self.raised.get(&(watermark_key.key, watermark_key.chain))?;
        let (since, level) = raised
            .committed
            .at_or_above(level_round.level, asked)
            .or_else(|| raised.drained.at_or_above(level_round.level, left))?;
        let text = format!(
            "{watermark_key} is released at {level_round} after it was raised to level {level}"
        );
        Some((since, text))
    }
}

impl Service {
    fn answered(&mut self, command: u64, line: usize) {
        if let Some((_, known)) = self.enabling.get_mut(&command) {
            known.get_or_insert(line);
        }
    }

    /// Handles a reply to `disable`. If a command to enable the key was open at the same time, the
    /// order of the two is unknown.
    fn disable(&mut self, ordered: usize, line: usize, drained: bool) {
        let is_open = |known: &Option<usize>| known.is_none_or(|known| known > ordered);
        if self.enabling.values().any(|(_, known)| is_open(known)) {
            return;
        }
        let stages = self.disabled.get_or_insert(Stages {
            committed: line,
            drained: None,
        });
        if drained {
            stages.drained.get_or_insert(line);
        }
    }
}
