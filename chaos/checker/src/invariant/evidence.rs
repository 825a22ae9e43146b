//! Checks that a history can prove something. An incomplete, contradictory or empty history breaks
//! no promise, but fails this check.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::{Event, Key, OperatorReply};
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, enrolled_key};
use crate::result::Invariant;
use crate::signature::{PublicKey, Signature};
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Evidence {
    at_us: u64,
    requests: BTreeMap<u64, Sent>,
    commands: BTreeMap<u64, Option<OperatorReply>>,
    faults: BTreeMap<u64, bool>,
    made: BTreeSet<MessageId>,
    released: BTreeSet<MessageId>,
    /// The healed nodes, and whether each reported its state.
    healed: Option<BTreeMap<u64, bool>>,
    signed: u64,
}

struct Sent {
    answered: bool,
}

impl<'c> Check<'c> for Evidence {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        let mut say = |text: String| found.add(Invariant::Evidence, parsed, &[], text);
        if parsed.at_us < self.at_us {
            say(format!(
                "the time goes back from {} us to {} us",
                self.at_us, parsed.at_us
            ));
        }
        self.at_us = self.at_us.max(parsed.at_us);
        let first = history.lines.first().map(|first| first.line);
        if Some(parsed.line) == first && !matches!(parsed.event, Event::Run { .. }) {
            say("the first line is not the start of a run".to_owned());
        }
        for node in nodes_of(parsed.event) {
            if !history.nodes.contains(&node) && !history.started.contains(&node) {
                say(format!("node {node} is not in this run"));
            }
        }
        if let Some(key) = enrolled_key(parsed.event) {
            check_key(key, &mut say);
        }
        self.traffic(parsed, history, &mut say);
        self.operators(parsed, &mut say);
        self.course(parsed, &mut say);
    }

    fn finish(&mut self, history: &'c ParsedHistory<'c>, found: &mut Violations) {
        let last = history
            .lines
            .last()
            .map_or((0, 0), |parsed| (parsed.line, parsed.at_us));
        let mut say = |text: String| found.add_at(Invariant::Evidence, last, &[], text);
        if self.signed == 0 {
            say("nothing was signed, so the run proves nothing".to_owned());
        }
        match &self.healed {
            None if self.signed > 0 => {
                say("the run was not healed, so there are no final states".to_owned())
            }
            None => {}
            Some(nodes) => {
                for (node, _) in nodes.iter().filter(|(_, reply)| !**reply) {
                    say(format!(
                        "node {node} was healed but did not report its state"
                    ));
                }
            }
        }
    }
}

impl Evidence {
    /// Checks that requests, answers and signatures have the events that must precede them.
    fn traffic(
        &mut self,
        parsed: &ParsedLine<'_>,
        history: &ParsedHistory<'_>,
        say: &mut impl FnMut(String),
    ) {
        match parsed.event {
            Event::Asked { request, .. } => {
                let sent = Sent { answered: false };
                if self.requests.insert(*request, sent).is_some() {
                    say(format!("request {request} was sent twice"));
                }
            }
            Event::Answered {
                request,
                status,
                signature,
                ..
            } => {
                match self.requests.get_mut(request) {
                    None => say(format!("request {request} was answered but not sent")),
                    Some(sent) if sent.answered => {
                        say(format!("request {request} was answered twice"));
                    }
                    Some(sent) => sent.answered = true,
                }
                match (status, signature) {
                    (200, Some(_)) => self.answered(parsed, say),
                    (200, None) => {
                        say(format!("request {request} has status 200 but no signature"))
                    }
                    (_, Some(_)) => say(format!(
                        "request {request} has a signature but status {status}"
                    )),
                    (_, None) => {}
                }
            }
            Event::Signed { .. } => match parsed.message {
                Some(message) => {
                    self.made.insert(message);
                }
                None => say("a signed message is not hexadecimal".to_owned()),
            },
            Event::Released { .. } => match parsed.message {
                Some(message) => {
                    self.released.insert(message);
                    if !self.made.contains(&message) {
                        say("a signature was released that no signer made".to_owned());
                    }
                }
                None => say("a released message is not hexadecimal".to_owned()),
            },
            _ => {}
        }
        if let Some(Signature::Malformed(text)) =
            parsed.signature.and_then(|id| history.signature(id))
        {
            say(format!("`{text}` is not a signature"));
        }
    }

    fn answered(&mut self, parsed: &ParsedLine<'_>, say: &mut impl FnMut(String)) {
        self.signed = self.signed.saturating_add(1);
        match parsed.message {
            None => say("a message with status 200 is not hexadecimal".to_owned()),
            Some(message) if !self.released.contains(&message) => {
                say("a baker got a signature that no node released".to_owned());
            }
            Some(_) => {}
        }
    }

    /// Checks commands and their replies.
    fn operators(&mut self, parsed: &ParsedLine<'_>, say: &mut impl FnMut(String)) {
        match parsed.event {
            Event::OperatorAsked { command, .. }
                if self.commands.insert(*command, None).is_some() =>
            {
                say(format!("command {command} was sent twice"));
            }
            Event::OperatorReplied { command, reply } => match self.commands.get_mut(command) {
                None => say(format!("command {command} got a reply but was not sent")),
                Some(before) => {
                    match (&before, reply) {
                        (None, _) | (Some(OperatorReply::Committed), OperatorReply::Drained) => {}
                        (Some(earlier), _) => say(format!(
                            "command {command} got the reply {reply:?} after {earlier:?}"
                        )),
                    }
                    *before = Some(*reply);
                }
            },
            _ => {}
        }
    }

    /// Checks the start and the end of the run, and its faults.
    fn course(&mut self, parsed: &ParsedLine<'_>, say: &mut impl FnMut(String)) {
        match parsed.event {
            Event::Run { nodes, keys, .. } => {
                if nodes.is_empty() {
                    say("the run has no nodes".to_owned());
                }
                keys.iter().for_each(|key| check_key(key, say));
            }
            Event::Fault { fault, proof, .. } => {
                if self.faults.insert(*fault, false).is_some() {
                    say(format!("fault {fault} started twice"));
                }
                if proof.trim().is_empty() {
                    say(format!("nothing proves that fault {fault} had an effect"));
                }
            }
            Event::FaultEnded { fault } => match self.faults.insert(*fault, true) {
                None => say(format!("fault {fault} ended but did not start")),
                Some(true) => say(format!("fault {fault} ended twice")),
                Some(false) => {}
            },
            Event::Healed { nodes, .. } => {
                self.healed = Some(nodes.iter().map(|node| (*node, false)).collect());
            }
            Event::State { node, .. } => {
                if let Some(reply) = self.healed.as_mut().and_then(|nodes| nodes.get_mut(node)) {
                    *reply = true;
                }
            }
            _ => {}
        }
    }
}

/// Checks that signatures can be verified with the key.
fn check_key(key: &Key, say: &mut impl FnMut(String)) {
    match PublicKey::decode(&key.public_key) {
        None => say(format!("`{}` is not a public key", key.public_key)),
        Some(public) if !public.hashes_to(&key.key) => {
            say(format!(
                "{} is not the public key of {}",
                key.public_key, key.key
            ));
        }
        Some(_) => {}
    }
}

/// Returns the nodes of an event.
fn nodes_of(event: &Event) -> Vec<u64> {
    match event {
        // A node of a lost cluster has the id 0.
        Event::Asked { node: 0, .. }
        | Event::Signed { node: 0, .. }
        | Event::Run { .. }
        | Event::Answered { .. }
        | Event::Bakers { .. }
        | Event::Combined { .. }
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
