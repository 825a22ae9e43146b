//! What only one node knows, and tells the others in its hellos. With these notes, every node tells the same story.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use rules::names::{Address, NodeName};
use serde::{Deserialize, Serialize};
use tezos::{Kind, Level, PublicKey, PublicKeyHash, SplitNumber};

use crate::Reason;
use crate::words::duration;

/// What a node says about itself. Versions up to 0.6.0 have only the first two fields.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Note {
    /// What people call it.
    pub name: Option<NodeName>,
    /// How often each client has asked lately whether the node is ready.
    pub checks: BTreeMap<IpAddr, u32>,
    /// A mark of each setting that must be the same on all nodes. It is empty if the setting is missing.
    pub settings: BTreeMap<String, String>,
    /// Whether Prometheus reads its metrics.
    pub is_scraped: bool,
    /// Where it takes requests, and its port for health checks.
    pub ports: Option<(Address, u16)>,
    /// The results of `quorate drill`.
    pub drill: DrillHistory,
    /// What its parts report.
    pub faults: Vec<Fault>,
    /// The requests of its clients that got no signature, the newest first.
    pub unsigned: Vec<Unsigned>,
    /// How long the others took.
    pub speed: Speed,
    /// The duration of its last fsync, in microseconds.
    pub fsync_us: Option<u64>,
    /// The usual round trip to each peer, in milliseconds.
    pub trips_ms: BTreeMap<u64, u64>,
    /// The peers to which all of the last round trips took too long.
    pub far: BTreeSet<u64>,
    /// The keys that it knows as shared, each with its newest split.
    pub shared: BTreeMap<PublicKeyHash, Option<SplitNumber>>,
    /// If any key is shared: some of the keys that it can sign with alone.
    pub whole_keys: Vec<PublicKeyHash>,
    /// The keys of which it lacks the newest share.
    pub retired: Vec<PublicKeyHash>,
    /// Each shared key with a request key that its share signs for, although the key does not authorize it.
    pub extra_bakers: Vec<(PublicKeyHash, PublicKey)>,
}

/// The results of the drills of a node.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct DrillHistory {
    /// When it has last passed one, in Unix time.
    pub passed_at_s: Option<u64>,
    /// Whether the last one has failed.
    pub failed: bool,
}

/// What a part of a node reports.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case", tag = "fault")]
pub enum Fault {
    /// The setting with this name has no effect.
    Setting { name: String, error: String },
    /// A keystore or a share cannot be used. The error says what to do.
    Keystore { error: String },
    /// Others can ask the signer of its device. The error says what to do.
    OpenSigner { error: String },
    /// The HTTPS certificate in this file ends soon. `hours` is the time left, or 0 if it has ended.
    Certificate { path: String, hours: u64 },
    /// The machine no longer has the address that the node listens on.
    AddressGone,
    /// One of a later version.
    #[serde(other)]
    Other,
}

/// How long the signatures of the last hour took.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Speed {
    /// Their number.
    pub signed: u64,
    /// Their sum, in microseconds.
    pub total_us: u64,
    /// The slowest one, in microseconds.
    pub slowest_us: u64,
}

/// The requests of one kind and key that got no signature for one reason.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Unsigned {
    /// The last one.
    pub last: UnsignedRequest,
    /// The key that it was for, enrolled or not.
    pub asked: PublicKeyHash,
    /// The generation of that key then, if it was enrolled.
    pub generation: Option<u64>,
    /// Its kind, if it is a consensus message.
    pub kind: Option<Kind>,
    /// How many there were since this node has returned a signature of this kind and key.
    pub in_a_row: u64,
    /// Their last levels, as far as they could be read.
    pub levels: BTreeSet<Level>,
}

/// A request that got no signature.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct UnsignedRequest {
    /// The reason, as in the metrics.
    pub reason: Reason,
    /// The kind of the message, as in the metrics.
    pub kind: String,
    /// The key, if it is enrolled.
    pub key: Option<PublicKeyHash>,
    /// What the baker got as a reply.
    pub text: String,
    /// The address of the client.
    pub sender: String,
    /// How often this happened since the node started.
    pub count: u64,
    /// How many seconds ago it happened last.
    pub age_s: u64,
}

impl Speed {
    /// Returns the figures for the signatures of both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            signed: self.signed.saturating_add(other.signed),
            total_us: self.total_us.saturating_add(other.total_us),
            slowest_us: self.slowest_us.max(other.slowest_us),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Setting { name, error } => {
                write!(out, "the setting {name} has no effect now: {error}")
            }
            Self::Keystore { error } | Self::OpenSigner { error } => out.write_str(error),
            Self::Certificate { path, hours: 0 } => {
                write!(
                    out,
                    "the HTTPS certificate {path} has ended, so clients refuse it; renew it"
                )
            }
            Self::Certificate { path, hours } => {
                write!(
                    out,
                    "the HTTPS certificate {path} ends in {}; renew it",
                    duration(hours.saturating_mul(3600))
                )
            }
            Self::AddressGone => out.write_str("the machine has a new address"),
            Self::Other => {
                out.write_str("a later version reports a problem; run `quorate check` there")
            }
        }
    }
}

impl fmt::Display for UnsignedRequest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ago, sender) = (duration(self.age_s), &self.sender);
        match self.count {
            1 => write!(out, "{ago} ago, from {sender}: {}", self.text),
            count => write!(
                out,
                "{ago} ago, {count} times, last from {sender}: {}",
                self.text
            ),
        }
    }
}
