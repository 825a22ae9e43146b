//! Diagnostics that only one node can observe.
//!
//! Nodes exchange these as JSON in their status messages, so that all of them report the same
//! problems. Other versions read them too, so the serialized names can't change.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use rules::NodeId;
use rules::cost::Cost;
use rules::member::Fingerprint;
use rules::names::{Address, NodeName};
use serde::{Deserialize, Serialize};
use tezos::{Kind, Level, PublicKey, PublicKeyHash, SplitNumber};

use crate::Reason;
use crate::phrasing::duration;

/// How the reply to a block that the look-back withheld begins its reason. That tells it from a
/// keystore's failure, which has the same [`Reason`].
pub const WITHHELD_BLOCK_MARKER: &str =
    "this block is withheld because it follows a gap in the key's attestations";

/// A node's diagnostics.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct NodeDiagnostics {
    pub name: Option<NodeName>,
    /// The number of readiness checks from each recently active client.
    #[serde(rename = "checks")]
    pub health_checks: BTreeMap<IpAddr, u32>,
    /// The host names that those clients have given. They aren't authenticated, so they are only
    /// ever displayed, and always together with the address.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub host_names: BTreeMap<IpAddr, NodeName>,
    /// A fingerprint of each setting that must match on all nodes, or "" if it is unset.
    pub settings: BTreeMap<String, String>,
    /// Like `settings`, but a difference doesn't fail `quorate check`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub advisory_settings: BTreeMap<String, String>,
    /// Whether the node has no keystore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_voting_only: Option<bool>,
    /// Whether Prometheus has scraped the node recently.
    pub is_scraped: bool,
    /// The signer API's address and the ops port.
    pub ports: Option<(Address, u16)>,
    /// Whether only programs on the node's own machine can reach its signer API.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_loopback_only: bool,
    pub drill: DrillHistory,
    pub faults: Vec<Fault>,
    /// Refused and failed requests from the node's own clients, newest first.
    #[serde(rename = "unsigned")]
    pub rejections: Vec<RejectionStats>,
    #[serde(rename = "speed")]
    pub signing_latency: SigningLatency,
    /// The duration of the last fsync.
    pub fsync_us: Option<u64>,
    /// Whether the disk is almost full, which its `DiskHealth` can't say while it is also slow.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_low_on_space: bool,
    /// The median round-trip time to each peer.
    #[serde(rename = "trips_ms")]
    pub round_trips_ms: BTreeMap<NodeId, u64>,
    /// The peers whose recent round trips were all too slow.
    #[serde(rename = "far")]
    pub high_latency_peers: BTreeSet<NodeId>,
    /// The threshold keys that the node knows about, each with its newest split.
    #[serde(rename = "shared")]
    pub threshold_keys: BTreeMap<PublicKeyHash, Option<SplitNumber>>,
    /// A sample of the node's full keys, reported only if the cluster has threshold keys.
    #[serde(rename = "whole_keys")]
    pub full_keys: Vec<PublicKeyHash>,
    /// The threshold keys for which the node lacks a share of the newest split.
    #[serde(rename = "retired")]
    pub keys_with_retired_shares: Vec<PublicKeyHash>,
    /// Threshold keys whose share trusts a client key that the policy doesn't authorize.
    #[serde(rename = "extra_bakers")]
    pub extra_authorized_keys: Vec<(PublicKeyHash, PublicKey)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invitation: Option<OpenInvitation>,
    /// The names of a lost cluster's nodes, which the replicated state doesn't have.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub old_node_names: BTreeMap<Fingerprint, NodeName>,
    /// The members whose [role is undecided](crate::NodeReport::role_undecided).
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub undecided_nodes: BTreeSet<Fingerprint>,
    /// A sample of the keys that the node has paused as the leader because of another signer.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub suspected_signers: BTreeMap<PublicKeyHash, SuspectedSigner>,
    /// Likewise for the keys with a gap that could no longer be read, and the end of each pause.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lost_evidence: BTreeMap<PublicKeyHash, Level>,
    /// The disabled keys that the node is sure not to hold, either whole or as a share.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub deleted_keys: BTreeSet<PublicKeyHash>,
}

/// Why the leader has [started an observation period](rules::change::look_back).
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct SuspectedSigner {
    /// A level that the key has attested according to the chain, but not in this cluster.
    pub attested_level: Level,
    /// The level at which the period ends.
    pub first_level: Level,
}

/// What keeps the [look-back](rules::change::look_back) from clearing a key's blocks.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum LookBackObstacle {
    /// The blocks can't be read.
    OctezNode { error: String },
    /// They show another signer, but the key isn't paused.
    OtherSigner { attested_level: Level },
}

/// An invitation whose join command can still be used.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct OpenInvitation {
    pub minutes_left: u64,
    /// Whether a machine that uses it is added without a question.
    pub is_confirmed: bool,
}

/// The results of `quorate drill` on one node.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct DrillHistory {
    /// The Unix time of the last successful drill.
    pub passed_at_s: Option<u64>,
    /// Whether the most recent drill failed.
    pub failed: bool,
}

/// An error that one of a node's components reports.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case", tag = "fault")]
pub enum Fault {
    /// A setting isn't working, for example because the service that it names is down.
    Setting { name: String, error: String },
    /// A keystore or share is unusable. The error includes the fix.
    Keystore { error: String },
    /// Other clients can reach a device's upstream signer. The error includes the fix.
    OpenSigner { error: String },
    /// The HTTPS certificate expires in `hours`, or has expired if that is 0.
    Certificate { path: String, hours: u64 },
    /// The host no longer has the address that the node listens on.
    AddressGone,
    /// The data directory has lost something that the next start needs.
    DamagedData { error: String },
    /// A file that the next start needs is unusable, but can be repaired. The error includes the
    /// fix.
    UnreadableFiles { error: String },
    /// Writes to the rollback guard or its mirror hang or fail.
    StaleGuard { error: String },
    /// A background task has panicked, and stays off until the node restarts.
    CrashedTask { name: String },
    /// This node is the leader, and signs no block with `key`.
    BlocksWithheld {
        key: PublicKeyHash,
        obstacle: LookBackObstacle,
    },
    /// A fault that only a newer version knows.
    #[serde(other)]
    Other,
}

/// Signing latency over the last hour.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct SigningLatency {
    /// The number of signatures.
    pub signed: u64,
    pub total_us: u64,
    pub slowest_us: u64,
}

/// A group of rejected requests with the same key, message kind, reason and attribution.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct RejectionStats {
    pub last: RejectedRequest,
    /// The requested key, which might not be enrolled.
    #[serde(rename = "asked")]
    pub requested_key: PublicKeyHash,
    /// The key's generation at the time of the last request, if it was enrolled.
    pub generation: Option<u64>,
    /// `None` unless these are consensus messages.
    pub kind: Option<Kind>,
    /// The number of requests since this node last returned a signature for the key and kind.
    pub in_a_row: u64,
    /// The levels of the most recent requests that could be decoded.
    pub levels: BTreeSet<Level>,
    pub attribution: Attribution,
    /// What the request could have cost, if an authorized key tried to [spend](Cost::can_spend) and
    /// was refused.
    pub spending_attempt: Option<Cost>,
    /// The time since the first of the requests that `in_a_row` counts.
    pub streak_age_s: u64,
}

/// Who sent a rejected request, from the most to the least credible.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Attribution {
    /// A client that the policy accepts: an authorized key, or anyone if authentication is off.
    Accepted,
    /// An unauthenticated sender at an address that has received consensus signatures.
    UnverifiedBakerHost,
    /// Any other unauthenticated sender, and whoever posts a body that contains no message.
    #[serde(other)]
    Stranger,
}

/// A request that was refused or that failed.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct RejectedRequest {
    pub reason: Reason,
    /// The message kind, as it appears in metric labels.
    pub kind: String,
    /// The key, if it is enrolled.
    pub key: Option<PublicKeyHash>,
    /// The error message that the client received, or a neutral one if it failed to authenticate.
    pub text: String,
    /// The client's address.
    pub sender: String,
    /// The number of similar requests since the node started.
    pub count: u64,
    pub age_s: u64,
}

impl NodeDiagnostics {
    pub fn has_damaged_data(&self) -> bool {
        self.faults
            .iter()
            .any(|fault| matches!(fault, Fault::DamagedData { .. }))
    }
}

impl RejectionStats {
    pub fn is_withheld_block(&self) -> bool {
        self.last.reason == Reason::CannotSign && self.last.text.contains(WITHHELD_BLOCK_MARKER)
    }

    /// Returns whether these could be the requests of a baker that can't authenticate. The policy
    /// checks a message before its authentication, so junk is refused for other reasons.
    pub const fn may_be_lockout(&self) -> bool {
        self.kind.is_some()
            && matches!(
                self.last.reason,
                Reason::NotAuthenticated | Reason::BadAuthentication
            )
    }
}

impl SigningLatency {
    /// Combines two sets of measurements.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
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
            Self::Setting { name, error } if name == "octez_node" => {
                write!(out, "octez-node is unavailable: {error}")
            }
            Self::Setting { name, error } => {
                write!(out, "the setting {name} is not working: {error}")
            }
            Self::Keystore { error } | Self::OpenSigner { error } => out.write_str(error),
            Self::Certificate { path, hours: 0 } => {
                write!(
                    out,
                    "the HTTPS certificate {path} has expired, so clients reject it; renew it"
                )
            }
            Self::Certificate { path, hours } => {
                write!(
                    out,
                    "the HTTPS certificate {path} expires in {}; renew it",
                    duration(hours.saturating_mul(3600))
                )
            }
            Self::DamagedData { error } => write!(
                out,
                "the data is damaged, so the node won't start again: {error}"
            ),
            Self::UnreadableFiles { error } => write!(
                out,
                "the node won't be able to sign after a restart: {error}"
            ),
            Self::StaleGuard { error } => write!(
                out,
                "a copy of the rollback guard is not being updated: {error}"
            ),
            Self::CrashedTask { name } => write!(out, "the {name} task has crashed"),
            Self::BlocksWithheld { key, obstacle } => {
                write!(out, "blocks for {key} are withheld after a gap: {obstacle}")
            }
            Self::AddressGone => out.write_str("the machine no longer has the node's address"),
            Self::Other => out
                .write_str("a newer version reports an unknown problem; run `quorate check` there"),
        }
    }
}

impl fmt::Display for LookBackObstacle {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OctezNode { error } => {
                write!(out, "the leader cannot look for another signer: {error}")
            }
            Self::OtherSigner { attested_level } => {
                write!(out, "another signer attested level {attested_level}")
            }
        }
    }
}

impl fmt::Display for RejectedRequest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ago = duration(self.age_s);
        let sender = &self.sender;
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
