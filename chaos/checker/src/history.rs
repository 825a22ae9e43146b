//! The format of a history: one JSON object per line, in order of time.
//!
//! Keys and chains are base58 and messages are hexadecimal, so people can read and write them.

use serde::{Deserialize, Serialize};

use crate::strict::present;

/// A line of a history.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Line {
    /// Microseconds on a monotonic clock that all processes of the run share.
    pub at_us: u64,
    /// The event.
    #[serde(flatten)]
    pub event: Event,
}

/// The kind of a consensus message.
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
    /// After the high watermark is committed. A message always has the same signature.
    Deterministic,
    /// After the signature itself is committed.
    Recorded,
    /// Either of these, chosen for each message.
    Auto,
}

/// The ID of a log entry.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Entry {
    /// The term of the leader that created it.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

/// The high watermark of a key, chain and kind.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct HighWatermark {
    /// The key hash: `tz1...` to `tz4...`.
    pub key: String,
    /// The chain ID: `Net...`.
    pub chain: String,
    /// The kind of message.
    pub kind: Kind,
    /// The level.
    pub level: i64,
    /// The round.
    pub round: i64,
    /// BLAKE2b-256 of the message, hexadecimal. Empty if the level and round is closed.
    pub digest: String,
}

/// An enrolled key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Key {
    /// The key hash: `tz1...` to `tz4...`.
    pub key: String,
    /// The public key: `edpk...`, `sppk...`, `p2pk...` or `BLpk...`.
    pub public_key: String,
    /// When its signatures may be released.
    pub signatures: SignatureMode,
    /// The first level that may be signed, for each chain.
    pub first_levels: Vec<(String, i64)>,
    /// Levels and rounds that another signer may have signed, so that this cluster must not.
    pub closed: Vec<HighWatermark>,
}

/// A command of an operator.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum Action {
    /// Enroll or change a key.
    Enroll(Key),
    /// Disable a key.
    Disable {
        /// The key.
        key: String,
    },
    /// Enable a key.
    Enable {
        /// The key.
        key: String,
    },
    /// Raise the high watermarks of a key on a chain to a level.
    Raise {
        /// The key.
        key: String,
        /// The chain.
        chain: String,
        /// The level.
        level: i64,
    },
}

/// The reply to an operator.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OperatorReply {
    /// The command is committed.
    Committed,
    /// The command is committed, and no earlier grant is outstanding.
    Drained,
    /// The command was refused.
    Refused,
    /// The result is unknown.
    Unknown,
}

/// An event.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// The run starts. This is the first line.
    Run {
        /// The name of the scenario.
        scenario: String,
        /// The seed that repeats the run.
        seed: Option<u64>,
        /// The IDs of the first nodes.
        nodes: Vec<u64>,
        /// The keys that are enrolled before the first request.
        keys: Vec<Key>,
    },
    /// A process of a node started.
    Boot {
        /// The node.
        node: u64,
        /// How many processes have used this data directory.
        counter: u64,
    },
    /// A process of a node ended.
    Ended {
        /// The node.
        node: u64,
        /// Its exit code, if it exited by itself.
        code: Option<i32>,
    },
    /// A node sends a vote, or has stored the vote for itself.
    Vote {
        /// The node that votes.
        node: u64,
        /// The term.
        term: u64,
        /// The node that gets the vote.
        candidate: u64,
    },
    /// A vote is durable. Only simulated disks report this. If they do, a node must not send a vote
    /// before this event.
    VoteDurable {
        /// The node that votes.
        node: u64,
        /// The term.
        term: u64,
        /// The node that gets the vote.
        candidate: u64,
    },
    /// A node became the leader, as far as it knows.
    BecameLeader {
        /// The node.
        node: u64,
        /// The term.
        term: u64,
    },
    /// A log entry is durable on a node.
    Durable {
        /// The node.
        node: u64,
        /// The entry.
        entry: Entry,
        /// The high watermark that it grants, if any.
        #[serde(deserialize_with = "present")]
        watermark: Option<HighWatermark>,
    },
    /// A snapshot is durable on a node, and with it all entries that it covers. Only simulated
    /// disks report this.
    SnapshotDurable {
        /// The node.
        node: u64,
        /// The last entry that it covers.
        upto: Entry,
    },
    /// A node has removed log entries, or a fault has.
    Truncated {
        /// The node.
        node: u64,
        /// The index of the first removed entry.
        from: u64,
    },
    /// A node applied an entry that changed a high watermark.
    Applied {
        /// The node.
        node: u64,
        /// The entry.
        entry: Entry,
        /// The new high watermark.
        watermark: HighWatermark,
    },
    /// A node applied a membership.
    Membership {
        /// The node.
        node: u64,
        /// The entry.
        entry: Entry,
        /// The sets of voters: two while one replaces the other.
        voters: Vec<Vec<u64>>,
        /// The key of each node, also of those that do not vote.
        keys: Vec<(u64, String)>,
    },
    /// The hash of a node's state after an entry.
    StateHash {
        /// The node.
        node: u64,
        /// The index of the entry.
        index: u64,
        /// The hash.
        hash: String,
    },
    /// A fault replaced the disk of a node. The node's earlier watermarks count no longer.
    OtherDisk {
        /// The node.
        node: u64,
    },
    /// A baker sent a request.
    Asked {
        /// The unique number of the request.
        request: u64,
        /// The number of the baker.
        client: u64,
        /// The node that got the request; 0 for a node of a lost cluster.
        node: u64,
        /// The key.
        key: String,
        /// The message, hexadecimal.
        bytes: String,
    },
    /// A baker got an answer. Requests without this event got none.
    Answered {
        /// The request.
        request: u64,
        /// The HTTP status; 0 without a response.
        status: u16,
        /// The signature, if there is one.
        signature: Option<String>,
        /// The error message.
        text: String,
    },
    /// A signer made a signature. It may never be released.
    Signed {
        /// The node.
        node: u64,
        /// The key.
        key: String,
        /// The message, hexadecimal.
        bytes: String,
        /// The signature.
        signature: String,
    },
    /// A node signed a message with its share of a key.
    Part {
        /// The node.
        node: u64,
        /// The key.
        key: String,
        /// The message, hexadecimal.
        bytes: String,
    },
    /// Each client of a key has a separate request key. This comes before their first request.
    Bakers {
        /// The key.
        key: String,
    },
    /// The test has taken over a node. Only the promises of shared keys count in such a run.
    Traitor {
        /// The node.
        node: u64,
    },
    /// The traitor has got a valid signature.
    Combined {
        /// The key.
        key: String,
        /// The message, hexadecimal.
        bytes: String,
    },
    /// The node that decided released a signature.
    Released {
        /// The node.
        node: u64,
        /// The entry that allowed it; `null` for a signature that was recorded before.
        #[serde(deserialize_with = "present")]
        entry: Option<Entry>,
        /// The key.
        key: String,
        /// The message, hexadecimal.
        bytes: String,
        /// The signature.
        signature: String,
    },
    /// A node refused to sign.
    Refused {
        /// The node.
        node: u64,
        /// The entry that decided; `null` if the node refused before it proposed one.
        entry: Option<Entry>,
        /// The key.
        key: String,
        /// The message, hexadecimal.
        bytes: String,
        /// The reason, as in the metrics.
        reason: String,
    },
    /// A node released a proof of possession, which is not a signature of a message.
    Proved {
        /// The node.
        node: u64,
        /// The key.
        key: String,
        /// The entry that permitted it.
        entry: Entry,
    },
    /// A node took a signature for that of another signer.
    OtherSigner {
        /// The node.
        node: u64,
        /// The key.
        key: String,
        /// The signed message, hexadecimal.
        bytes: String,
    },
    /// An operator sent a command.
    OperatorAsked {
        /// The unique number of the command.
        command: u64,
        /// What it does.
        #[serde(flatten)]
        action: Action,
    },
    /// A command is committed and was applied.
    Decided {
        /// The command.
        command: u64,
        /// Its entry.
        entry: Entry,
    },
    /// An operator got a reply.
    OperatorReplied {
        /// The command.
        command: u64,
        /// The reply.
        reply: OperatorReply,
    },
    /// A fault started.
    Fault {
        /// The unique number of the fault.
        fault: u64,
        /// Its name, as in the results.
        name: String,
        /// The affected nodes.
        nodes: Vec<u64>,
        /// The proof that it had an effect.
        proof: String,
    },
    /// A fault ended.
    FaultEnded {
        /// The fault.
        fault: u64,
    },
    /// All faults have ended. The cluster must sign a new level within the bound.
    Healed {
        /// The bound, in microseconds.
        bound_us: u64,
        /// The nodes that must have the same state at the end. A fault may have stopped the others.
        nodes: Vec<u64>,
    },
    /// The high watermarks of a node at the end.
    State {
        /// The node.
        node: u64,
        /// All its high watermarks.
        watermarks: Vec<HighWatermark>,
    },
}
