//! I10, in the order of the log (R25): after the entry that disables a key, no entry allows a
//! signature with it until it is enabled again. Earlier grants may still be finished, unless the
//! signature has to be recorded.

use std::collections::BTreeMap;

use super::Check;
use crate::history::{Action, Entry, Event, Key};
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct DisabledInLog<'c> {
    commands: BTreeMap<u64, (usize, &'c Action)>,
    /// The commands that enable each key: the lines of the command and of its reply.
    enabling: BTreeMap<&'c str, BTreeMap<u64, (usize, Option<usize>)>>,
    disabled: Vec<Disabled<'c>>,
    released: Vec<(usize, &'c str, Entry)>,
}

/// A log entry that disables a key.
struct Disabled<'c> {
    key: &'c str,
    ordered: usize,
    entry: Entry,
}

impl<'c> Check<'c> for DisabledInLog<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        _history: &'c ParsedHistory<'c>,
        _found: &mut Violations,
    ) {
        match parsed.event {
            Event::OperatorAsked { command, action } => {
                self.commands.insert(*command, (parsed.line, action));
                if let Action::Enable { key } | Action::Enroll(Key { key, .. }) = action {
                    let enabling = self.enabling.entry(key).or_default();
                    enabling.insert(*command, (parsed.line, None));
                }
            }
            Event::OperatorReplied { command, .. } => {
                for enabling in self.enabling.values_mut() {
                    if let Some((_, known)) = enabling.get_mut(command) {
                        known.get_or_insert(parsed.line);
                    }
                }
            }
            Event::Decided { command, entry } => {
                if let Some((ordered, Action::Disable { key })) = self.commands.get(command) {
                    self.disabled.push(Disabled {
                        key,
                        ordered: *ordered,
                        entry: *entry,
                    });
                }
            }
            Event::Released {
                key,
                entry: Some(entry),
                ..
            } => self.released.push((parsed.line, key, *entry)),
            _ => {}
        }
    }

    fn finish(&mut self, history: &'c ParsedHistory<'c>, found: &mut Violations) {
        for (line, key, entry) in &self.released {
            let disabled = self.disabled.iter().find(|disabled| {
                disabled.key == *key
                    && entry.index > disabled.entry.index
                    && !self.may_be_enabled(disabled, *line)
            });
            let parsed = || history.lines.iter().find(|parsed| parsed.line == *line);
            if let Some((disabled, parsed)) = disabled.and_then(|it| Some((it, parsed()?))) {
                let text = format!(
                    "entry {} allows a signature of {key}, but entry {} disabled it",
                    entry.index, disabled.entry.index
                );
                found.add(Invariant::I10, parsed, &[disabled.ordered], text);
            }
        }
    }
}

impl DisabledInLog<'_> {
    /// Returns whether a command to enable the key was open at that time, or came before `line`.
    fn may_be_enabled(&self, disabled: &Disabled<'_>, line: usize) -> bool {
        let enabling = self.enabling.get(disabled.key);
        enabling.is_some_and(|commands| {
            commands.values().any(|(asked, known)| {
                let is_open = known.is_none_or(|known| known > disabled.ordered);
                *asked < line && is_open
            })
        })
    }
}
