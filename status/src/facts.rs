//! What a node knows of its cluster. All times are ages, so nothing here needs a clock.
//!
//! `--json` prints the fields that serde does not skip, so these are only added to.

use std::collections::{BTreeMap, BTreeSet};

use rules::member::{DiskHealth, Fingerprint, Power};
use rules::names::{Address, Version};
use rules::state::{KeyRole, NodeStatus, Policy};
use serde::{Deserialize, Serialize};
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use crate::{Fault, Finding, Note, OldNode, Reason, RemovalReport, Rival, Unsigned};

/// The time between two levels on Mainnet.
pub const LEVEL_S: u64 = 6;

/// This node, and the cluster as seen from it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Facts {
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
    /// The leader, if a majority follows it.
    pub leader: Option<u64>,
    /// The Raft term.
    pub term: u64,
    /// The duration of the last fsync of the log, in microseconds.
    pub fsync_us: Option<u64>,
    /// Every node, by id.
    pub nodes: Vec<NodeReport>,
    /// How many voters may fail now while the others keep signing with every key. `None` if no majority responds.
    pub may_fail: Option<usize>,
    /// The age of the last backup of the watermarks, in seconds. `None` if there is none.
    pub backup_age_s: Option<u64>,
    /// The nodes of lost clusters that may still sign.
    pub old_nodes: Vec<OldNode>,
    /// For each key that another cluster says it has, one node of that cluster. The first one weighs most.
    pub rivals: Vec<Rival>,
    /// A claim that the cluster has carried on without this node. It is only reported while this node has no quorum.
    pub removal: Option<RemovalReport>,
    /// Whether this node's address differs from the one at which it joined the cluster.
    pub address_changed: bool,
    /// Whether nodes still connect, or check a key that was just enrolled. A moment later, the status may look better.
    pub settling: bool,
    /// The members of a new cluster that this node waits for. `quorate cluster bootstrap` must run on each.
    pub bootstrap_on: Vec<Address>,
    /// Why the leader would not see another signer.
    pub not_watched: Option<String>,
    /// The keys that this node or another member knows as shared.
    pub shared_keys: BTreeSet<PublicKeyHash>,
    /// Whether this node has just started, and not all others have accepted it yet.
    #[serde(skip)]
    pub is_connecting: bool,
    /// What the parts of this node report. In a cluster, its note has them too.
    #[serde(skip)]
    pub faults: Vec<Fault>,
    /// Every enrolled key.
    #[serde(skip)]
    pub enrolled: BTreeMap<PublicKeyHash, KeyFacts>,
    /// The length of a minute, in milliseconds. Tests shorten it.
    #[serde(skip)]
    pub minute_ms: u64,
    /// If `quorate setup` has made this cluster: the command for the machine of its baker.
    #[serde(skip)]
    pub connect: Option<String>,
    /// Whether systemd runs this node.
    #[serde(skip)]
    pub is_service: bool,
    /// The host that gets the heartbeats.
    #[serde(skip)]
    pub heartbeats_to: Option<String>,
}

/// One node, as seen from another.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct NodeReport {
    /// Its id.
    pub id: u64,
    /// What people call it.
    #[serde(default)]
    pub name: String,
    /// The address for other nodes.
    pub address: Address,
    /// The fingerprint of its key.
    pub fingerprint: Fingerprint,
    /// What it does.
    pub role: Role,
    /// Whether it belongs to the cluster.
    pub status: NodeStatus,
    /// Whether it votes now.
    pub votes: bool,
    /// Its version of Quorate.
    pub version: Option<Version>,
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
    /// Why it does not answer, if that is known.
    #[serde(default)]
    pub silence: Option<Silence>,
    /// Whether it can sign with each enabled key.
    pub can_sign: BTreeMap<PublicKeyHash, bool>,
    /// The keys for which it asks another signer.
    #[serde(default)]
    pub device_keys: BTreeSet<PublicKeyHash>,
    /// Whether it has no keystore.
    #[serde(default)]
    pub votes_only: bool,
    /// The seconds since it has last passed `quorate drill`.
    #[serde(default)]
    pub drill_age_s: Option<u64>,
    /// Whether its last drill has failed.
    #[serde(default)]
    pub drill_failed: bool,
    /// Whether it is shutting down.
    pub draining: bool,
    /// Its power supply. A node that runs an older version does not report it.
    #[serde(default)]
    pub power: Power,
    /// The log formats that it reads.
    pub formats: Vec<u16>,
    /// What only the diagnosis needs.
    #[serde(skip)]
    pub facts: NodeFacts,
}

/// What a node does.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// It signs.
    Leader,
    /// It forwards.
    Follower,
    /// Its last hello is too old.
    Unknown,
}

/// More about a node.
#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    /// What it says about itself.
    pub note: Note,
    /// Why it does not trust this node.
    pub distrusts_us: Option<String>,
    /// Why it stores no entries in time.
    pub stuck: Option<Stuck>,
    /// The nodes that it cannot reach.
    pub unreachable: BTreeSet<u64>,
    /// The state of its disk.
    pub disk: DiskHealth,
    /// By how many seconds its clock differs from all others, if that is too much.
    pub clock_off_s: Option<u64>,
}

/// Why a node does not answer although something runs at its address.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Silence {
    /// Its version cannot talk to this one.
    OtherVersion,
    /// It does not know this cluster.
    Stranger,
    /// It has another key.
    OtherNode,
}

/// Why a node is stuck.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Stuck {
    /// Its disk or its audit file hangs.
    Disk,
    /// It has not applied entries that the leader added a while ago.
    Behind,
}

/// An enrolled key.
#[derive(Clone, Debug)]
pub struct KeyFacts {
    /// The hash of its public key.
    pub hash: PublicKeyHash,
    /// Whether it may sign.
    pub enabled: bool,
    /// What it may sign.
    pub policy: Policy,
    /// Rises with every command about it.
    pub generation: u64,
    /// The seconds since its chains were set.
    pub enrolled_s: u64,
    /// The chain that it is used on.
    pub chain: Option<ChainId>,
    /// Its first level there, unless it has reached that.
    pub first_level: Option<Level>,
    /// The head of that chain, and how many seconds ago the octez-node said so.
    pub head: Option<(Level, u64)>,
    /// The last level of each kind that it has signed, and how many seconds ago.
    pub signed: BTreeMap<Kind, (Level, u64)>,
    /// The last levels that it has attested.
    pub attested: Vec<Level>,
    /// The last levels of its blocks.
    pub baked: Vec<Level>,
    /// If it has several authorized keys: those that have baked, each with the last level that it got.
    pub bakers: BTreeMap<PublicKeyHash, Level>,
    /// The number of its attestations today.
    pub attestations: u32,
    /// The number of its blocks today, and of those that were due.
    pub blocks: (u32, Option<u32>),
    /// Whether earlier counts of today were lost.
    pub is_partial: bool,
    /// The attestations that the chain counts as missed today, if it has answered lately.
    pub missed: Option<u32>,
    /// An upper limit for the age of its last missed attestation, in seconds.
    pub missed_s: Option<u64>,
    /// How many it has missed since it last worked well.
    pub missing: u32,
    /// The number of pending denunciations of its baker.
    pub denunciations: u32,
    /// The proof that another signer uses it, and its age in seconds.
    pub other_signer: Option<(Finding, u64)>,
    /// Its baker, as the chain knows it.
    pub baker: Option<Baker>,
    /// The protocol that the chain is adopting, and its first level.
    pub adoption: Option<(String, Level)>,
}

/// What the chain says about a baker.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Baker {
    /// Its address.
    pub address: PublicKeyHash,
    /// The keys that it signs with; empty if the octez-node does not say.
    pub keys: Vec<BakerKey>,
    /// Whether it has lost its rights.
    pub is_deactivated: bool,
}

/// A key that a baker signs with.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct BakerKey {
    /// The hash of the public key.
    pub hash: PublicKeyHash,
    /// How the baker uses it.
    pub role: KeyRole,
    /// The cycle in which it becomes active, unless it is.
    pub pending: Option<u32>,
}

impl Facts {
    /// Returns the name of this node.
    pub fn own_name(&self) -> &str {
        self.own().map_or("this node", |node| &node.name)
    }

    /// Returns a name and the host of each voter. A load balancer needs different names.
    pub fn hosts(&self) -> Vec<(String, &str)> {
        let names: BTreeSet<_> = self.nodes.iter().map(|node| &node.name).collect();
        let name = |node: &NodeReport| match names.len() == self.nodes.len() {
            true => node.name.clone(),
            false => format!("n{}", node.id),
        };
        self.voters()
            .map(|node| (name(node), node.address.host()))
            .collect()
    }

    /// Returns the id of the node with this name, address or id. An id need not be a member any more.
    pub fn find(&self, text: &str) -> Result<u64, String> {
        let mut found = self.nodes.iter().filter(|node| {
            node.name.eq_ignore_ascii_case(text)
                || Address::typed(text, node.address.port()).as_ref() == Ok(&node.address)
        });
        let what = match (text.parse(), found.next(), found.next()) {
            (Ok(id), ..) | (_, Some(&NodeReport { id, .. }), None) => return Ok(id),
            (_, None, _) => "is not the id of a node, nor its name or address",
            _ => "stands for several nodes, so use an id",
        };
        Err(format!("{text:?} {what}; see `quorate cluster status`"))
    }

    /// Returns whether a cluster has begun to add this node, which reaches too few of its nodes.
    pub fn is_stuck_joining(&self) -> bool {
        let is_new = self
            .own()
            .is_some_and(|own| !own.votes && own.status == NodeStatus::Joining);
        is_new && self.may_fail.is_none() && self.bootstrap_on.is_empty()
    }

    /// Returns whether a node has a key in a device.
    pub fn is_in_device(&self, key: &PublicKeyHash) -> bool {
        self.nodes.iter().any(|node| node.device_keys.contains(key))
    }

    pub(crate) fn own(&self) -> Option<&NodeReport> {
        self.nodes.iter().find(|node| self.me == Some(node.id))
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &NodeReport> + Clone {
        self.nodes.iter().filter(|node| node.votes)
    }

    /// Returns the voters that answer.
    pub(crate) fn answering(&self) -> impl Iterator<Item = &NodeReport> + Clone {
        self.voters().filter(|node| node.answers())
    }

    /// Returns whether this node can get a signature, as far as the nodes are concerned.
    pub(crate) const fn has_leader(&self) -> bool {
        self.may_fail.is_some() && self.leader.is_some()
    }

    /// Returns whether the next failure of a node stops a cluster that is made to survive one.
    pub(crate) fn has_no_spare(&self) -> bool {
        self.may_fail == Some(0) && self.voters().count() > 1
    }

    /// Converts minutes to seconds.
    pub(crate) const fn minutes(&self, count: u64) -> u64 {
        self.minute_ms.saturating_mul(count).div_ceil(1000)
    }

    /// Returns the requests that no node has signed. After a command about its key, the advice in a refusal is out of
    /// date, and could undo that command. A conflict has no such advice.
    pub(crate) fn unsigned(&self) -> impl Iterator<Item = &Unsigned> {
        self.nodes
            .iter()
            .flat_map(|node| &node.facts.note.unsigned)
            .filter(|it| {
                let generation = self.enrolled.get(&it.asked).map(|key| key.generation);
                generation == it.generation || it.last.reason == Reason::Conflict
            })
    }
}

impl NodeReport {
    /// Returns its name and its address.
    pub fn describe(&self) -> String {
        format!("{} ({})", self.name, self.address.short())
    }

    /// Returns whether it has sent a hello a moment ago.
    pub fn answers(&self) -> bool {
        self.role != Role::Unknown
    }

    /// Returns the enabled keys that it should sign with, and cannot.
    pub fn lacks(&self) -> impl Iterator<Item = PublicKeyHash> {
        self.can_sign
            .iter()
            .filter(|(_, can)| !**can && !self.votes_only)
            .map(|(key, _)| *key)
    }

    /// Returns with how many of the enabled keys it can sign.
    pub(crate) fn keys(&self) -> String {
        if self.votes_only {
            return "votes only".to_owned();
        }
        format!(
            "{} of {}",
            self.can_sign.values().filter(|can| **can).count(),
            self.can_sign.len()
        )
    }
}

impl Baker {
    /// Returns whether the baker has rights with this key now. If that is not known, it may.
    pub fn signs_with(&self, key: PublicKeyHash) -> bool {
        self.keys.is_empty()
            || self
                .keys
                .iter()
                .any(|it| it.hash == key && it.pending.is_none())
    }
}

impl KeyFacts {
    /// Returns the seconds since its last signature.
    pub(crate) fn signed_s(&self) -> Option<u64> {
        self.signed.values().map(|(_, age_s)| *age_s).min()
    }

    /// Returns whether it should make blocks and attestations now.
    pub(crate) fn bakes(&self) -> bool {
        let has_rights = self
            .baker
            .as_ref()
            .is_none_or(|baker| baker.signs_with(self.hash))
            || self.has_attested_since();
        self.enabled
            && self.policy.role != KeyRole::Companion
            && !self.policy.kinds.is_empty()
            && has_rights
    }

    /// Returns whether it has attested since the octez-node has last answered, which may be long ago.
    fn has_attested_since(&self) -> bool {
        self.signed
            .get(&Kind::Attestation)
            .zip(self.head)
            .is_some_and(|((_, signed_s), (_, head_s))| *signed_s < head_s)
    }

    /// Returns the cycle in which it becomes active, if it is pending.
    pub(crate) fn pending(&self) -> Option<u32> {
        self.baker
            .as_ref()?
            .keys
            .iter()
            .find(|it| it.hash == self.hash && !self.has_attested_since())?
            .pending
    }
}
