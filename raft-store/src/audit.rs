//! Audit events, which go to the audit file in production and to the history in the simulator.
//!
//! Events are delivered synchronously by the thread that performs the action. The sink therefore
//! sees a cause before its effects: for example, an entry is reported as durable before it is
//! acknowledged.
//!
//! **Invariant:** a sink returns nothing, so it can neither allow nor forbid a signature.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use openraft::LogIdOptionExt as _;
use rules::NodeId;
use rules::member::Fingerprint;
use serde::{Serialize, Serializer};
use tezos::{ChainId, Digest, Kind, LevelRound, PublicKeyHash, Signature};

use crate::types::{Entry, EntryId, EntryPayload, LogId, Vote};

/// A receiver of audit events. It must be fast and must not panic, because both Raft and signing
/// wait for it.
pub trait AuditSink: Debug + Send + Sync {
    fn emit(&self, node: NodeId, event: AuditEvent<'_>);
}

/// An action of a node. The serialized names are part of the audit file's format.
///
/// **Invariant:** no field holds a secret. Messages and signatures are included because the baker
/// publishes them anyway, and they're needed to prove what was signed.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum AuditEvent<'a> {
    /// A node that belongs to a cluster has opened its data directory.
    Boot {
        /// How many times the node has started.
        counter: u64,
    },
    /// The node is about to send a vote that it granted, or has stored its own vote.
    Vote { term: u64, candidate: NodeId },
    /// The node has won an election, and is about to store the result.
    BecameLeader { term: u64 },
    /// A log entry has been synced and is about to be acknowledged, or was found at startup.
    Durable {
        entry: EntryId,
        /// The high watermark that it raises, if it is an [`Advance`](rules::command::Advance).
        watermark: Option<AuditedWatermark>,
    },
    /// The log has no entries at or after index `from`. Emitted after a truncation and at startup.
    Truncated { from: u64 },
    /// A high watermark has changed in the applied state.
    Applied {
        /// The applied entry, or the last entry of an installed snapshot.
        entry: EntryId,
        watermark: AuditedWatermark,
        /// The recorded signature of the message.
        recorded: Option<&'a Signature>,
    },
    /// The node applied a new membership.
    Membership {
        entry: EntryId,
        /// One set of voters, or two during joint consensus.
        voters: Vec<BTreeSet<NodeId>>,
        /// The key of each node.
        keys: Vec<(NodeId, Fingerprint)>,
    },
    /// A key has signed a message. The signature is valid, but may never be released.
    Signed {
        key: PublicKeyHash,
        #[serde(serialize_with = "as_hex")]
        bytes: &'a [u8],
        /// The signature in its low-S form.
        signature: &'a Signature,
    },
    /// The node is about to produce a partial signature with its share of a threshold key. The
    /// partial signature is omitted, because those from several audit files could be combined.
    Part {
        key: PublicKeyHash,
        #[serde(serialize_with = "as_hex")]
        bytes: &'a [u8],
        /// The node that combines the partial signatures.
        asked_by: NodeId,
    },
    /// A signature is about to leave the node that decided the request.
    Released {
        /// The entry that authorizes the release, or `None` for a replayed signature.
        entry: Option<EntryId>,
        key: PublicKeyHash,
        #[serde(serialize_with = "as_hex")]
        bytes: &'a [u8],
        signature: &'a Signature,
        /// Whether the signature was recorded before this request.
        replayed: bool,
        /// The entry that was committed for this request.
        decided: EntryId,
        /// The node that forwarded the request, if one did.
        forwarded_by: Option<NodeId>,
    },
    /// A proof of possession is about to leave the node that decided the request.
    Proved {
        /// The entry that authorizes the proof.
        entry: EntryId,
        key: PublicKeyHash,
        signature: &'a Signature,
        /// The node that forwarded the request, if one did.
        forwarded_by: Option<NodeId>,
    },
    /// The mempool contains a preattestation that this cluster didn't sign, so the key is about to
    /// be disabled.
    OtherSigner {
        key: PublicKeyHash,
        #[serde(serialize_with = "as_hex")]
        bytes: &'a [u8],
        signature: &'a Signature,
    },
    /// A refusal is about to leave the node that decided the request.
    Refused {
        /// The last entry that was committed for the request, if there is one.
        entry: Option<EntryId>,
        key: PublicKeyHash,
        /// The requested message, empty for a proof of possession.
        #[serde(serialize_with = "as_hex")]
        bytes: &'a [u8],
        /// The label that the metrics use for this refusal.
        reason: &'a str,
        /// The requested level and round of a consensus message.
        asked: Option<AuditedWatermark>,
        /// The node that forwarded the request, if one did.
        forwarded_by: Option<NodeId>,
    },
}

/// A high watermark, together with the key, chain and message type that it belongs to.
#[derive(Clone, Debug, Serialize)]
pub struct AuditedWatermark {
    pub key: PublicKeyHash,
    pub chain: ChainId,
    pub kind: Kind,
    #[serde(flatten)]
    pub level_round: LevelRound,
    /// The message's BLAKE2b-256 hash in hex, or empty if no message is allowed at this level and
    /// round.
    pub digest: String,
}

impl AuditedWatermark {
    pub fn new(
        (key, chain, kind): (PublicKeyHash, ChainId, Kind),
        level_round: LevelRound,
        digest: Option<Digest>,
    ) -> Self {
        Self {
            key,
            chain,
            kind,
            level_round,
            digest: digest.map_or_default(|digest| digest.to_string()),
        }
    }

    /// Returns the high watermark that an entry proposes, if any.
    #[must_use]
    pub fn raised_by(entry: &Entry) -> Option<Self> {
        let EntryPayload::Normal(proposal) = &entry.payload else {
            return None;
        };
        let advance = proposal.action.advance()?;
        Some(Self::new(
            (advance.key, advance.chain, advance.kind),
            advance.level_round,
            Some(advance.digest),
        ))
    }
}

fn as_hex<S: Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&hex::encode(bytes))
}

/// Sends one node's events to an [`AuditSink`]. The default auditor has no sink and does nothing.
/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Auditor {
    target: Option<AuditTarget>,
}

#[derive(Clone, Debug)]
struct AuditTarget {
    node: NodeId,
    sink: Arc<dyn AuditSink>,
}

impl Auditor {
    pub fn new(node: NodeId, sink: Option<Arc<dyn AuditSink>>) -> Self {
        Self {
            target: sink.map(|sink| AuditTarget { node, sink }),
        }
    }

    #[must_use]
    pub const fn is_enabled(&self) -> bool {
        self.target.is_some()
    }

    /// Returns the node's ID, or `None` if auditing is disabled.
    pub(crate) fn node(&self) -> Option<NodeId> {
        self.target.as_ref().map(|target| target.node)
    }

    /// Emits an event. The closure avoids the cost of building it while auditing is disabled.
    pub fn emit<'a>(&self, event: impl FnOnce() -> AuditEvent<'a>) {
        if let Some(AuditTarget { node, sink }) = &self.target {
            sink.emit(*node, event());
        }
    }

    /// Reports an election win before its vote is written. openraft starts acting as the leader
    /// without waiting for that write, and the event must precede those actions.
    pub(crate) fn writing_vote(&self, vote: &Vote) {
        if self.is_own_vote(vote) && vote.committed {
            self.emit(|| AuditEvent::BecameLeader {
                term: vote.leader_id.term,
            });
        }
    }

    /// Reports a synced vote for this node itself. A vote for another node is reported when the
    /// response is sent.
    pub(crate) fn vote_synced(&self, vote: &Vote) {
        if self.is_own_vote(vote) && !vote.committed {
            self.emit(|| AuditEvent::Vote {
                term: vote.leader_id.term,
                candidate: vote.leader_id.voted_for,
            });
        }
    }

    /// Reports that the durable log ends at `last`, after a truncation or at startup.
    pub(crate) fn log_truncated(&self, last: Option<LogId>) {
        self.emit(|| AuditEvent::Truncated {
            from: last.next_index(),
        });
    }

    pub(crate) fn entries_synced(&self, entries: Vec<AuditedEntry>) {
        for AuditedEntry { entry, watermark } in entries {
            self.emit(|| AuditEvent::Durable { entry, watermark });
        }
    }

    fn is_own_vote(&self, vote: &Vote) -> bool {
        self.node() == Some(vote.leader_id.voted_for)
    }
}

/// The details of a log entry to report once it has been synced.
#[derive(Debug)]
pub(crate) struct AuditedEntry {
    entry: EntryId,
    watermark: Option<AuditedWatermark>,
}

impl AuditedEntry {
    pub(crate) fn new(entry: &Entry) -> Self {
        Self {
            entry: entry.log_id.into(),
            watermark: AuditedWatermark::raised_by(entry),
        }
    }
}
