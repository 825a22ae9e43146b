//! I10 in log order: after the entry that disables a key, no entry authorizes a signature with that
//! key until it's enabled again (R25). The `operators` module checks I10 in real time.
//!
//! An earlier grant can still be completed, unless its signature has to be recorded, because the
//! record would be a later entry.

use std::collections::BTreeMap;

use super::Check;
use crate::history::{Action, Entry, Event, Key};
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct DisabledInLog<'h> {
    /// The line and action of each command, by command ID.
    commands: BTreeMap<u64, (usize, &'h Action)>,
    /// The commands that could enable each key, by command ID.
    enables: BTreeMap<&'h str, BTreeMap<u64, Enable>>,
    disables: Vec<Disable<'h>>,
    releases: Vec<Release<'h>>,
}

struct Enable {
    sent_line: usize,
    reply_line: Option<usize>,
}

struct Disable<'h> {
    key: &'h str,
    entry: Entry,
    sent_line: usize,
}

struct Release<'h> {
    key: &'h str,
    entry: Entry,
    line: ParsedLine<'h>,
}

impl<'h> Check<'h> for DisabledInLog<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        _history: &'h ParsedHistory<'h>,
        _violations: &mut Violations,
    ) {
        match line.event {
            Event::OperatorAsked { command, action } => {
                self.commands.insert(*command, (line.number, action));
                if let Action::Enable { key } | Action::Enroll(Key { key, .. }) = action {
                    let enable = Enable {
                        sent_line: line.number,
                        reply_line: None,
                    };
                    self.enables
                        .entry(key)
                        .or_default()
                        .insert(*command, enable);
                }
            }
            Event::OperatorReplied { command, .. } => {
                for enables in self.enables.values_mut() {
                    if let Some(enable) = enables.get_mut(command) {
                        enable.reply_line.get_or_insert(line.number);
                    }
                }
            }
            Event::Decided { command, entry } => {
                if let Some((sent_line, Action::Disable { key })) = self.commands.get(command) {
                    self.disables.push(Disable {
                        key,
                        entry: *entry,
                        sent_line: *sent_line,
                    });
                }
            }
            Event::Released {
                key,
                entry: Some(entry),
                ..
            } => self.releases.push(Release {
                key,
                entry: *entry,
                line: *line,
            }),
            _ => {}
        }
    }

    fn finish(&mut self, _history: &'h ParsedHistory<'h>, violations: &mut Violations) {
        // Releases are checked last because a command's entry can be reported after them.
        for Release { key, entry, line } in &self.releases {
            let ignored_disable = self.disables.iter().find(|disable| {
                disable.key == *key
                    && entry.index > disable.entry.index
                    && !self.may_be_reenabled(disable, line.number)
            });

            if let Some(disable) = ignored_disable {
                let text = format!(
                    "entry {} authorizes a signature with {key} after entry {} disabled it",
                    entry.index, disable.entry.index
                );
                violations.report(Invariant::I10, line, &[disable.sent_line], text);
            }
        }
    }
}

impl DisabledInLog<'_> {
    /// Returns whether a command could have enabled the key between `disable` and a release.
    fn may_be_reenabled(&self, disable: &Disable<'_>, release_line: usize) -> bool {
        let Some(enables) = self.enables.get(disable.key) else {
            return false;
        };

        enables.values().any(|enable| {
            let may_follow_disable = enable
                .reply_line
                .is_none_or(|reply_line| reply_line > disable.sent_line);
            may_follow_disable && enable.sent_line < release_line
        })
    }
}
