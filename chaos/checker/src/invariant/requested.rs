//! I13: only valid messages that a baker has requested are signed (R35), and a signature is
//! released only by the leader that proposed its entry (R20).

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::Event;
use crate::message::Content;
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, SignedMessage};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Requested<'h> {
    /// The messages that have been reported, so that each causes only one violation.
    reported: BTreeSet<MessageId>,
    /// The term and node of every claim to leadership.
    leaders: BTreeSet<(u64, u64)>,
    /// The first release for each term and node.
    first_releases: BTreeMap<(u64, u64), ParsedLine<'h>>,
}

impl<'h> Check<'h> for Requested<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        match line.event {
            Event::BecameLeader { node, term } => {
                self.leaders.insert((*term, *node));
            }
            Event::Released {
                node,
                entry: Some(entry),
                ..
            } => {
                self.first_releases
                    .entry((entry.term, *node))
                    .or_insert(*line);
            }
            _ => {}
        }

        if let Some(signed) = history.signed_message(line)
            && !self.reported.contains(&signed.id)
            && let Err(text) = check_message(signed, line.number)
        {
            self.reported.insert(signed.id);
            violations.report(Invariant::I13, line, &[], text);
        }
    }

    fn finish(&mut self, _history: &'h ParsedHistory<'h>, violations: &mut Violations) {
        // Leadership is checked last because a node can report it after its first release.
        for (&(term, node), line) in &self.first_releases {
            if !self.leaders.contains(&(term, node)) {
                let text = format!(
                    "node {node} releases a signature for term {term}, but was not its leader"
                );
                violations.report(Invariant::I13, line, &[], text);
            }
        }
    }
}

fn check_message(signed: SignedMessage<'_>, line: usize) -> Result<(), String> {
    let key = signed.message.key;
    if let Content::Malformed(reason) = signed.message.content {
        return Err(format!(
            "{key} signed an invalid consensus message: {reason}"
        ));
    }

    if signed
        .request_line
        .is_none_or(|request_line| request_line > line)
    {
        return Err(format!("{key} signs a message that no baker requested"));
    }
    Ok(())
}
