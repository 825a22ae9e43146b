//! The history format: one JSON object per line, in chronological order.
//!
//! A history merges the nodes' audit events with events from the test harness, which plays the
//! bakers and operators and injects the faults. These fields mean the same everywhere:
//!
//! - `node` is the ID of the node that acted or was affected.
//! - `key` is a public key hash (`tz1...` to `tz4...`), and `chain` is a chain ID (`Net...`).
//! - `bytes` is the message to sign, in hexadecimal, and `signature` is in Base58.
//! - `request`, `command` and `fault` are unique IDs that link the start of something to its end.

use serde::{Deserialize, Deserializer, Serialize};

/// What the error message for a block says if the look-back withheld it.
pub const WITHHELD_MARKER: &str = "this block is withheld";

/// An event and the time at which it occurred.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Line {
    /// Microseconds on a monotonic clock that all processes of the run share.
    pub at_us: u64,
    #[serde(flatten)]
    pub event: Event,
}

/// The type of a consensus message. Each type has its own high watermark.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Magic byte 0x11.
    Block,
    /// Magic byte 0x12.
    Preattestation,
    /// Magic byte 0x13, with or without DAL.
    Attestation,
}

/// When a signature may be released.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SignatureMode {
    /// Once the high watermark is committed, because a message always yields the same signature.
    Deterministic,
    /// Once the signature itself is committed.
    Recorded,
    /// Either of these, chosen for each message.
    Auto,
}

/// The ID of a Raft log entry.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Entry {
    pub term: u64,
    pub index: u64,
}

/// The highest level and round authorized for a key, chain and message type.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct HighWatermark {
    pub key: String,
    pub chain: String,
    pub kind: Kind,
    pub level: i64,
    pub round: i64,
    /// The BLAKE2b-256 hash of the authorized message, in hexadecimal. It's empty if the watermark
    /// is *closed*, meaning that no message can be signed at this level and round.
    pub digest: String,
}

/// A key and the settings that it was enrolled with.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Key {
    pub key: String,
    /// The public key: `edpk...`, `sppk...`, `p2pk...` or `BLpk...`.
    pub public_key: String,
    pub signatures: SignatureMode,
    /// The lowest level that can be signed, by chain ID. `*` stands for any other chain.
    pub first_levels: Vec<(String, i64)>,
    /// Watermarks that another signer may have reached. This cluster must sign only above them.
    pub closed: Vec<HighWatermark>,
}

/// What an operator command does.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum Action {
    /// Enrolls a key, or changes the settings of an enrolled one.
    Enroll(Key),
    Disable {
        key: String,
    },
    Enable {
        key: String,
    },
    /// Raises a key's high watermarks on one chain, so that nothing up to `level` can be signed.
    Raise {
        key: String,
        chain: String,
        level: i64,
    },
}

/// What the cluster told the operator about a command. `Drained` can follow `Committed`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OperatorReply {
    /// The command is committed, but earlier grants may still produce signatures.
    Committed,
    /// The command is committed, and no earlier grant is outstanding.
    Drained,
    /// The command was refused and had no effect.
    Refused,
    /// The command may or may not have been committed.
    Unknown,
}

/// Something that happened during a run.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// Begins the history of a cluster. It occurs again if a new cluster recovers the keys.
    Run {
        scenario: String,
        /// The seed that reproduces the run.
        seed: Option<u64>,
        /// The initial voters.
        nodes: Vec<u64>,
        /// The keys that are enrolled before the first request.
        keys: Vec<Key>,
    },
    /// A node's process started.
    Boot {
        node: u64,
        /// How many processes have used this data directory.
        counter: u64,
    },
    /// A node's process exited or was killed.
    Ended {
        node: u64,
        /// The exit code, unless the process was killed.
        code: Option<i32>,
    },
    /// A node sent its vote to a candidate, or stored a vote for itself.
    Vote {
        node: u64,
        term: u64,
        candidate: u64,
    },
    /// A vote became durable. Only simulated disks report this event, in which case it must precede
    /// the matching [`Event::Vote`].
    VoteDurable {
        node: u64,
        term: u64,
        candidate: u64,
    },
    /// A node believes that it won an election.
    BecameLeader { node: u64, term: u64 },
    /// A log entry became durable on a node.
    Durable {
        node: u64,
        entry: Entry,
        /// The high watermark that the entry grants, if any.
        #[serde(deserialize_with = "nullable_but_required")]
        watermark: Option<HighWatermark>,
    },
    /// A snapshot of the entries up to and including `upto` became durable on a node. Only
    /// simulated disks report this event.
    SnapshotDurable { node: u64, upto: Entry },
    /// A node discarded its log from index `from` onward, or lost that part to a fault.
    Truncated { node: u64, from: u64 },
    /// A node applied an entry that set a new high watermark.
    Applied {
        node: u64,
        entry: Entry,
        watermark: HighWatermark,
    },
    /// A node applied a membership entry.
    Membership {
        node: u64,
        entry: Entry,
        /// One set of voters, or the old and the new set during joint consensus.
        voters: Vec<Vec<u64>>,
        /// The ID and node key of every member, including learners.
        keys: Vec<(u64, String)>,
    },
    /// A node hashed its state after applying the entry at `index`.
    StateHash { node: u64, index: u64, hash: String },
    /// A fault replaced a node's disk, so the node can't be held to its earlier watermarks.
    OtherDisk { node: u64 },
    /// A baker sent a request.
    Asked {
        request: u64,
        /// Identifies the baker.
        client: u64,
        /// The node that received the request, or 0 if it belongs to a lost cluster.
        node: u64,
        key: String,
        bytes: String,
    },
    /// A baker's request completed. Some requests never do.
    Answered {
        request: u64,
        /// The HTTP status, or 0 if there was no response.
        status: u16,
        signature: Option<String>,
        /// The error message.
        text: String,
    },
    /// A keystore produced a signature, which the node may or may not release.
    Signed {
        node: u64,
        key: String,
        bytes: String,
        signature: String,
    },
    /// A node produced a partial signature with its share of a threshold key.
    Part {
        node: u64,
        key: String,
        bytes: String,
    },
    /// Declares that a key has redundant bakers, each with its own authorized key. This event
    /// precedes their first request.
    Bakers { key: String },
    /// The test made a node Byzantine, so only the guarantees of threshold keys apply to this run.
    Traitor { node: u64 },
    /// The Byzantine node obtained a valid full signature.
    Combined { key: String, bytes: String },
    /// The node that authorized a signature handed it out for delivery to a client.
    Released {
        node: u64,
        /// The entry that authorized the release, or `null` if a recorded signature is replayed.
        #[serde(deserialize_with = "nullable_but_required")]
        entry: Option<Entry>,
        key: String,
        bytes: String,
        signature: String,
    },
    /// A node refused to sign.
    Refused {
        node: u64,
        /// The entry whose outcome was the refusal, or `null` if the node didn't propose one.
        entry: Option<Entry>,
        key: String,
        bytes: String,
        /// The reason's label in the metrics, such as `conflict`.
        reason: String,
    },
    /// A node released a proof of possession, which `entry` permitted.
    Proved {
        node: u64,
        key: String,
        entry: Entry,
    },
    /// A node's chain monitor concluded that another signer had signed a message.
    OtherSigner {
        node: u64,
        key: String,
        bytes: String,
    },
    /// A node has no `octez_node`, and therefore never looks back. Only a history with a simulated
    /// chain has this event and the next four.
    WithoutOctezNode { node: u64 },
    /// Another signer's attestation for `level` is in the chain.
    AttestedElsewhere { key: String, level: i64 },
    /// An octez-node that serves other blocks has lacked the attestations for `level` for a minute.
    EvidenceLost { level: i64 },
    /// The look-back raised a key's first level. This can appear a little after its effects.
    Paused { key: String, first_level: i64 },
    /// Until the next fault, a quorum is stable, no other signer runs, and a node that has the keys can
    /// read the chain.
    ChainReadable {
        /// The time within which the cluster must now have dealt with any gap.
        bound_us: u64,
    },
    /// An operator sent a command.
    OperatorAsked {
        command: u64,
        #[serde(flatten)]
        action: Action,
    },
    /// An operator's command was committed as `entry` and applied.
    Decided { command: u64, entry: Entry },
    /// An operator received a reply.
    OperatorReplied { command: u64, reply: OperatorReply },
    /// The test injected a fault.
    Fault {
        fault: u64,
        /// The name under which the fault is reported. If it contains `clone`, `swap` or `copy`,
        /// the checker expects that several processes may share each affected node's ID.
        name: String,
        nodes: Vec<u64>,
        /// Evidence that the fault had an effect.
        proof: String,
    },
    /// The test cleared a fault.
    FaultEnded { fault: u64 },
    /// The test cleared all faults.
    Healed {
        /// The time within which the cluster must now sign a new level.
        bound_us: u64,
        /// The nodes that must catch up. A fault may have stopped the others permanently.
        nodes: Vec<u64>,
    },
    /// A node reported all of its high watermarks at the end of the run.
    State {
        node: u64,
        watermarks: Vec<HighWatermark>,
    },
}

/// Deserializes a field that can be `null` but can't be omitted. Serde treats a missing `Option` as
/// `None` unless the field has a `deserialize_with` attribute.
fn nullable_but_required<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    Option::deserialize(deserializer)
}
