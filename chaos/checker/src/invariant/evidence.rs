//! Checks that the history itself is sound.
//!
//! An empty, incomplete or contradictory history could satisfy every other invariant while hiding a
//! bug. Problems found here point to the test harness or to lost events, so they're reported as
//! [`Invariant::Evidence`].

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::{Event, Key, OperatorReply};
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, enrolled_key};
use crate::result::Invariant;
use crate::signature::{PublicKey, Signature};
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Evidence {
    latest_us: u64,
    requests: BTreeMap<u64, Progress>,
    faults: BTreeMap<u64, Progress>,
    /// The latest reply to each command.
    commands: BTreeMap<u64, Option<OperatorReply>>,
    signed: BTreeSet<MessageId>,
    released: BTreeSet<MessageId>,
    /// The healed nodes that haven't reported their state yet, or `None` before healing.
    awaiting_state: Option<BTreeSet<u64>>,
    has_delivered_signature: bool,
}

enum Progress {
    Started,
    Finished,
}

impl<'h> Check<'h> for Evidence {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        let mut report = |text: String| violations.report(Invariant::Evidence, line, &[], text);

        if line.at_us < self.latest_us {
            report(format!(
                "the timestamp decreases from {} us to {} us",
                self.latest_us, line.at_us
            ));
        }
        self.latest_us = self.latest_us.max(line.at_us);

        let is_first_line = history
            .lines
            .first()
            .is_some_and(|first| first.number == line.number);
        if is_first_line && !matches!(line.event, Event::Run { .. }) {
            report("the first line is not the start of a run".to_owned());
        }

        for node in mentioned_nodes(line.event) {
            if !history.initial_nodes.contains(&node) && !history.booted_nodes.contains(&node) {
                report(format!("node {node} is not in this run"));
            }
        }
        if let Some(key) = enrolled_key(line.event) {
            check_key(key, &mut report);
        }

        self.check_signing(line, history, &mut report);
        self.check_commands(line, &mut report);
        self.check_lifecycle(line, &mut report);
    }

    fn finish(&mut self, history: &'h ParsedHistory<'h>, violations: &mut Violations) {
        let mut report =
            |text: String| violations.report_at_end(Invariant::Evidence, history, &[], text);

        if !self.has_delivered_signature {
            report("nothing was signed, so the run proves nothing".to_owned());
        } else if self.awaiting_state.is_none() {
            report("the run was not healed, so there are no final states".to_owned());
        }

        for node in self.awaiting_state.iter().flatten() {
            report(format!(
                "node {node} was healed but did not report its state"
            ));
        }
    }
}

impl Evidence {
    /// Checks that each step on the way from a request to its response follows the previous one.
    fn check_signing(
        &mut self,
        line: &ParsedLine<'_>,
        history: &ParsedHistory<'_>,
        report: &mut impl FnMut(String),
    ) {
        match line.event {
            Event::Asked { request, .. } => {
                let previous = self.requests.insert(*request, Progress::Started);
                if previous.is_some() {
                    report(format!("request {request} was sent twice"));
                }
            }
            Event::Answered {
                request,
                status,
                signature,
                ..
            } => {
                match self.requests.get_mut(request) {
                    None => report(format!("request {request} was answered but never sent")),
                    Some(Progress::Finished) => {
                        report(format!("request {request} was answered twice"))
                    }
                    Some(progress) => *progress = Progress::Finished,
                }

                match (status, signature) {
                    (200, Some(_)) => self.check_delivery(line, report),
                    (200, None) => {
                        report(format!("request {request} has status 200 but no signature"))
                    }
                    (_, Some(_)) => report(format!(
                        "request {request} has a signature but status {status}"
                    )),
                    (_, None) => {}
                }
            }
            Event::Signed { .. } => match line.message {
                Some(message) => {
                    self.signed.insert(message);
                }
                None => report("a signed message is not hexadecimal".to_owned()),
            },
            Event::Released { .. } => match line.message {
                Some(message) => {
                    self.released.insert(message);
                    if !self.signed.contains(&message) {
                        report("a node released a signature that no keystore produced".to_owned());
                    }
                }
                None => report("a released message is not hexadecimal".to_owned()),
            },
            _ => {}
        }

        if let Some(id) = line.signature
            && let Some(Signature::Malformed(text)) = history.signature(id)
        {
            report(format!("`{text}` is not a signature"));
        }
    }

    fn check_delivery(&mut self, line: &ParsedLine<'_>, report: &mut impl FnMut(String)) {
        self.has_delivered_signature = true;

        match line.message {
            None => report("a message with status 200 is not hexadecimal".to_owned()),
            Some(message) if !self.released.contains(&message) => {
                report("a baker received a signature that no node released".to_owned());
            }
            Some(_) => {}
        }
    }

    /// Checks that a command is sent once and receives at most one reply, except that `Drained` can
    /// follow `Committed`.
    fn check_commands(&mut self, line: &ParsedLine<'_>, report: &mut impl FnMut(String)) {
        match line.event {
            Event::OperatorAsked { command, .. } => {
                let previous = self.commands.insert(*command, None);
                if previous.is_some() {
                    report(format!("command {command} was sent twice"));
                }
            }
            Event::OperatorReplied { command, reply } => {
                let Some(latest_reply) = self.commands.get_mut(command) else {
                    report(format!(
                        "command {command} received a reply but was never sent"
                    ));
                    return;
                };

                match (*latest_reply, reply) {
                    (None, _) | (Some(OperatorReply::Committed), OperatorReply::Drained) => {}
                    (Some(earlier), _) => report(format!(
                        "command {command} received the reply {reply:?} after {earlier:?}"
                    )),
                }
                *latest_reply = Some(*reply);
            }
            _ => {}
        }
    }

    /// Checks the run's setup and faults, and tracks the state reports that conclude it.
    fn check_lifecycle(&mut self, line: &ParsedLine<'_>, report: &mut impl FnMut(String)) {
        match line.event {
            Event::Run { nodes, keys, .. } => {
                if nodes.is_empty() {
                    report("the run has no nodes".to_owned());
                }
                for key in keys {
                    check_key(key, report);
                }
            }
            Event::Fault { fault, proof, .. } => {
                let previous = self.faults.insert(*fault, Progress::Started);
                if previous.is_some() {
                    report(format!("fault {fault} started twice"));
                }
                if proof.trim().is_empty() {
                    report(format!("nothing proves that fault {fault} had an effect"));
                }
            }
            Event::FaultEnded { fault } => {
                let previous = self.faults.insert(*fault, Progress::Finished);
                match previous {
                    None => report(format!("fault {fault} ended but never started")),
                    Some(Progress::Finished) => report(format!("fault {fault} ended twice")),
                    Some(Progress::Started) => {}
                }
            }
            Event::Healed { nodes, .. } => {
                self.awaiting_state = Some(nodes.iter().copied().collect());
            }
            Event::State { node, .. } => {
                if let Some(awaiting_state) = &mut self.awaiting_state {
                    awaiting_state.remove(node);
                }
            }
            _ => {}
        }
    }
}

/// Checks that an enrollment has the right public key, without which I9 can't verify anything.
fn check_key(key: &Key, report: &mut impl FnMut(String)) {
    match PublicKey::decode(&key.public_key) {
        None => report(format!("`{}` is not a public key", key.public_key)),
        Some(public_key) if !public_key.hashes_to(&key.key) => {
            report(format!(
                "{} is not the public key of {}",
                key.public_key, key.key
            ));
        }
        Some(_) => {}
    }
}

fn mentioned_nodes(event: &Event) -> Vec<u64> {
    match event {
        // ID 0 stands for any node of a lost cluster.
        Event::Asked { node: 0, .. }
        | Event::Signed { node: 0, .. }
        | Event::Run { .. }
        | Event::Answered { .. }
        | Event::Bakers { .. }
        | Event::Combined { .. }
        | Event::AttestedElsewhere { .. }
        | Event::EvidenceLost { .. }
        | Event::Paused { .. }
        | Event::ChainReadable { .. }
        | Event::OperatorAsked { .. }
        | Event::Decided { .. }
        | Event::OperatorReplied { .. }
        | Event::FaultEnded { .. } => Vec::new(),
        Event::Boot { node, .. }
        | Event::Ended { node, .. }
        | Event::BecameLeader { node, .. }
        | Event::Durable { node, .. }
        | Event::SnapshotDurable { node, .. }
        | Event::Truncated { node, .. }
        | Event::Applied { node, .. }
        | Event::Membership { node, .. }
        | Event::StateHash { node, .. }
        | Event::OtherDisk { node }
        | Event::Asked { node, .. }
        | Event::Signed { node, .. }
        | Event::Part { node, .. }
        | Event::Traitor { node }
        | Event::Released { node, .. }
        | Event::Refused { node, .. }
        | Event::Proved { node, .. }
        | Event::OtherSigner { node, .. }
        | Event::WithoutOctezNode { node }
        | Event::State { node, .. } => vec![*node],
        Event::Vote {
            node, candidate, ..
        }
        | Event::VoteDurable {
            node, candidate, ..
        } => vec![*node, *candidate],
        Event::Fault { nodes, .. } | Event::Healed { nodes, .. } => nodes.clone(),
    }
}
