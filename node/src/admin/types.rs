//! The requests and responses of the admin socket, in JSON. `--json` prints some of them, so fields are
//! only added.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use raft_store::hello::Power;
use rules::member::Fingerprint;
use rules::state::{EnrolledKey, HighWatermark, NodeStatus, Policy, WatermarkState};
use serde::{Deserialize, Serialize};
use tezos::{ChainId, Digest, Kind, Level, LevelRound, PublicKey, PublicKeyHash, Round, Signature};

use super::advice::duration;
use super::{KeyToday, Signing};
use crate::cluster::{OldNode, Rival};
use crate::keys::share::Holding;
use crate::metrics::Unsigned;

/// `POST /cluster/address`: use this address of a node until the node reports another one.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct AddressRequest {
    /// The node.
    pub node: u64,
    /// `host:port` of its peer port.
    pub address: String,
}

/// The cluster that this node belongs to now.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct BootstrapResponse {
    /// The id of the cluster, in hexadecimal.
    pub cluster_id: String,
    /// The id of this node.
    pub me: u64,
    /// The leader, if there is one yet.
    pub leader: Option<u64>,
}

/// `GET /keys`: every key that is enrolled or loaded.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeyReports {
    /// The index of the last entry that this node has applied.
    pub applied: u64,
    /// The keys, by hash.
    pub keys: Vec<KeyReport>,
    /// The keys whose requests this node signs with its shares.
    #[serde(default)]
    pub bakers: Vec<PublicKey>,
}

/// One key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeyReport {
    /// The hash of the public key.
    pub public_key_hash: PublicKeyHash,
    /// The public key.
    pub public_key: PublicKey,
    /// Whether this node has the secret key, or a share of it.
    pub loaded: bool,
    /// What this node has of the key, if that includes a share.
    #[serde(default)]
    pub shared: Option<Holding>,
    /// The chains on which it has signed in the last hour.
    #[serde(default)]
    pub active_chains: BTreeSet<ChainId>,
    /// The policy; `None` if the key is not enrolled.
    pub enrolled: Option<KeyPolicyReport>,
}

/// The policy and the high watermarks of an enrolled key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeyPolicyReport {
    /// Rises by one with every command about this key.
    pub generation: u64,
    /// Whether the key may sign.
    pub enabled: bool,
    /// What the key may sign.
    #[serde(flatten)]
    pub policy: Policy,
    /// The high watermarks, by chain and kind.
    pub watermarks: Vec<WatermarkReport>,
}

/// The high watermark of a key, chain and kind.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct WatermarkReport {
    /// The chain.
    pub chain: ChainId,
    /// The kind.
    pub kind: Kind,
    /// The level.
    pub level: Level,
    /// The round.
    pub round: Round,
    /// Whether nothing may be signed at this level and round.
    pub closed: bool,
    /// The BLAKE2b-256 digest of the one message that was granted; `None` if closed.
    pub digest: Option<Digest>,
    /// The signature of that message, if it is recorded.
    pub signature: Option<Signature>,
}

/// The keys that this node has after a reload.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ReloadResponse {
    /// Their public keys.
    pub keys: Vec<PublicKey>,
    /// Why configured keystores or keys cannot be used.
    #[serde(default)]
    pub errors: Vec<String>,
    /// Why other keys in an HSM cannot be used.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The body of every response that is not a success.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ErrorBody {
    /// What is wrong, and what to do.
    pub error: String,
}

/// `GET /status`: this node, and all nodes as seen from it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Status {
    /// The version of this program.
    pub version: String,
    /// The id of the cluster, in hexadecimal.
    pub cluster_id: Option<String>,
    /// The id of this node; `None` before it is in a cluster.
    pub me: Option<u64>,
    /// Whether it waits to be added to a cluster that exists already.
    pub joining: bool,
    /// `address#fingerprint` of this node, for `quorate cluster bootstrap`.
    pub member: String,
    /// The leader, as far as this node knows.
    pub leader: Option<u64>,
    /// The Raft term.
    pub term: u64,
    /// The duration of the last fsync of the log, in microseconds.
    pub fsync_us: Option<u64>,
    /// Every node, by id.
    pub nodes: Vec<NodeReport>,
    /// How many voters may fail now while the others keep signing with every key. `None` if no
    /// majority responds.
    pub may_fail: Option<usize>,
    /// The age of the last backup of the watermarks, in seconds. `None` if there is none.
    pub backup_age_s: Option<u64>,
    /// Problems that need an operator.
    pub warnings: Vec<String>,
    /// The nodes of lost clusters that may still sign.
    #[serde(default)]
    pub old_nodes: Vec<OldNode>,
    /// For each key that another cluster says it has, one node of that cluster. The first one weighs most.
    #[serde(default)]
    pub rivals: Vec<Rival>,
    /// Whether the baker gets signatures.
    #[serde(default)]
    pub signing: Signing,
    /// The last requests that were not signed, the newest first. Other nodes may know of others.
    #[serde(default)]
    pub unsigned: Vec<UnsignedRequest>,
    /// Whether nodes still connect, or check a key that was just enrolled. A moment later, this status
    /// may look better.
    #[serde(default)]
    pub settling: bool,
    /// The members of a new cluster that this node waits for. `quorate cluster bootstrap` must run on each.
    #[serde(default)]
    pub bootstrap_on: Vec<String>,
    /// What each key has signed and missed today.
    #[serde(default)]
    pub keys: Vec<KeyToday>,
    /// Why the leader would not see another signer.
    #[serde(default)]
    pub not_watched: Option<String>,
    /// Why the baker needs attention. While there is a reason, heartbeats stop and `GET /baking` fails.
    #[serde(default)]
    pub not_baking: Option<String>,
}

/// The last request that was not signed for one reason, with one key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct UnsignedRequest {
    /// The reason, as in the metrics.
    pub reason: String,
    /// The kind of the message, as in the metrics.
    pub kind: String,
    /// The key, if it is enrolled.
    pub key: Option<PublicKeyHash>,
    /// What the baker got as a reply.
    pub text: String,
    /// The address of the client, or the node that forwarded the request.
    pub sender: String,
    /// How often this happened since the node started.
    pub count: u64,
    /// How many seconds ago it happened last.
    pub age_s: u64,
}

/// One node, as seen from another.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeReport {
    /// Its id.
    pub id: u64,
    /// What people call it.
    #[serde(default)]
    pub name: String,
    /// The address for other nodes.
    pub address: String,
    /// The fingerprint of its key.
    pub fingerprint: Fingerprint,
    /// `leader`, `follower`, or `unknown` if its last hello is too old.
    pub role: String,
    /// Whether it belongs to the cluster.
    pub status: NodeStatus,
    /// Whether it votes now.
    pub votes: bool,
    /// Its version of Quorate.
    pub version: Option<String>,
    /// The index of the last entry that it has applied.
    pub applied: Option<u64>,
    /// How often it was started.
    pub boot: Option<u64>,
    /// Milliseconds since its last hello; `None` for this node, or if there was none.
    pub hello_ms: Option<u64>,
    /// Why this node does not trust it.
    pub untrusted_because: Option<String>,
    /// Why it does not trust this node, or cannot be reached.
    pub error: Option<String>,
    /// Whether it can sign with each enrolled key.
    pub can_sign: BTreeMap<PublicKeyHash, bool>,
    /// Whether it is shutting down.
    pub draining: bool,
    /// Its power supply. A node that runs an older version does not report it.
    #[serde(default)]
    pub power: Power,
    /// The log formats that it reads.
    pub formats: Vec<u16>,
}

impl From<&Unsigned> for UnsignedRequest {
    fn from(unsigned: &Unsigned) -> Self {
        Self {
            reason: unsigned.reason.to_owned(),
            kind: unsigned.kind.to_owned(),
            key: unsigned.key,
            text: unsigned.text.clone(),
            sender: unsigned.sender.clone(),
            count: unsigned.count,
            age_s: unsigned.age_s(),
        }
    }
}

impl fmt::Display for UnsignedRequest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ago, sender) = (duration(self.age_s), &self.sender);
        match self.count {
            1 => write!(out, "{ago} ago, from {sender}: {}", self.text),
            count => write!(out, "{ago} ago, {count} times, last from {sender}: {}", self.text),
        }
    }
}

impl KeyReports {
    /// Returns the policy of a key, if it is enrolled.
    pub fn enrolled(&self, key: PublicKeyHash) -> Option<&KeyPolicyReport> {
        let mut reports = self.keys.iter();
        let report = reports.find(|report| report.public_key_hash == key)?;
        report.enrolled.as_ref()
    }

    /// Returns whether this node has a share of a key.
    #[must_use]
    pub fn is_shared(&self, key: PublicKeyHash) -> bool {
        let mut reports = self.keys.iter();
        reports.any(|report| report.public_key_hash == key && report.shared.is_some())
    }
}

impl KeyPolicyReport {
    /// Reports an enrolled key.
    pub fn of(key: &EnrolledKey) -> Self {
        let watermarks = key.watermarks.iter().map(|((chain, kind), watermark)| {
            let (digest, signature) = watermark.granted();
            WatermarkReport {
                chain: *chain,
                kind: *kind,
                level: watermark.level_round.level,
                round: watermark.level_round.round,
                closed: digest.is_none(),
                digest,
                signature: signature.cloned(),
            }
        });
        Self {
            generation: key.generation,
            enabled: key.enabled,
            policy: key.policy.clone(),
            watermarks: watermarks.collect(),
        }
    }

    /// Returns the key that this report is about, to try commands on. The times are missing, so
    /// it must never decide about a signature.
    pub fn to_key(&self, public_key: PublicKey) -> EnrolledKey {
        let watermarks = self.watermarks.iter().map(|report| {
            let signature = report.signature.clone();
            let state = match report.digest {
                None => WatermarkState::Closed,
                Some(digest) => WatermarkState::Granted { digest, signature },
            };
            let watermark =
                HighWatermark { level_round: LevelRound::new(report.level, report.round), state, raised_at_s: 0 };
            ((report.chain, report.kind), watermark)
        });
        EnrolledKey {
            enabled: self.enabled,
            generation: self.generation,
            watermarks: watermarks.collect(),
            ..EnrolledKey::new(public_key, self.policy.clone(), 0)
        }
    }
}
