//! I13: only valid messages that a baker has requested are signed (R35). Only the leader of an
//! entry's term releases the signature that it allows (R20).

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::Event;
use crate::message::Content;
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, Stage};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Requested {
    reported: BTreeSet<MessageId>,
    /// The leaders of each term.
    leaders: BTreeMap<u64, BTreeSet<u64>>,
    /// The first release for each term and node. The node may report later that it is the leader.
    released: BTreeMap<(u64, u64), (usize, u64)>,
}

impl<'c> Check<'c> for Requested {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        match parsed.event {
            Event::BecameLeader { node, term } => {
                self.leaders.entry(*term).or_default().insert(*node);
            }
            Event::Released {
                node,
                entry: Some(entry),
                ..
            } => {
                let by = (entry.term, *node);
                self.released
                    .entry(by)
                    .or_insert((parsed.line, parsed.at_us));
            }
            _ => {}
        }
        let Some(signed) = history.signed_message(parsed) else {
            return;
        };
        let text = match (&signed.message.content, signed.stage) {
            (Content::Malformed(why), _) => {
                format!(
                    "{} signed an invalid consensus message: {why}",
                    signed.message.key
                )
            }
            (Content::Consensus { .. } | Content::Other, Stage::Signed | Stage::Released)
                if signed
                    .message
                    .first_request_line
                    .is_none_or(|asked| asked > parsed.line) =>
            {
                let key = signed.message.key;
                format!("{key} signs a message that no baker requested")
            }
            (Content::Consensus { .. } | Content::Other, _) => return,
        };
        if self.reported.insert(signed.id) {
            found.add(Invariant::I13, parsed, &[], text);
        }
    }

    fn finish(&mut self, _history: &'c ParsedHistory<'c>, found: &mut Violations) {
        for ((term, node), at) in &self.released {
            let leads = self
                .leaders
                .get(term)
                .is_some_and(|leaders| leaders.contains(node));
            if !leads {
                let text = format!(
                    "node {node} releases a signature for term {term}, but was not its leader"
                );
                found.add_at(Invariant::I13, *at, &[], text);
            }
        }
    }
}
