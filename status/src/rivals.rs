//! Signers outside this cluster that might use its keys: competing clusters, nodes from before a
//! recovery, and unknown signers seen on the chain.

use std::collections::BTreeSet;
use std::fmt;

use rules::change::Sighting;
use rules::member::{Fingerprint, Member};
use rules::names::{Address, NodeName};
use rules::state::State;
use rules::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use tezos::sanitize::shell_quote;
use tezos::{ChainId, Kind, Level, LevelRound, PublicKeyHash, Round, Signature};

use crate::{Code, Problem, Severity};

/// The advice for two clusters that have the same key, without a final period.
pub(crate) const KEEP_ONE_CLUSTER: &str = "\
    To keep that cluster, run `quorate invite` there, and `quorate connect` with its address on the \
    baker host. If you have replaced it in a recovery, or prefer this cluster, switch that one off \
    permanently";

/// An attestation or preattestation from another signer. Anyone can verify it with the public key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct OtherSignerProof {
    pub chain: ChainId,
    pub level: Level,
    pub round: Round,
    /// The signed bytes, in hexadecimal.
    pub bytes: String,
    pub signature: Signature,
    /// The Unix time of the discovery.
    pub at_s: u64,
    /// The key's generation once this proof has disabled it.
    pub generation: u64,
    /// The competing node that presented the signature, or `None` if it came from the mempool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shown_by: Option<Address>,
}

impl OtherSignerProof {
    /// Returns the kind, level and round of the signed message.
    pub fn sighting(&self) -> Sighting {
        // An attestation starts with the magic byte 0x13.
        let kind = if self.bytes.starts_with("13") {
            Kind::Attestation
        } else {
            Kind::Preattestation
        };
        Sighting {
            position: LevelRound::new(self.level, self.round),
            kind,
        }
    }
}

/// This cluster's response to a key in another cluster's announcement, from least to most severe.
///
/// Callers compare verdicts, so the order matters. Up to `Elsewhere`, the key isn't enabled here.
/// `Warn` and `Page` both keep signing, because an unproven claim could come from anyone, but
/// `Page` means that the other cluster also reports a quorum, and so could sign now.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The key is enabled only in the other cluster, which has no quorum.
    Stranded,
    /// The key is enabled only in the other cluster.
    Elsewhere,
    /// Keep signing, and show a warning.
    Warn,
    /// Keep signing, and alert the operator.
    Page,
    /// Defer to the other cluster by skipping the first levels that this one could sign.
    GiveWay,
    /// Sign nothing for as long as the announcements continue.
    Wait,
    /// Disable the key.
    Disable,
    /// Close the announced levels before signing again.
    Close,
}

/// A node of a competing cluster that claims to have a key.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Rival {
    pub verdict: Verdict,
    pub key: PublicKeyHash,
    pub address: Address,
}

impl Rival {
    /// Returns the keys that aren't enabled here, but that a cluster with a quorum says it's using.
    pub fn keys_in_use(rivals: &[Self]) -> BTreeSet<PublicKeyHash> {
        rivals
            .iter()
            .filter(|rival| rival.verdict == Verdict::Elsewhere)
            .map(|rival| rival.key)
            .collect()
    }

    /// Returns whether both clusters could sign with the key now.
    #[must_use]
    pub fn is_dangerous(&self) -> bool {
        self.verdict >= Verdict::Page
    }

    pub(crate) fn diagnosis(&self) -> String {
        let address = self.address.without_default_port();
        let key = self.key;
        match self.verdict {
            Verdict::Stranded => {
                format!("the node at {address} has {key}, but its cluster has no quorum")
            }
            Verdict::Elsewhere => format!(
                "the cluster at {address} is signing with {key}, so your baker must use that \
                 cluster"
            ),
            Verdict::Warn | Verdict::Page => format!(
                "the node at {address} also claims {key} but has shown no proof, so this \
                 cluster keeps signing"
            ),
            Verdict::GiveWay | Verdict::Disable => {
                format!("the cluster at {address} had {key} first, so this cluster defers to it")
            }
            Verdict::Wait => {
                format!("the node at {address} is part of a separate quorum that has {key} enabled")
            }
            Verdict::Close => format!(
                "the old node at {address} has stopped, but this cluster has not yet adopted \
                 its watermarks for {key}"
            ),
        }
    }

    /// Returns the fix, without a final period.
    pub(crate) const fn fix(&self) -> &'static str {
        match self.verdict {
            Verdict::Stranded => {
                "Run `quorate check` there. If you are recovering that cluster here, that node \
                 must not run, so switch it off and finish the recovery"
            }
            Verdict::Elsewhere => {
                "The exception is a cluster that you have replaced in a recovery: shut down all of \
                 its nodes, and check again. Otherwise, run `quorate connect` with that address on \
                 the baker host. To add this machine to that cluster, run `quorate invite` there"
            }
            Verdict::Warn | Verdict::Page => {
                "You can be slashed if both sign. If that node is yours, switch it off. \
                 Otherwise, block it in your firewall"
            }
            Verdict::GiveWay | Verdict::Disable => KEEP_ONE_CLUSTER,
            Verdict::Wait => {
                "Nothing is signed here until you switch it off, even if it is a voting-only \
                 node or its device is unplugged"
            }
            Verdict::Close => "Try again",
        }
    }
}

impl fmt::Display for Rival {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}. {}", self.diagnosis(), self.fix())
    }
}

/// An unauthenticated claim that this node was removed from its cluster.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct RemovalReport {
    /// The node that makes the claim.
    pub address: Address,
    /// Whether it has shown a valid signature above this node's watermarks, which proves that the
    /// key has been used without this node.
    pub has_newer_signature: bool,
}

/// A node of the lost cluster that this one was recovered from. It could double sign if it returns.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct OldNode {
    /// The lost cluster's ID, in hexadecimal.
    pub cluster_id: String,
    /// The node's ID in the lost cluster.
    pub id: NodeId,
    /// The name that it had there, if a backup has preserved it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<NodeName>,
    /// The node's last known address.
    pub address: Address,
    pub fingerprint: Fingerprint,
    /// Why the node is still running, or `None` if it wasn't found at its address.
    pub runs: Option<String>,
    /// Whether this cluster can't sign a fencing order, as it has only threshold or device keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_no_order: bool,
}

impl OldNode {
    /// Returns the old nodes that could still return.
    pub fn unfenced(state: &State) -> Vec<Self> {
        Self::unfenced_or_running(state, &BTreeSet::new())
    }

    /// Like [`Self::unfenced`], but includes `running` nodes that the operator declared gone.
    pub fn unfenced_or_running(state: &State, running: &BTreeSet<Fingerprint>) -> Vec<Self> {
        let mut nodes = Vec::new();
        for (mut node, has_stopped) in Self::lost(state) {
            if running.contains(&node.fingerprint) {
                node.runs = Some("it has not accepted a fencing order".to_owned());
            } else if has_stopped {
                continue;
            }
            nodes.push(node);
        }
        nodes
    }

    /// Returns the old nodes that have stopped permanently.
    pub fn fenced(state: &State) -> impl Iterator<Item = Self> {
        Self::lost(state)
            .filter(|(_, has_stopped)| *has_stopped)
            .map(|(node, _)| node)
    }

    /// Describes an old node that hasn't been seen running.
    pub fn new(cluster: ClusterId, id: NodeId, member: Member) -> Self {
        Self {
            cluster_id: cluster.to_string(),
            id,
            name: None,
            address: member.address,
            fingerprint: member.fingerprint,
            runs: None,
            has_no_order: false,
        }
    }

    /// Returns every old node, and whether it has stopped permanently.
    fn lost(state: &State) -> impl Iterator<Item = (Self, bool)> {
        state.lost_clusters.iter().flat_map(|(cluster, lost)| {
            lost.nodes
                .iter()
                .map(|(id, node)| (Self::new(*cluster, *id, node.member.clone()), node.stopped))
        })
    }

    pub fn problem(&self) -> Problem {
        let address = &self.address;
        let name = match &self.name {
            Some(name) => name.to_string(),
            None => self.id.to_string(),
        };

        if let Some(reason) = &self.runs {
            let diagnosis =
                format!("Node {name} of the lost cluster is still running at {address} ({reason})");
            return Problem::new(Code::OldNode, Severity::Stake, diagnosis)
                .with_fix("It can double sign and get you slashed, so switch it off now.");
        }

        let diagnosis = format!("Node {name} of the lost cluster could return at {address}");
        let fix = if self.has_no_order {
            "Keep it off even if its device is unplugged, because old nodes that return can \
             halt signing here.\n\
             Its disk may hold the last copy of a key, so first check that you have every key \
             elsewhere.\n\
             With only threshold keys or devices, this cluster cannot stop it. Erase its disk, \
             then run"
        } else {
            "Keep it off, because it can double sign. If it reaches this cluster, Quorate tries to \
             stop it permanently.\n\
             Its disk may hold the last copy of a key, so first check that you have every key \
             elsewhere.\n\
             Once its disk is erased or destroyed, or its machine has joined this cluster, run"
        };
        Problem::new(Code::OldNode, Severity::Stake, diagnosis).with_command(
            fix,
            format!("quorate cluster forget {}", shell_quote(&**address)),
        )
    }
}
