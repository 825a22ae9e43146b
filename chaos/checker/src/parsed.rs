//! Prepares a history for the checks.
//!
//! A message or signature appears on many lines, so it's decoded once and given an ID. Parsing also
//! links responses to their requests and collects facts about the whole run, such as its keys.

use std::collections::{BTreeMap, BTreeSet};

use blake2::digest::consts::U32;
use blake2::{Blake2b, Digest as _};

use crate::history::{Action, Event, HighWatermark, Key, Kind, Line, SignatureMode};
use crate::memberships::Memberships;
use crate::message::{Content, LevelRound};
use crate::signature::{self, Signature};

/// Identifies a high watermark: there is one per key, chain and message type.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct WatermarkKey<'h> {
    pub(crate) key: &'h str,
    pub(crate) chain: &'h str,
    pub(crate) kind: Kind,
}

impl<'h> WatermarkKey<'h> {
    /// Splits a high watermark into its identity and its position.
    pub(crate) fn split(watermark: &'h HighWatermark) -> (Self, LevelRound) {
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
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} of {} on {}", self.kind, self.key, self.chain)
    }
}

/// A message for a particular key.
#[derive(Debug)]
pub(crate) struct Message<'h> {
    pub(crate) key: &'h str,
    pub(crate) bytes: Vec<u8>,
    /// The BLAKE2b-256 hash in hexadecimal, as in [`HighWatermark::digest`].
    pub(crate) digest: String,
    pub(crate) content: Content,
    /// `None` if no baker requests the message anywhere in the history.
    pub(crate) first_request_line: Option<usize>,
}

impl Message<'_> {
    /// Returns the watermark that covers this message and the message's position, or `None` if it
    /// isn't a valid consensus message.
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

    pub(crate) fn is_first_requested_after(&self, line: usize) -> bool {
        self.first_request_line.is_some_and(|first| first > line)
    }
}

/// Two messages have the same ID if their keys and bytes are equal.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct MessageId(usize);

/// Two signatures have the same ID if their bytes are equal, whatever their Base58 prefixes.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct SignatureId(usize);

#[derive(Clone, Copy, Debug)]
pub(crate) struct ParsedLine<'h> {
    /// The line number, starting at 1.
    pub(crate) number: usize,
    pub(crate) at_us: u64,
    pub(crate) event: &'h Event,
    /// The message that the event is about, unless it isn't valid hexadecimal.
    pub(crate) message: Option<MessageId>,
    pub(crate) signature: Option<SignatureId>,
    /// If the event is a response, the line of its request.
    pub(crate) request_line: Option<usize>,
}

/// How far a signature has traveled.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Stage {
    /// A keystore produced it.
    Signed,
    /// A node released it.
    Released,
    /// A baker received it.
    Answered,
}

/// A uniform view of the three events that carry a signature.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SignedMessage<'h> {
    pub(crate) stage: Stage,
    pub(crate) id: MessageId,
    pub(crate) message: &'h Message<'h>,
    pub(crate) signature: Option<SignatureId>,
    /// The request that led to the signature. Only responses identify their request, so the other
    /// stages use the first request for the message, which gives the signer the benefit of the
    /// doubt.
    pub(crate) request_line: Option<usize>,
}

#[derive(Debug)]
pub(crate) struct ParsedHistory<'h> {
    pub(crate) lines: Vec<ParsedLine<'h>>,
    pub(crate) initial_nodes: &'h [u64],
    pub(crate) memberships: Memberships<'h>,
    /// The nodes that started at least once.
    pub(crate) booted_nodes: BTreeSet<u64>,
    /// The nodes whose disk a fault replaced, copied or swapped. Several processes with unrelated
    /// state can report events under the ID of such a node.
    pub(crate) duplicated_nodes: BTreeSet<u64>,
    /// The keys that are enrolled before the first request.
    pub(crate) initial_keys: &'h [Key],
    /// The public key for each public key hash.
    pub(crate) public_keys: BTreeMap<&'h str, &'h str>,
    /// Whether the history contains [`Event::VoteDurable`], as only simulated runs do.
    pub(crate) disks_report_votes: bool,
    messages: Vec<Message<'h>>,
    signatures: Vec<Signature>,
    deterministic_keys: BTreeSet<&'h str>,
    recorded_keys: BTreeSet<&'h str>,
}

impl<'h> ParsedHistory<'h> {
    /// Parses `lines`, numbering them from `first_line`.
    pub(crate) fn parse(lines: &'h [Line], first_line: usize) -> Self {
        let mut parser = Parser::default();
        let mut parsed_lines = Vec::with_capacity(lines.len());
        for (line, number) in lines.iter().zip(first_line..) {
            parsed_lines.push(parser.parse_line(line, number));
        }

        let (initial_nodes, initial_keys) = lines
            .iter()
            .find_map(initial_nodes_and_keys)
            .unwrap_or_default();
        let enrollments: Vec<&Key> = initial_keys
            .iter()
            .chain(lines.iter().filter_map(|line| enrolled_key(&line.event)))
            .collect();

        Self {
            lines: parsed_lines,
            initial_nodes,
            memberships: Memberships::from_history(initial_nodes, lines),
            booted_nodes: lines.iter().filter_map(booted_node).collect(),
            duplicated_nodes: duplicated_nodes(lines),
            initial_keys,
            public_keys: enrollments
                .iter()
                .map(|key| (key.key.as_str(), key.public_key.as_str()))
                .collect(),
            disks_report_votes: lines
                .iter()
                .any(|line| matches!(line.event, Event::VoteDurable { .. })),
            messages: parser.messages,
            signatures: parser.signatures,
            deterministic_keys: keys_with_mode(&enrollments, SignatureMode::Deterministic),
            recorded_keys: keys_with_mode(&enrollments, SignatureMode::Recorded),
        }
    }

    pub(crate) fn message(&self, line: &ParsedLine<'_>) -> Option<(MessageId, &Message<'h>)> {
        let id = line.message?;
        self.messages.get(id.0).map(|message| (id, message))
    }

    pub(crate) fn signature(&self, id: SignatureId) -> Option<&Signature> {
        self.signatures.get(id.0)
    }

    /// Returns the message whose signature was produced, released or delivered at `line`.
    pub(crate) fn signed_message(&self, line: &ParsedLine<'_>) -> Option<SignedMessage<'_>> {
        let stage = match line.event {
            Event::Signed { .. } => Stage::Signed,
            Event::Released { .. } => Stage::Released,
            Event::Answered { status: 200, .. } => Stage::Answered,
            _ => return None,
        };

        let (id, message) = self.message(line)?;
        let request_line = match stage {
            Stage::Answered => line.request_line,
            Stage::Signed | Stage::Released => message.first_request_line,
        };
        Some(SignedMessage {
            stage,
            id,
            message,
            signature: line.signature,
            request_line,
        })
    }

    /// Returns the message whose signature was released or delivered at `line`.
    pub(crate) fn released_message(&self, line: &ParsedLine<'_>) -> Option<SignedMessage<'_>> {
        self.signed_message(line)
            .filter(|signed| signed.stage != Stage::Signed)
    }

    /// Returns whether a key was enrolled as `Deterministic` or as `Recorded`, or `None` if the run
    /// uses both modes or neither.
    pub(crate) fn signature_mode(&self, key: &str) -> Option<SignatureMode> {
        let is_deterministic = self.deterministic_keys.contains(key);
        let is_recorded = self.recorded_keys.contains(key);
        match (is_deterministic, is_recorded) {
            (true, false) => Some(SignatureMode::Deterministic),
            (false, true) => Some(SignatureMode::Recorded),
            (true, true) | (false, false) => None,
        }
    }

    /// Returns the key and the new first level of every pause in the run.
    pub(crate) fn pauses(&self) -> impl Iterator<Item = (&'h str, i64)> {
        self.lines.iter().filter_map(|line| match line.event {
            Event::Paused { key, first_level } => Some((key.as_str(), *first_level)),
            _ => None,
        })
    }

    /// Returns whether the cluster may have recorded signatures of `key` in its log.
    pub(crate) fn may_record_signatures(&self, key: &str) -> bool {
        self.signature_mode(key) != Some(SignatureMode::Deterministic)
    }
}

fn initial_nodes_and_keys(line: &Line) -> Option<(&[u64], &[Key])> {
    match &line.event {
        Event::Run { nodes, keys, .. } => Some((nodes, keys)),
        _ => None,
    }
}

const fn booted_node(line: &Line) -> Option<u64> {
    match line.event {
        Event::Boot { node, .. } => Some(node),
        _ => None,
    }
}

fn duplicated_nodes(lines: &[Line]) -> BTreeSet<u64> {
    let mut duplicated = BTreeSet::new();
    for line in lines {
        match &line.event {
            Event::OtherDisk { node } => {
                duplicated.insert(*node);
            }
            Event::Fault { name, nodes, .. } if duplicates_disk(name) => duplicated.extend(nodes),
            _ => {}
        }
    }
    duplicated
}

fn duplicates_disk(fault_name: &str) -> bool {
    ["clone", "swap", "copy"]
        .iter()
        .any(|word| fault_name.contains(word))
}

fn keys_with_mode<'h>(enrollments: &[&'h Key], mode: SignatureMode) -> BTreeSet<&'h str> {
    enrollments
        .iter()
        .filter(|key| key.signatures == mode)
        .map(|key| key.key.as_str())
        .collect()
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

/// Assigns IDs to messages and signatures, and matches responses with requests.
#[derive(Default)]
struct Parser<'h> {
    messages: Vec<Message<'h>>,
    message_ids: BTreeMap<(&'h str, Vec<u8>), MessageId>,
    signatures: Vec<Signature>,
    signature_ids: BTreeMap<Signature, SignatureId>,
    /// The line number and message of each request, by request ID.
    requests: BTreeMap<u64, (usize, Option<MessageId>)>,
}

impl<'h> Parser<'h> {
    fn parse_line(&mut self, line: &'h Line, number: usize) -> ParsedLine<'h> {
        let mut parsed = ParsedLine {
            number,
            at_us: line.at_us,
            event: &line.event,
            message: None,
            signature: None,
            request_line: None,
        };

        match &line.event {
            Event::Asked {
                request,
                key,
                bytes,
                ..
            } => {
                parsed.message = self.intern_message(key, bytes);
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
                if let Some((request_line, message)) = self.requests.get(request) {
                    parsed.request_line = Some(*request_line);
                    parsed.message = *message;
                }
                parsed.signature = signature.as_ref().map(|text| self.intern_signature(text));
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
                parsed.message = self.intern_message(key, bytes);
                parsed.signature = Some(self.intern_signature(signature));
            }
            Event::Part { key, bytes, .. }
            | Event::Combined { key, bytes }
            | Event::Refused { key, bytes, .. } => {
                parsed.message = self.intern_message(key, bytes);
            }
            _ => {}
        }
        parsed
    }

    fn intern_message(&mut self, key: &'h str, hex_bytes: &str) -> Option<MessageId> {
        let bytes = hex::decode(hex_bytes).ok()?;
        let identity = (key, bytes.clone());
        if let Some(id) = self.message_ids.get(&identity) {
            return Some(*id);
        }

        let id = MessageId(self.messages.len());
        self.messages.push(Message {
            key,
            digest: hex::encode(Blake2b::<U32>::digest(&bytes)),
            content: Content::decode(&bytes, key),
            bytes,
            first_request_line: None,
        });
        self.message_ids.insert(identity, id);
        Some(id)
    }

    fn intern_signature(&mut self, text: &str) -> SignatureId {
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
