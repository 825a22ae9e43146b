//! A history in the form that the invariants need: each message and signature is decoded once, and
//! each line refers to them.

use std::collections::{BTreeMap, BTreeSet};

use blake2::digest::consts::U32;
use blake2::{Blake2b, Digest as _};

use crate::history::{Action, Event, HighWatermark, Key, Kind, Line, SignatureMode};
use crate::memberships::Memberships;
use crate::message::{Content, LevelRound};
use crate::signature::{self, Signature};

/// The key, chain and kind of a high watermark.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct WatermarkKey<'c> {
    pub(crate) key: &'c str,
    pub(crate) chain: &'c str,
    pub(crate) kind: Kind,
}

impl<'c> WatermarkKey<'c> {
    /// Returns what a high watermark is for, and its level and round.
    pub(crate) fn split(watermark: &'c HighWatermark) -> (Self, LevelRound) {
        let watermark_key = Self {
            key: &watermark.key,
            chain: &watermark.chain,
            kind: watermark.kind,
        };
        let level_round = LevelRound {
            level: watermark.level,
            round: watermark.round,
        };
        (watermark_key, level_round)
    }
}

impl std::fmt::Display for WatermarkKey<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{:?} of {} on {}", self.kind, self.key, self.chain)
    }
}

/// A message. Lines with the same key and bytes share it.
#[derive(Debug)]
pub(crate) struct Message<'h> {
    pub(crate) key: &'h str,
    pub(crate) bytes: Vec<u8>,
    /// BLAKE2b-256, hexadecimal, as in high watermarks.
    pub(crate) digest: String,
    pub(crate) content: Content,
    /// The line of the first request for it.
    pub(crate) first_request_line: Option<usize>,
}

impl Message<'_> {
    /// Returns what a consensus message is for.
    pub(crate) fn consensus(&self) -> Option<(WatermarkKey<'_>, LevelRound)> {
        match &self.content {
            Content::Consensus {
                kind,
                chain,
                level_round,
            } => {
                let watermark_key = WatermarkKey {
                    key: self.key,
                    chain,
                    kind: *kind,
                };
                Some((watermark_key, *level_round))
            }
            Content::Other | Content::Malformed(_) => None,
        }
    }

    /// Returns whether the first request for it came after `line`.
    pub(crate) fn is_first_requested_after(&self, line: usize) -> bool {
        self.first_request_line.is_some_and(|first| first > line)
    }
}

/// The ID of a message.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct MessageId(usize);

/// The ID of a signature. Equal bytes have the same ID, also in different encodings.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct SignatureId(usize);

/// A line with its message and signature.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ParsedLine<'h> {
    /// The line number, from 1.
    pub(crate) line: usize,
    pub(crate) at_us: u64,
    pub(crate) event: &'h Event,
    /// The message of a request, answer or signature, if it could be decoded.
    pub(crate) message: Option<MessageId>,
    pub(crate) signature: Option<SignatureId>,
    /// For an answer: the line of its request.
    pub(crate) asked: Option<usize>,
}

/// How far a signature got.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Stage {
    /// A signer made it.
    Signed,
    /// A node released it.
    Released,
    /// A baker received it.
    Answered,
}

/// A message with a signature.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SignedMessage<'c> {
    pub(crate) stage: Stage,
    pub(crate) id: MessageId,
    pub(crate) message: &'c Message<'c>,
    pub(crate) signature: Option<SignatureId>,
}

/// A parsed history.
#[derive(Debug)]
pub(crate) struct ParsedHistory<'h> {
    pub(crate) lines: Vec<ParsedLine<'h>>,
    /// The first nodes.
    pub(crate) nodes: &'h [u64],
    pub(crate) memberships: Memberships<'h>,
    /// The nodes that started at least once.
    pub(crate) started: BTreeSet<u64>,
    /// The keys that are enrolled before the first request.
    pub(crate) keys: &'h [Key],
    messages: Vec<Message<'h>>,
    signatures: Vec<Signature>,
    /// The public keys of all key hashes.
    pub(crate) public_keys: BTreeMap<&'h str, &'h str>,
    /// The keys that were enrolled with each signature mode.
    deterministic: BTreeSet<&'h str>,
    recorded: BTreeSet<&'h str>,
    /// Whether the disks report durable votes.
    pub(crate) disks_report_votes: bool,
}

impl<'h> ParsedHistory<'h> {
    /// Parses the history of a cluster, which starts at the line with the number `first`.
    pub(crate) fn parse(lines: &'h [Line], first: usize) -> Self {
        let mut parser = Parser::default();
        let parsed = lines
            .iter()
            .zip(first..)
            .map(|(line, number)| parser.line(line, number))
            .collect();
        let (nodes, keys) = lines.iter().find_map(run).unwrap_or_default();
        let described = || keys.iter().chain(lines.iter().filter_map(enrolled));
        let public_keys = described().map(|key| (&*key.key, &*key.public_key));
        let with_mode = |mode| {
            let keys = described().filter(move |key| key.signatures == mode);
            keys.map(|key| &*key.key).collect()
        };
        Self {
            lines: parsed,
            nodes,
            memberships: Memberships::from_history(nodes, lines),
            started: lines.iter().filter_map(started).collect(),
            keys,
            messages: parser.messages,
            signatures: parser.signatures,
            public_keys: public_keys.collect(),
            deterministic: with_mode(SignatureMode::Deterministic),
            recorded: with_mode(SignatureMode::Recorded),
            disks_report_votes: lines.iter().any(is_vote_durable),
        }
    }

    /// Returns the message of a line.
    pub(crate) fn message(&self, parsed: &ParsedLine<'_>) -> Option<(MessageId, &Message<'h>)> {
        let id = parsed.message?;
        self.messages.get(id.0).map(|message| (id, message))
    }

    pub(crate) fn signature(&self, id: SignatureId) -> Option<&Signature> {
        self.signatures.get(id.0)
    }

    /// Returns the signed message of a line.
    pub(crate) fn signed_message(&self, parsed: &ParsedLine<'_>) -> Option<SignedMessage<'_>> {
        let stage = match parsed.event {
            Event::Signed { .. } => Stage::Signed,
            Event::Released { .. } => Stage::Released,
            Event::Answered { status: 200, .. } => Stage::Answered,
            _ => return None,
        };
        let (id, message) = self.message(parsed)?;
        Some(SignedMessage {
            stage,
            id,
            message,
            signature: parsed.signature,
        })
    }

    /// Returns the signature mode of a key; `None` if it changed.
    pub(crate) fn signature_mode(&self, key: &str) -> Option<SignatureMode> {
        match (
            self.deterministic.contains(key),
            self.recorded.contains(key),
        ) {
            (true, false) => Some(SignatureMode::Deterministic),
            (false, true) => Some(SignatureMode::Recorded),
            (true, true) | (false, false) => None,
        }
    }
}

fn run(line: &Line) -> Option<(&[u64], &[Key])> {
    match &line.event {
        Event::Run { nodes, keys, .. } => Some((nodes, keys)),
        _ => None,
    }
}

const fn started(line: &Line) -> Option<u64> {
    match line.event {
        Event::Boot { node, .. } => Some(node),
        _ => None,
    }
}

const fn is_vote_durable(line: &Line) -> bool {
    matches!(line.event, Event::VoteDurable { .. })
}

fn enrolled(line: &Line) -> Option<&Key> {
    enrolled_key(&line.event)
}

/// Returns the key that an operator enrolls or changes.
pub(crate) const fn enrolled_key(event: &Event) -> Option<&Key> {
    match event {
        Event::OperatorAsked {
            action: Action::Enroll(key),
            ..
        } => Some(key),
        _ => None,
    }
}

#[derive(Default)]
struct Parser<'h> {
    messages: Vec<Message<'h>>,
    ids: BTreeMap<(&'h str, Vec<u8>), MessageId>,
    signatures: Vec<Signature>,
    signature_ids: BTreeMap<Signature, SignatureId>,
    /// The line and message of each request.
    requests: BTreeMap<u64, (usize, Option<MessageId>)>,
}

impl<'h> Parser<'h> {
    fn line(&mut self, line: &'h Line, number: usize) -> ParsedLine<'h> {
        let mut parsed = ParsedLine {
            line: number,
            at_us: line.at_us,
            event: &line.event,
            message: None,
            signature: None,
            asked: None,
        };
        match &line.event {
            Event::Asked {
                request,
                key,
                bytes,
                ..
            } => {
                parsed.message = self.message(key, bytes);
                if let Some(message) = parsed.message.and_then(|id| self.messages.get_mut(id.0)) {
                    message.first_request_line.get_or_insert(number);
                }
                self.requests
                    .entry(*request)
                    .or_insert((number, parsed.message));
            }
            Event::Answered {
                request, signature, ..
            } => {
                if let Some((asked, message)) = self.requests.get(request) {
                    parsed.asked = Some(*asked);
                    parsed.message = *message;
                }
                parsed.signature = signature.as_ref().map(|text| self.signature(text));
            }
            Event::Signed {
                key,
                bytes,
                signature,
                ..
            }
            | Event::Released {
                key,
                bytes,
                signature,
                ..
            } => {
                parsed.message = self.message(key, bytes);
                parsed.signature = Some(self.signature(signature));
            }
            Event::Part { key, bytes, .. }
            | Event::Combined { key, bytes }
            | Event::Refused { key, bytes, .. } => {
                parsed.message = self.message(key, bytes);
            }
            _ => {}
        }
        parsed
    }

    fn message(&mut self, key: &'h str, bytes: &str) -> Option<MessageId> {
        let bytes = hex::decode(bytes).ok()?;
        let watermark_key = (key, bytes);
        if let Some(id) = self.ids.get(&watermark_key) {
            return Some(*id);
        }
        let id = MessageId(self.messages.len());
        self.messages.push(Message {
            key,
            digest: hex::encode(Blake2b::<U32>::digest(&watermark_key.1)),
            content: Content::decode(&watermark_key.1, key),
            bytes: watermark_key.1.clone(),
            first_request_line: None,
        });
        self.ids.insert(watermark_key, id);
        Some(id)
    }

    fn signature(&mut self, text: &str) -> SignatureId {
        let signature = signature::decode(text);
        if let Some(id) = self.signature_ids.get(&signature) {
            return *id;
        }
        let id = SignatureId(self.signatures.len());
        self.signatures.push(signature.clone());
        self.signature_ids.insert(signature, id);
        id
    }
}
