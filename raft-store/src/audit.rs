//! Reports what a node does, when it does it: to the audit file of a node, or to the history of a
//! simulation.
//!
//! The thread that does something emits the event and waits until it is handled. So the events are
//! in order.
//!
//! **Invariant:** a sink returns nothing, so it can neither allow nor forbid a signature.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use openraft::LogIdOptionExt as _;
use rules::member::Fingerprint;
use serde::{Serialize, Serializer};
use tezos::{ChainId, Digest, Kind, LevelRound, PublicKeyHash, Signature};

use crate::types::{Entry, EntryId, EntryPayload, LogId, Vote};

/// A receiver of audit events. It must be quick and must not panic, because consensus and signing
/// wait for it.
pub trait AuditSink: Debug + Send + Sync {
    /// Handles an event of node `node`.
    fn emit(&self, node: u64, event: AuditEvent<'_>);
}

/// Something that a node did, as the audit file and the checker of the fault tests get it.
///
/// **Invariant:** no field holds a secret. A baker publishes its messages and signatures, and an
/// auditor needs them to prove what was signed.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum AuditEvent<'a> {
    /// A node that belongs to a cluster has opened its data directory.
    Boot {
        /// The number of this start.
        counter: u64,
    },
    /// The node is about to send a vote that it granted, or has stored its own vote.
    Vote { term: u64, candidate: u64 },
    /// The node has won an election, and is about to store that.
    BecameLeader { term: u64 },
    /// An entry of the log was synced, and is about to be acknowledged. This is also emitted for
    /// entries that are found when the log is opened.
    Durable {
        entry: EntryId,
        /// The high watermark that it raises, if it is an [`Advance`](rules::command::Advance).
        watermark: Option<AuditedWatermark>,
    },
    /// The log ends before this index: it was truncated, or it was opened.
    Truncated {
        /// The first missing index.
        from: u64,
    },
    /// A high watermark has changed in the applied state. That is not durable yet; the log is.
    Applied {
        /// The entry, or the last one of an installed snapshot.
        entry: EntryId,
        /// The new high watermark.
        watermark: AuditedWatermark,
        /// The recorded signature of the message.
        recorded: Option<&'a Signature>,
    },
    /// The node applied a new membership.
    Membership {
        entry: EntryId,
        /// The sets of voters: two while one replaces the other.
        voters: Vec<BTreeSet<u64>>,
        /// The key of each node.
        keys: Vec<(u64, Fingerprint)>,
    },
    /// A key has signed a message. The signature is not verified yet and may never be released.
    Signed {
        key: PublicKeyHash,
        /// The signed message.
        #[serde(serialize_with = "as_hex")]
        bytes: &'a [u8],
        /// The signature, with a low s.
        signature: &'a Signature,
    },
    /// The node is about to sign a message with its share of a key. The part itself is left out, because the parts in
    /// two audit files would make a signature.
    Part {
        key: PublicKeyHash,
        /// The message.
        #[serde(serialize_with = "as_hex")]
        bytes: &'a [u8],
        /// The node that adds up the parts.
        asked_by: u64,
    },
    /// The signature of a message is about to leave the node that decided.
    Released {
        /// The entry that allows it, unless the signature was recorded before this request.
        entry: Option<EntryId>,
        key: PublicKeyHash,
        /// The signed message.
        #[serde(serialize_with = "as_hex")]
        bytes: &'a [u8],
        signature: &'a Signature,
        /// Whether the signature was recorded before this request.
        replayed: bool,
        /// The entry that was committed for this request.
        decided: EntryId,
        /// The node that forwarded the request, if one did.
        forwarded_by: Option<u64>,
    },
    /// A proof of possession is about to leave the node that decided.
    Proved {
        /// The entry that allows it.
        entry: EntryId,
        key: PublicKeyHash,
        /// The proof.
        signature: &'a Signature,
        /// The node that forwarded the request, if one did.
        forwarded_by: Option<u64>,
    },
    /// The mempool has a preattestation that this cluster has not signed, and the key is about to be disabled.
    OtherSigner {
        key: PublicKeyHash,
        /// The signed message.
        #[serde(serialize_with = "as_hex")]
        bytes: &'a [u8],
        signature: &'a Signature,
    },
    /// A refusal is about to leave the node that decided.
    Refused {
        /// The last entry that was committed for the request, if there is one.
        entry: Option<EntryId>,
        /// The requested key.
        key: PublicKeyHash,
        /// The requested message, empty for a proof of possession.
        #[serde(serialize_with = "as_hex")]
        bytes: &'a [u8],
        /// The reason, as in the metrics.
        reason: &'a str,
        /// The requested level and round of a consensus message.
        asked: Option<AuditedWatermark>,
        /// The node that forwarded the request, if one did.
        forwarded_by: Option<u64>,
    },
}

/// A high watermark of a key, chain and kind.
#[derive(Clone, Debug, Serialize)]
pub struct AuditedWatermark {
    /// The key.
    pub key: PublicKeyHash,
    /// The chain.
    pub chain: ChainId,
    /// The kind.
    pub kind: Kind,
    /// The level and round.
    #[serde(flatten)]
    pub level_round: LevelRound,
    /// The BLAKE2b-256 hash of the message in hex; empty for a closed level and round.
    pub digest: String,
}

impl AuditedWatermark {
    /// Creates a high watermark.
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
            digest: digest.map_or_else(String::new, |digest| digest.to_string()),
        }
    }

    /// Returns the high watermark that an entry raises, if it is an [`Advance`](rules::command::Advance).
    #[must_use]
    pub fn raised_by(entry: &Entry) -> Option<Self> {
        match &entry.payload {
            EntryPayload::Normal(proposal) => {
                let advance = proposal.action.advance()?;
                Some(Self::new(
                    (advance.key, advance.chain, advance.kind),
                    advance.level_round,
                    Some(advance.digest),
                ))
            }
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        }
    }
}

fn as_hex<S: Serializer>(bytes: &&[u8], out: S) -> Result<S::Ok, S::Error> {
    out.serialize_str(&hex::encode(bytes))
}

/// A node and the receiver of its audit events, if there is one. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Auditor(Option<(u64, Arc<dyn AuditSink>)>);

impl Auditor {
    /// Creates an auditor that sends the events of node `node` to `sink`.
    pub fn new(node: u64, sink: Option<Arc<dyn AuditSink>>) -> Self {
        Self(sink.map(|sink| (node, sink)))
    }

    /// Returns whether there is a receiver.
    #[must_use]
    pub const fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the node, if there is a receiver.
    pub(crate) fn node(&self) -> Option<u64> {
        self.0.as_ref().map(|(node, _)| *node)
    }

    /// Sends an event, if there is a receiver.
    pub fn emit<'a>(&self, event: impl FnOnce() -> AuditEvent<'a>) {
        if let Some((node, sink)) = &self.0 {
            sink.emit(*node, event());
        }
    }

    /// Reports that the log is about to store a vote. openraft leads from this moment on, so
    /// nothing that it does as a leader comes before this.
    pub(crate) fn writing_vote(&self, vote: &Vote) {
        if self.is_own_vote(vote) && vote.committed {
            self.emit(|| AuditEvent::BecameLeader {
                term: vote.leader_id.term,
            });
        }
    }

    /// Reports that a vote was synced. A vote for another node is reported when the reply is sent.
    pub(crate) fn vote_synced(&self, vote: &Vote) {
        if self.is_own_vote(vote) && !vote.committed {
            self.emit(|| AuditEvent::Vote {
                term: vote.leader_id.term,
                candidate: vote.leader_id.voted_for,
            });
        }
    }

    /// Reports that the log ends at `last`: it was truncated and synced, or opened.
    pub(crate) fn log_truncated(&self, last: Option<LogId>) {
        self.emit(|| AuditEvent::Truncated {
            from: last.next_index(),
        });
    }

    /// Reports that these entries were synced.
    pub(crate) fn entries_synced(&self, entries: Vec<AuditedEntry>) {
        for (entry, watermark) in entries {
            self.emit(|| AuditEvent::Durable { entry, watermark });
        }
    }

    fn is_own_vote(&self, vote: &Vote) -> bool {
        self.node() == Some(vote.leader_id.voted_for)
    }
}

/// What is reported of an entry once it is synced.
pub(crate) type AuditedEntry = (EntryId, Option<AuditedWatermark>);

pub(crate) fn audited_entry(entry: &Entry) -> AuditedEntry {
    (entry.log_id.into(), AuditedWatermark::raised_by(entry))
}
